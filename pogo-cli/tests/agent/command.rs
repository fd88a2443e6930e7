//! Tests of the `command` kind, which runs allow-listed programs.

use std::{fs, path::Path, process::Command};

use serde_json::{Value, json};

use super::process::{Agent, pogo, wait_for};

/// Starts an agent that allows `/bin/sh`.
pub(super) fn agent(dir: &Path) -> Agent {
    Agent::spawn(&mut command(dir))
}

/// Builds the command for a standalone agent that allows `/bin/sh`.
pub(super) fn command(dir: &Path) -> Command {
    member(dir, "solo", "memory://x")
}

/// Builds the command for a cluster member that allows `/bin/sh`.
pub(super) fn member(dir: &Path, name: &str, backend: &str) -> Command {
    let config = dir.join("pogo.toml");
    fs::write(&config, "[command]\nallow = [\"/bin/sh\"]\n").unwrap();
    let mut command = pogo(&["agent", "--json", "--http", "127.0.0.1:0", "--name", name]);
    command.args(["--backend", backend, "--config"]).arg(config).env("POGO_LOG", "warn");
    command
}

pub(super) fn shell(script: &str) -> Value {
    json!({"program": "/bin/sh", "args": ["-c", script]})
}

/// Returns whether the process whose id is in `file` is alive.
#[cfg(target_os = "linux")]
pub(super) fn lives(file: &Path) -> Option<bool> {
    let id: u32 = fs::read_to_string(file).ok()?.trim().parse().ok()?;
    let stat = fs::read_to_string(format!("/proc/{id}/stat")).unwrap_or_default();
    // A zombie counts as dead.
    Some(!stat.is_empty() && !stat.contains(") Z "))
}

/// Returns whether the process whose id is in `file` is alive, on a system without `/proc`.
#[cfg(not(target_os = "linux"))]
pub(super) fn lives(file: &Path) -> Option<bool> {
    let id: u32 = fs::read_to_string(file).ok()?.trim().parse().ok()?;
    let ps = Command::new("ps").args(["-o", "stat=", "-p", &id.to_string()]).output().unwrap();
    Some(ps.stdout.trim_ascii().first().is_some_and(|state| *state != b'Z'))
}

#[test]
fn program_runs_with_its_arguments_and_ends_with_its_child() {
    let dir = tempfile::tempdir().unwrap();
    let agent = agent(dir.path());
    let own = dir.path().join("own");
    let helper = dir.path().join("helper");
    let script = "echo $$ > $OWN; sh -c 'echo $$ > $HELPER; read x < /dev/zero' & wait";
    let mut args = shell(script);
    args["env"] = json!({"OWN": own, "HELPER": helper});
    agent.run_child("p", &json!({"kind": "command", "args": args}));
    for file in [&own, &helper] {
        wait_for("the process is alive", || lives(file).filter(|lives| *lives));
    }
    assert_eq!(agent.ask("DELETE", "/v1/children/p", None).status, 200);
    for file in [&own, &helper] {
        wait_for("the process is gone", || lives(file).filter(|lives| !*lives));
    }
}

#[test]
fn program_that_ignores_sigterm_is_killed_after_its_grace() {
    let dir = tempfile::tempdir().unwrap();
    let agent = agent(dir.path());
    let own = dir.path().join("own");
    let mut args = shell("trap '' TERM; echo $$ > $OWN; read x < /dev/zero");
    args["env"] = json!({"OWN": own});
    let grace = json!({"grace": {"secs": 0, "nanos": 200_000_000}});
    agent.run_child("p", &json!({"kind": "command", "args": args, "shutdown": grace}));
    wait_for("the process is alive", || lives(&own).filter(|lives| *lives));
    agent.ask("DELETE", "/v1/children/p", None);
    wait_for("the process is gone", || lives(&own).filter(|lives| !*lives));
    wait_for("the child is gone", || (agent.get("/v1/children/p").status == 404).then_some(()));
}

