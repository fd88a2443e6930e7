//! Tests of the agent's default logging.
#![cfg_attr(not(target_os = "linux"), expect(unused_imports, reason = "one test needs Linux"))]

use std::{
    fs::{self, File, OpenOptions},
    path::{Path, PathBuf},
    process::{Command, Stdio},
};

use serde_json::{Value, json};

use super::process::{Agent, log_without_audit, pogo, wait_for};

/// Starts an agent that logs to a file.
fn logged(dir: &Path, name: &str, args: &[&str]) -> (Agent, PathBuf) {
    let log = dir.join(format!("{name}.log"));
    let mut command = pogo(&["agent", "--json", "--http", "127.0.0.1:0", "--name", name]);
    command.env_remove("RUST_LOG").args(args);
    (Agent::spawn(command.stderr(File::create(&log).unwrap())), log)
}

fn lines(log: &Path, with: &str) -> Vec<String> {
    let text = fs::read_to_string(log).unwrap();
    text.lines().filter(|line| line.contains(with)).map(str::to_owned).collect()
}

fn settings(dir: &Path, text: &str) -> String {
    let path = dir.join("pogo.toml");
    fs::write(&path, text).unwrap();
    path.to_str().unwrap().to_owned()
}

#[test]
fn member_failure_and_rejoin_are_logged_once() {
    let dir = tempfile::tempdir().unwrap();
    let url = "gossip://127.0.0.1:0?preset=local";
    let (a, log) = logged(dir.path(), "a", &["--backend", url]);
    let url = format!("{url}&seeds={}", a.gossip_address());
    let join = || logged(dir.path(), "b", &["--backend", &url]).0;
    let members = |count: usize| {
        wait_for(&format!("{count} members"), || {
            (a.get("/v1/members").json().as_array().unwrap().len() == count).then_some(())
        });
    };
    let mut b = join();
    members(2);
    let specs: Value =
        (0..100).map(|n| json!({"id": format!("c/{n}"), "kind": "idle", "args": null})).collect();
    assert_eq!(a.ask("POST", "/v1/children", Some(&specs)).status, 200);
    assert_eq!(log_without_audit(&log), "", "a healthy cluster logs no problem");

    b.kill();
    members(1);
    let gone = a.get("/v1/members?gone=true").json();
    assert_eq!(
        (&gone[1]["id"]["name"], &gone[1]["gone"]["reason"]),
        (&json!("b"), &json!("failed"))
    );
    assert!(gone[0].get("gone").is_none() && gone[1]["version"].is_string(), "{gone}");
    assert!(a.get("/metrics").body.contains("\npogo_members_missing 1\n"));
    let _b = join();
    members(2);
    wait_for("the rejoin is reported", || {
        (lines(&log, "a member is back").len() == 1).then_some(())
    });
    let reported = log_without_audit(&log);
    assert_eq!(reported.lines().count(), 1, "{reported}");
    assert_eq!(lines(&log, "a member failed member=b").len(), 1, "{reported}");
    assert_eq!(a.get("/v1/members?gone=true").json().as_array().unwrap().len(), 2);
}

#[test]
fn failed_runs_and_quarantine_are_logged_with_a_reason() {
    let dir = tempfile::tempdir().unwrap();
    let soon = "[restart]\nlongest_delay = \"200ms\"\nquarantine_after = \"1s\"\n";
    let config = settings(dir.path(), &format!("{soon}[command]\nallow = [\"/bin/sh\"]\n"));
    let (agent, log) = logged(dir.path(), "a", &["--backend", "memory://x", "--config", &config]);
    let args = json!({"program": "/bin/sh", "args": ["-c", "exit 3"]});
    let spec = json!({"kind": "command", "args": args});
    assert_eq!(agent.ask("PUT", "/v1/children/ill", Some(&spec)).status, 200);
    let last = wait_for("the quarantine is reported", || {
        lines(&log, "child quarantined after repeated failures").pop()
    });
    assert!(last.contains("child=ill") && last.contains("exit status: 3"), "{last}");
    let failures = lines(&log, "a run failed");
    assert!(failures.iter().all(|it| it.contains("child=ill") && it.contains("exit status: 3")));
    assert!(failures.len() > 2, "each failed run should be logged: {failures:?}");
}

#[test]
fn many_simultaneous_failures_are_summarized() {
    let dir = tempfile::tempdir().unwrap();
    let config = settings(dir.path(), "[command]\nallow = [\"/bin/false\"]\n");
    let (agent, log) = logged(dir.path(), "a", &["--backend", "memory://x", "--config", &config]);
    let args = json!({"program": "/bin/false"});
    let spec = |n| json!({"id": format!("c/{n}"), "kind": "command", "args": args, "restart": "temporary"});
    let specs: Value = (0..300).map(spec).collect();
    assert_eq!(agent.ask("POST", "/v1/children", Some(&specs)).status, 200);
    let all = |lines: &[String]| -> usize {
        let count = |line: &String| line.split_once("children=")?.1.split(' ').next()?.parse().ok();
        lines.iter().map(|line| count(line).unwrap_or(1_usize)).sum()
    };
    let reported = wait_for("all failures are reported", || {
        let reported = lines(&log, "failed");
        (all(&reported) >= 300).then_some(reported)
    });
    assert_eq!(all(&reported), 300, "{reported:?}");
    assert!(reported.len() < 200, "{} lines", reported.len());
}

#[cfg(target_os = "linux")]
#[test]
fn broken_stderr_neither_crashes_nor_blocks_the_agent() {
    let full = || Stdio::from(OpenOptions::new().write(true).open("/dev/full").unwrap());
    let closed = || {
        let mut reader = Command::new("true").stdin(Stdio::piped()).spawn().unwrap();
        let pipe = reader.stdin.take().unwrap();
        reader.wait().unwrap();
        Stdio::from(pipe)
    };
    // An open pipe that is never read blocks after 64 KiB.
    let unread = std::io::pipe().unwrap();
    for stderr in [full(), closed(), Stdio::from(unread.1)] {
        let mut command = pogo(&["agent", "--json", "--http", "127.0.0.1:0"]);
        command.args(["--name", "a", "--backend", "gossip://127.0.0.1:0?preset=local"]);
        let mut agent = Agent::spawn(command.env("POGO_LOG", "trace").stderr(stderr));
        for n in 0..50 {
            agent.run_child(&format!("c{n}"), &json!({"kind": "idle", "args": null}));
        }
        for n in 0..50 {
            assert_eq!(agent.ask("DELETE", &format!("/v1/children/c{n}"), None).status, 200);
        }
        wait_for("all runs have ended", || agent.children().is_empty().then_some(()));
        agent.signal("TERM");
        assert_eq!(agent.end().code(), Some(0));
    }
}
