//! Checks that no process outlives its child, whichever process is stopped or killed first.

use std::{
    fs::{self, Permissions},
    os::unix::fs::{PermissionsExt, chown},
    path::{Path, PathBuf},
    process::Command,
};

use serde_json::{Value, json};

use super::{
    command::{agent, command, lives, member, shell},
    process::{Agent, wait_for},
};

/// A script that spawns descendants that detach in different ways.
const DETACHING_SCRIPT: &str = r#"
run='echo $$ > "$0.part"; mv "$0.part" "$0"; exec sleep 600'
sh -c "$run" "$DIR/child" &
nohup sh -c "$run" "$DIR/nohup" &
setsid sh -c "$run" "$DIR/session" &
sh -c "setsid sh -c '$run' '$DIR/daemon' &" &
(trap '' TERM HUP; sh -c "$run" "$DIR/deaf" &)
echo $$ > "$DIR/own"
"#;
const HIDDEN: [&str; 6] = ["own", "child", "nohup", "session", "daemon", "deaf"];

fn args(dir: &Path, script: &str) -> Value {
    let mut args = shell(script);
    args["env"] = json!({"DIR": dir});
    args
}

/// Runs a shell script that then `exec`s an agent.
fn agent_after(script: &str, dir: &Path) -> Agent {
    let agent = command(dir);
    let mut shell = Command::new("sh");
    shell.args(["-c", &format!("{script}\nexec \"$@\""), "sh"]).arg(agent.get_program());
    for (name, value) in agent.get_envs() {
        match value {
            Some(value) => shell.env(name, value),
            None => shell.env_remove(name),
        };
    }
    Agent::spawn(shell.args(agent.get_args()))
}

fn hidden(dir: &Path) -> Vec<PathBuf> {
    HIDDEN.iter().map(|name| dir.join(name)).collect()
}

fn all_live(files: &[PathBuf]) {
    for file in files {
        wait_for(&format!("{} is alive", file.display()), || lives(file).filter(|lives| *lives));
    }
}

fn all_are_gone(files: &[PathBuf]) {
    for file in files {
        wait_for(&format!("{} is gone", file.display()), || lives(file).filter(|lives| !*lives));
    }
}

/// Returns the parent process id.
fn parent(id: u32) -> u32 {
    let stat = fs::read_to_string(format!("/proc/{id}/stat")).unwrap();
    stat.rsplit_once(") ").unwrap().1.split(' ').nth(1).unwrap().parse().unwrap()
}

fn id(file: &Path) -> u32 {
    fs::read_to_string(file).unwrap().trim().parse().unwrap()
}

fn signal(signal: &str, id: u32) {
    assert!(Command::new("kill").args(["-s", signal, &id.to_string()]).status().unwrap().success());
}

#[test]
fn no_descendant_outlives_a_killed_agent() {
    let dir = tempfile::tempdir().unwrap();
    let mut agent = agent(dir.path());
    let args = args(dir.path(), &format!("{DETACHING_SCRIPT} wait"));
    agent.run_child("p", &json!({"kind": "command", "args": args}));
    all_live(&hidden(dir.path()));
    agent.kill();
    all_are_gone(&hidden(dir.path()));
}

#[test]
fn program_that_runs_as_another_user_ends_with_an_agent_that_is_killed() {
    let dir = tempfile::tempdir().unwrap();
    let mut agent = agent(dir.path());
    let sleep = dir.path().join("sleep");
    fs::copy("/bin/sleep", &sleep).unwrap();
    // Linux clears the parent-death signal when a set-user-ID program changes the user. Without
    // root, `chown` fails and the signal stays set.
    drop(chown(&sleep, Some(65534), None));
    fs::set_permissions(&sleep, Permissions::from_mode(0o4755)).unwrap();
    let args = args(dir.path(), "echo $$ > \"$DIR/own\"; exec \"$DIR/sleep\" 600");
    agent.run_child("p", &json!({"kind": "command", "args": args}));
    all_live(&[dir.path().join("own")]);
    agent.kill();
    all_are_gone(&[dir.path().join("own")]);
}