#[cfg(target_os = "linux")]
#[cfg(target_os = "linux")]
#[test]
fn stop_signal_reaches_only_its_target() {
    // A worker records the signals that it receives. It finishes its task once the main process has been signalled.
    const POOL: &str = r#"
trap 'echo main >>record; : >stopping' USR1
sh -c 'trap "echo interrupted >>record; exit" USR1 TERM; : >worker
       until test -e stopping; do sleep 0.05; done; echo finished >>record' &
worker=$!
sh -c 'trap "echo leftover >>record; exit" TERM; : >leftover; while :; do sleep 0.05; done' &
while kill -0 $worker; do wait $worker; done
"#;
    let dir = tempfile::tempdir().unwrap();
    let agent = agent(dir.path());
    for (target, expected) in
        [("main", ["finished", "leftover", "main"].as_slice()), ("all", &["interrupted", "main"])]
    {
        let dir = tempfile::tempdir().unwrap();
        let mut args = shell(POOL);
        args["dir"] = json!(dir.path());
        args["stop_signal"] = json!("SIGUSR1");
        args["stop_target"] = json!(target);
        agent.run_child(target, &json!({"kind": "command", "args": args, "grace": "1h"}));
        for file in ["worker", "leftover"] {
            wait_for(file, || dir.path().join(file).exists().then_some(()));
        }
        agent.done(&["stop", target, "--wait", "30s"]);
        let record = fs::read_to_string(dir.path().join("record")).unwrap();
        let mut lines: Vec<_> = record.lines().collect();
        lines.sort_unstable();
        assert_eq!(lines, expected);
    }
}

#[test]
fn program_ends_with_an_agent_that_is_killed() {
    let dir = tempfile::tempdir().unwrap();
    let mut agent = agent(dir.path());
    let own = dir.path().join("own");
    let mut args = shell("echo $$ > $OWN; read x < /dev/zero");
    args["env"] = json!({"OWN": own});
    agent.run_child("p", &json!({"kind": "command", "args": args}));
    wait_for("the process is alive", || lives(&own).filter(|lives| *lives));
    agent.kill();
    wait_for("the process is gone", || lives(&own).filter(|lives| !*lives));
}

#[test]
fn program_exit_status_determines_the_child_outcome() {
    let dir = tempfile::tempdir().unwrap();
    let agent = agent(dir.path());
    let start = |id: &str, restart: &str, script: &str| {
        let spec = json!({"kind": "command", "args": shell(script), "restart": restart});
        assert_eq!(agent.ask("PUT", &format!("/v1/children/{id}"), Some(&spec)).status, 200);
    };
    start("well", "transient", "exit 0");
    wait_for("a successful exit is final", || {
        (agent.get("/v1/children/well").status == 404).then_some(())
    });
    start("ill", "transient", "exit 3");
    let last = wait_for("a failure is reported", || {
        let status = agent.get("/v1/children/ill").json()["status"].clone();
        status["last"].as_str().map(str::to_owned)
    });
    assert!(last.contains("exit status: 3"), "{last}");
}

#[test]
fn program_does_not_inherit_pogo_variables() {
    let dir = tempfile::tempdir().unwrap();
    let agent = agent(dir.path());
    let out = dir.path().join("out");
    let mut args = shell("env > $OUT.part; mv $OUT.part $OUT; read x < /dev/zero");
    args["env"] = json!({"OUT": out});
    agent.run_child("p", &json!({"kind": "command", "args": args}));
    let text = wait_for("the program's environment", || fs::read_to_string(&out).ok());
    assert!(!text.contains("POGO_"), "{text}");
    assert!(text.contains("PATH="), "{text}");
}

#[test]
fn program_that_the_member_does_not_allow_never_runs() {
    let dir = tempfile::tempdir().unwrap();
    let agent = agent(dir.path());
    let made = dir.path().join("made");
    let args = json!({"program": "/usr/bin/touch", "args": [made]});
    let spec = json!({"kind": "command", "args": args});
    assert_eq!(agent.ask("PUT", "/v1/children/p", Some(&spec)).status, 200);
    wait_for("the refusal is reported", || {
        let status = agent.get("/v1/children/p").json()["status"].to_string();
        (status.contains("no-member-allows") && status.contains("/usr/bin/touch")).then_some(())
    });
    assert!(!made.exists());
    let spec = json!({"kind": "command", "args": {"program": "touch"}});
    assert_eq!(agent.ask("PUT", "/v1/children/q", Some(&spec)).refusal().1, "bad_args");
}
