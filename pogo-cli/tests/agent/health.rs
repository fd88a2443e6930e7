//! Tests of `pogo status` and of the health that monitors report.

use std::net::TcpListener;

use pogo_conformance::free_address;
use serde_json::json;

use super::process::{Agent, wait_for};

fn two_agents() -> (Agent, Agent) {
    let a = Agent::start(&["--name", "a", "--backend", "gossip://127.0.0.1:0?preset=lan"]);
    let backend = format!("gossip://127.0.0.1:0?preset=lan&seeds={}", a.gossip_address());
    let b = Agent::start(&["--name", "b", "--backend", &backend]);
    wait_for_status(&a, 0, "2 active");
    (a, b)
}

/// Waits until `pogo status` exits with `code` and prints `text`.
fn wait_for_status(agent: &Agent, code: i32, text: &str) {
    wait_for(&format!("`pogo status` prints {text:?} and exits with {code}"), || {
        let output = agent.command(&["status"]);
        let is_printed = String::from_utf8_lossy(&output.stdout).contains(text);
        (is_printed && output.status.code() == Some(code)).then_some(())
    });
}

fn assert_waits(agent: &Agent, reason: &str) {
    let output = agent.command(&["wait", "--timeout", "0s"]);
    assert!(String::from_utf8_lossy(&output.stderr).contains(reason), "{output:?}");
    assert_eq!(output.status.code(), Some(1));
}

#[test]
fn status_fails_while_a_monitored_service_is_down() {
    let agent = Agent::alone();
    let address = free_address().unwrap();
    agent.run_child("other", &json!({"kind": "idle"}));
    let args = json!({"name": "db", "tcp": address.to_string(), "interval": "300ms"});
    agent.run_child("db", &json!({"kind": "service_monitor", "args": args}));
    wait_for_status(&agent, 1, "unhealthy: DOWN since");

    let output = agent.command(&["status", "--json"]);
    assert_eq!(output.status.code(), Some(1));
    let status: serde_json::Value = serde_json::from_slice(&output.stdout).unwrap();
    assert_eq!(status["children"], json!({"running": 1, "unhealthy": 1}));
    assert_eq!(status["problems"][0]["child"], "db");
    let listed = agent.done_json(&["children", "--status", "unhealthy"]);
    assert_eq!(listed.as_array().unwrap().len(), 1);
    assert!(listed[0]["unhealthy"].is_string(), "{listed}");
    assert_eq!(listed[0]["status"], json!({"state": "running"}), "0.1.0 must parse the status");

    let _service = TcpListener::bind(address).unwrap();
    wait_for_status(&agent, 0, "nothing needs attention");
}

#[test]
fn status_fails_until_a_failed_member_is_forgotten() {
    let (a, mut b) = two_agents();
    b.kill();
    wait_for_status(&a, 1, "1 active, 1 failed");
    assert_waits(&a, "member b");
    assert!(!a.done(&["members"]).contains("forgotten"));
    a.done(&["forget", "b"]);
    wait_for_status(&a, 0, "nothing needs attention");
    assert!(a.done(&["members"]).contains(", forgotten"));
}

#[cfg(unix)]
#[test]
fn status_fails_for_a_failed_one_off_job_and_for_a_running_child_that_kept_failing() {
    let dir = tempfile::tempdir().unwrap();
    let config = dir.path().join("pogo.toml");
    std::fs::write(&config, "[command]\nallow = [\"/bin/sh\"]\n").unwrap();
    let agent = Agent::start(&["--backend", "memory://x", "--config", config.to_str().unwrap()]);
    let start = |id: &str, restart: &str, script: &str| {
        let args = json!({"program": "/bin/sh", "args": ["-c", script, dir.path().join(id)]});
        let specs = json!([{"id": id, "kind": "command", "restart": restart, "args": args}]);
        assert_eq!(agent.ask("POST", "/v1/children", Some(&specs)).status, 200);
    };
    start("once", "temporary", "exit 3");
    wait_for_status(&agent, 1, "failed: exit status: 3 (it will not be restarted)");
    agent.done(&["stop", "once"]);
    wait_for_status(&agent, 0, "nothing needs attention");

    start("loop", "permanent", "echo >> $0; test $(wc -l < $0) -gt 2 && exec sleep 600");
    wait_for_status(&agent, 1, "unhealthy: it has failed 2 times");
}

#[cfg(unix)]
#[test]
fn status_needs_one_ready_replica_and_wait_needs_all() {
    let dir = tempfile::tempdir().unwrap();
    let agent = super::command::agent(dir.path());
    let replica = |id| {
        let health =
            json!({"program": "/bin/sh", "args": ["-c", "test -e $0", dir.path().join(id)]});
        let args = json!({"program": "/bin/sh", "args": ["-c", "sleep 600"], "health": health});
        json!({"id": id, "kind": "command", "args": args, "labels": {"pogo.replica-of": "web"}})
    };
    agent.ask("POST", "/v1/children", Some(&json!(["w0", "w1"].map(replica))));
    wait_for_status(&agent, 1, "down: no replica is ready");
    std::fs::write(dir.path().join("w0"), "").unwrap();
    wait_for_status(&agent, 0, "1 running, 1 starting");
    assert_waits(&agent, "w1 is not ready: starting");
    std::fs::write(dir.path().join("w1"), "").unwrap();
    agent.done(&["start", "unrelated", "--kind", "unknown"]);
    agent.done(&["wait", "--timeout", "30s", "--healthy-for", "0s"]);
    agent.done(&["stop", "unrelated"]);
    agent.done(&["pause", "web"]);
    wait_for_status(&agent, 0, "2 paused");
}
