//! Tests of the health checks of programs.

use std::{fs, net::TcpListener};

use serde_json::{Value, json};

use super::{
    command::{agent, lives, shell},
    process::{Agent, wait_for},
};

/// A script that runs until it is stopped.
pub(super) const FOREVER: &str = "exec tail -f /dev/null";

fn spec(script: &str, health: Value) -> Value {
    let mut args = shell(&format!("{script}\n{FOREVER}"));
    args["health"] = health;
    json!({"kind": "command", "args": args, "grace": "200ms"})
}

pub(super) fn submit(agent: &Agent, id: &str, spec: &Value) {
    let answer = agent.ask("PUT", &format!("/v1/children/{id}"), Some(spec));
    assert_eq!(answer.status, 200, "{answer:?}");
}

/// Waits until the resource at `/v1/children/{path}` contains `text`.
pub(super) fn wait_for_text(agent: &Agent, path: &str, text: &str) {
    wait_for(text, || agent.get(&format!("/v1/children/{path}")).body.contains(text).then_some(()));
}

#[test]
fn readiness_and_health_follow_the_check() {
    let dir = tempfile::tempdir().unwrap();
    let agent = agent(dir.path());
    let check = ": > checked; echo diagnosis; test -e $FLAG-$POGO_REPLICA_INDEX";
    let mut spec = spec(
        "",
        json!({
            "program": "/bin/sh", "args": ["-c", check],
            "interval": "300ms", "timeout": "30s", "start_period": "1h", "failure_threshold": 100,
        }),
    );
    spec["args"]["dir"] = json!(dir.path());
    spec["args"]["env"] = json!({"FLAG": "ready"});
    spec["labels"] = json!({"pogo.replica-index": "7"});
    submit(&agent, "p", &spec);
    let child = || agent.get("/v1/children/p").json();
    for _ in 0..2 {
        wait_for("a check", || fs::remove_file(dir.path().join("checked")).ok());
    }
    assert_eq!(child()["status"]["state"], "starting");

    let flag = dir.path().join("ready-7");
    fs::write(&flag, "").unwrap();
    wait_for_text(&agent, "p", "\"running\"");
    assert!(!agent.get("/v1/children/p/logs").body.contains("diagnosis"));

    fs::remove_file(&flag).unwrap();
    wait_for("an unhealthy child", || child()["unhealthy"].as_str()?.find("exit status: 1"));
    wait_for_text(&agent, "p/logs", "diagnosis");
    fs::write(&flag, "").unwrap();
    wait_for("a healthy child", || child()["unhealthy"].is_null().then_some(()));
    assert_eq!(child()["restarts"], 0);
}

#[test]
fn hung_program_is_killed_and_restarted() {
    let dir = tempfile::tempdir().unwrap();
    let agent = agent(dir.path());
    let mut spec = spec(
        "trap '' TERM; echo $$ > pid",
        json!({
            "program": "/bin/sh", "args": ["-c", "test -s pid"],
            "interval": "100ms", "timeout": "30s", "start_period": "1h",
        }),
    );
    spec["args"]["dir"] = json!(dir.path());
    agent.run_child("p", &spec);
    let current = dir.path().join("pid");
    let first = dir.path().join("first");
    fs::rename(&current, &first).unwrap();
    wait_for("the end of the first run", || lives(&first).filter(|lives| !*lives));
    wait_for("a second run", || lives(&current).filter(|lives| *lives));
    wait_for_text(&agent, "p/logs", "health check failed (3 of 3)");
}

#[test]
fn check_program_that_hangs_is_killed() {
    let dir = tempfile::tempdir().unwrap();
    let agent = agent(dir.path());
    let check = format!("trap '' TERM; test -s pid || echo $$ > pid; {FOREVER}");
    let mut spec = spec(
        "",
        json!({
            "program": "/bin/sh", "args": ["-c", check], "interval": "100ms", "timeout": "1s", "start_period": "0s",
        }),
    );
    spec["args"]["dir"] = json!(dir.path());
    submit(&agent, "p", &spec);
    wait_for_text(&agent, "p/logs", "no answer in time");
    wait_for("the end of the check", || lives(&dir.path().join("pid")).filter(|lives| !*lives));
}

#[test]
fn network_checks_pass_only_if_the_target_responds() {
    let dir = tempfile::tempdir().unwrap();
    let agent = agent(dir.path());
    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = silent.local_addr().unwrap().port();
    let mut replica = spec("", json!({"tcp": format!("127.0.0.1:{}", port - 6), "port_step": 2}));
    replica["labels"] = json!({"pogo.replica-index": "3"});
    agent.run_child("tcp", &replica);
    agent
        .run_child("http", &spec("", json!({"http": format!("http://{}/healthz", agent.address)})));
    for (id, url, timeout, reason) in [
        ("wrong", format!("http://{}/missing", agent.address), "30s", "status 401"),
        ("silent", format!("http://127.0.0.1:{port}/"), "100ms", "no answer in time"),
    ] {
        submit(
            &agent,
            id,
            &spec(
                "",
                json!({"http": url, "interval": "50ms", "timeout": timeout, "start_period": "0s"}),
            ),
        );
        wait_for_text(&agent, id, &format!("(3 of 3): {url}: {reason}"));
    }
}

/// Returns replica `index` of a server that keeps running if it cannot listen on `port`.
#[cfg(target_os = "linux")]
fn server(index: u8, port: u16, shares_port: bool) -> Value {
    let options = format!(
        "LocalAddr => q(127.0.0.1:{port}), Listen => 100, ReusePort => {}",
        u8::from(shares_port)
    );
    let script =
        format!("perl -MIO::Socket::INET -e '$socket = IO::Socket::INET->new({options}); sleep'");
    let health = json!({"tcp": format!("127.0.0.1:{port}"), "interval": "100ms", "start_period": "0s", "failure_threshold": 100});

    let mut replica = spec(&script, health);
    replica["labels"] = json!({"pogo.replica-of": "web", "pogo.replica-index": index.to_string()});
    replica
}

#[test]
#[cfg(target_os = "linux")]
fn replica_does_not_pass_with_the_response_of_another() {
    let dir = tempfile::tempdir().unwrap();
    let agent = agent(dir.path());
    let port = pogo_conformance::free_address().unwrap().port();
    for index in 0..2 {
        submit(&agent, &format!("web-{index}"), &server(index, port, false));
    }

    let (loser, winner) = wait_for("one replica is refused, and the other runs", || {
        [("web-0", "web-1"), ("web-1", "web-0")].into_iter().find(|(loser, winner)| {
            let logs = agent.get(&format!("/v1/children/{loser}/logs")).body;
            logs.contains(&format!("{winner} has the same port {port} on this member"))
        })
    });
    wait_for_text(&agent, winner, "\"running\"");
    assert!(!agent.get(&format!("/v1/children/{loser}/logs")).body.contains("check passed"));
}

#[test]
#[cfg(target_os = "linux")]
fn replicas_may_share_a_port_or_check_another_service() {
    let dir = tempfile::tempdir().unwrap();
    let agent = agent(dir.path());

    let port = pogo_conformance::free_address().unwrap().port();
    for index in 0..2 {
        agent.run_child(&format!("shared-{index}"), &server(index, port, true));
    }

    let database = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = database.local_addr().unwrap().port();
    for index in 0..2 {
        agent.run_child(&format!("client-{index}"), &server(index, port, false));
    }

    assert_eq!(agent.children().iter().filter(|(_, _, state)| state == "running").count(), 4);
}