#[test]
fn no_descendant_outlives_a_stopped_child() {
    let dir = tempfile::tempdir().unwrap();
    let agent = agent(dir.path());
    let args = args(dir.path(), &format!("{DETACHING_SCRIPT} wait"));
    let grace = json!({"grace": {"secs": 1, "nanos": 0}});
    agent.run_child("p", &json!({"kind": "command", "args": args, "shutdown": grace}));
    all_live(&hidden(dir.path()));
    assert_eq!(agent.ask("DELETE", "/v1/children/p", None).status, 200);
    wait_for("the child is gone", || (agent.get("/v1/children/p").status == 404).then_some(()));
    all_are_gone(&hidden(dir.path()));
}

#[test]
fn descendants_exit_before_the_run_ends() {
    let dir = tempfile::tempdir().unwrap();
    let agent = agent(dir.path());
    let ready = "for it in child nohup session daemon deaf; do \
                 until [ -e \"$DIR/$it\" ]; do :; done; done";
    let args = args(dir.path(), &format!("{DETACHING_SCRIPT} {ready}; exit 0"));
    let spec = json!({"kind": "command", "args": args, "restart": "transient"});
    assert_eq!(agent.ask("PUT", "/v1/children/p", Some(&spec)).status, 200);
    wait_for("the child is gone", || (agent.get("/v1/children/p").status == 404).then_some(()));
    let left: Vec<_> =
        hidden(dir.path()).into_iter().filter(|it| lives(it) != Some(false)).collect();
    assert!(left.is_empty(), "{left:?}");
}

#[test]
fn grace_period_applies_to_all_processes_of_a_program() {
    let dir = tempfile::tempdir().unwrap();
    let agent = agent(dir.path());
    // The main process exits immediately, while a worker in its own session needs time to finish.
    let script = r#"
        setsid sh -c 'trap "sleep 0.5; echo well > \"$DIR/ended\"; exit" TERM
                      echo $$ > "$DIR/worker"; while :; do sleep 0.1; done' &
        sh -c 'trap "sleep 0.5; echo well > \"$DIR/ended too\"; exit" TERM
               echo $$ > "$DIR/sibling"; while :; do sleep 0.1; done' &
        wait"#;
    agent.run_child("p", &json!({"kind": "command", "args": args(dir.path(), script)}));
    let files = [dir.path().join("worker"), dir.path().join("sibling")];
    all_live(&files);
    assert_eq!(agent.ask("DELETE", "/v1/children/p", None).status, 200);
    all_are_gone(&files);
    for file in ["ended", "ended too"] {
        assert_eq!(fs::read_to_string(dir.path().join(file)).unwrap(), "well\n");
    }
}

#[test]
fn killing_the_shim_restarts_the_whole_program() {
    let dir = tempfile::tempdir().unwrap();
    let agent = agent(dir.path());
    let script = format!("DIR=$(mktemp -d \"$DIR/run.XXXXXX\"); {DETACHING_SCRIPT} wait");
    agent.run_child("p", &json!({"kind": "command", "args": args(dir.path(), &script)}));
    let run = |but: Option<&Path>| {
        wait_for("a run", || {
            let directories = fs::read_dir(dir.path()).unwrap().map(|entry| entry.unwrap().path());
            directories.filter(|it| it.is_dir()).find(|it| Some(it.as_path()) != but)
        })
    };
    let first = run(None);
    all_live(&hidden(&first));
    let keeper = parent(id(&first.join("own")));
    signal("KILL", keeper);
    all_are_gone(&hidden(&first));
    all_live(&hidden(&run(Some(&first))));
}

#[test]
fn preexisting_process_survives_a_killed_shim() {
    let dir = tempfile::tempdir().unwrap();
    let other = dir.path().join("other");
    let own = dir.path().join("own");
    let script = format!("sleep 600 >/dev/null 2>&1 & echo $! > {}", other.display());
    let agent = agent_after(&script, dir.path());
    let spec = shell(&format!("echo $$ > {}; exec sleep 600", own.display()));
    agent.run_child("p", &json!({"kind": "command", "args": spec}));
    all_live(&[own.clone(), other.clone()]);
    let first = id(&own);
    signal("KILL", parent(first));
    wait_for("the program runs again", || (lives(&own)? && id(&own) != first).then_some(()));
    assert_eq!(lives(&other), Some(true));
    signal("KILL", id(&other));
}

#[test]
fn program_waits_for_its_instance_from_a_killed_agent() {
    let dir = tempfile::tempdir().unwrap();
    let own = dir.path().join("own");
    let script = r#"
        [ -e "$DIR/own" ] && kill -0 "$(cat "$DIR/own")" && echo > "$DIR/twice"
        echo $$ > "$DIR/own"; exec sleep 600"#;
    let spec = json!({"kind": "command", "args": args(dir.path(), script)});
    let mut first = agent(dir.path());
    first.run_child("p", &spec);
    all_live(std::slice::from_ref(&own));
    let former = id(&own);
    // Pause the supervising process, as if it were starved of CPU time.
    let keeper = parent(former);
    signal("STOP", keeper);
    first.kill();
    let second = agent(dir.path());
    second.run_child("p", &spec);
    signal("CONT", keeper);
    wait_for("the program runs again", || {
        let now = fs::read_to_string(&own).ok()?.trim().parse::<u32>().ok()?;
        (now != former).then_some(())
    });
    assert!(!dir.path().join("twice").exists(), "the old and new instances overlapped");
}

#[test]
fn shim_name_matches_neither_agent_nor_program() {
    let dir = tempfile::tempdir().unwrap();
    let agent = agent(dir.path());
    let args = args(dir.path(), "echo $$ > \"$DIR/own\"; exec sleep 600");
    agent.run_child("p", &json!({"kind": "command", "args": args}));
    all_live(&[dir.path().join("own")]);
    let keeper = parent(id(&dir.path().join("own")));
    for file in ["comm", "cmdline"] {
        let name = fs::read_to_string(format!("/proc/{keeper}/{file}")).unwrap();
        assert!(name.starts_with("keeper"), "{name:?}");
        assert!(!["pogo", "sleep", "own"].iter().any(|it| name.contains(it)), "{name:?}");
    }
}

#[test]
fn open_file_limit_is_raised_for_the_agent_only() {
    let dir = tempfile::tempdir().unwrap();
    let agent = agent_after("ulimit -Sn 64", dir.path());
    let script = r#"ulimit -Sn > "$DIR/files"; exec sleep 600"#;
    let spec =
        |at| json!({"id": format!("p/{at}"), "kind": "command", "args": args(dir.path(), script)});
    let specs: Value = (0..100).map(spec).collect();
    assert_eq!(agent.ask("POST", "/v1/children", Some(&specs)).status, 200);
    wait_for("all children run", || {
        let running = agent.children().iter().filter(|it| it.2 == "running").count();
        (running == 100).then_some(())
    });
    let files = wait_for("a limit", || {
        fs::read_to_string(dir.path().join("files")).ok().filter(|it| !it.is_empty())
    });
    assert_eq!(files, "64\n");
}

#[test]
fn programs_stopped_with_their_agent_do_not_complete_and_restart_elsewhere() {
    let _machine = crate::one_cluster();
    let dir = tempfile::tempdir().unwrap();
    let url = "gossip://127.0.0.1:0?preset=local";
    let leaver = Agent::spawn(&mut member(dir.path(), "leaver", url));
    let url = format!("{url}&seeds={}", leaver.gossip_address());
    let stayer = Agent::spawn(&mut member(dir.path(), "stayer", &url));
    let script = r#"trap 'exit 0' TERM; echo $$ > "$DIR/$0"; while :; do sleep 0.1; done"#;
    for at in 0..9 {
        let mut args = args(dir.path(), script);
        args["args"].as_array_mut().unwrap().push(json!(at.to_string()));
        let spec = json!({"kind": "command", "args": args, "restart": "transient"});
        assert_eq!(leaver.ask("PUT", &format!("/v1/children/{at}"), Some(&spec)).status, 200);
    }
    let all_run = |on: &[&str]| {
        wait_for(&format!("all run on {on:?}"), || {
            let all = stayer.children();
            let runs = |(id, member, state): &(String, Option<String>, String)| {
                state == "running"
                    && member.as_deref().is_some_and(|it| on.contains(&it))
                    && lives(&dir.path().join(id)) == Some(true)
            };
            (all.len() == 9 && all.iter().all(runs)).then_some(all)
        })
    };
    // A service manager signals all processes at once, so programs may exit before the agent
    // reacts.
    for (id, member, _) in all_run(&["leaver", "stayer"]) {
        if member.as_deref() == Some("leaver") {
            signal("TERM", self::id(&dir.path().join(id)));
        }
    }
    leaver.signal("TERM");
    all_run(&["stayer"]);
}
