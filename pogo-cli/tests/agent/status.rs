//! Tests of the status that commands report: job results, monitor status, specs and failed members.

use std::{
    fs,
    io::{BufRead, BufReader, Read},
    net::TcpListener,
    path::Path,
    process::Stdio,
};

use pogo_conformance::free_address;
use serde_json::{Value, json};

use super::process::{Agent, pogo, wait_for};

/// Starts a gossip agent that allows `/bin/sh`.
fn member(dir: &Path, name: &str, seed: Option<&Agent>) -> Agent {
    let config = dir.join("pogo.toml");
    fs::write(&config, "[command]\nallow = [\"/bin/sh\"]\n").unwrap();
    let seeds = seed.map_or_default(|it| format!("&seeds={}", it.gossip_address()));
    let url = format!("gossip://127.0.0.1:0?preset=local{seeds}");
    Agent::start(&["--name", name, "--backend", &url, "--config", config.to_str().unwrap()])
}

fn shell(script: &str) -> String {
    json!({"program": "/bin/sh", "args": ["-c", script]}).to_string()
}

#[test]
fn start_wait_reports_the_outcome_of_short_jobs() {
    let dir = tempfile::tempdir().unwrap();
    let agent = member(dir.path(), "a", None);
    for restart in ["transient", "temporary"] {
        for n in 0..5 {
            let id = format!("{restart}/{n}");
            let job = ["start", &id, "--kind", "command", "--restart", restart];
            let rest = ["--args", &shell("exit 0"), "--wait", "20s"];
            let text = agent.done(&[&job[..], &rest].concat());
            assert!(text.contains("completed") || text.contains("running"), "{text}");
        }
    }
    let job = ["start", "bad", "--kind", "command", "--restart", "temporary"];
    let rest = ["--args", &shell("exit 3"), "--wait", "20s", "--json"];
    wait_for("the failure is reported, with its reason", || {
        let output = agent.command(&[&job[..], &rest].concat());
        // The command succeeds if it happens to poll while the job is still running.
        let message = String::from_utf8(output.stderr).unwrap();
        assert!(output.status.success() || message.contains("exit status: 3"), "{message}");
        message.contains("exit status: 3").then_some(())
    });
}

#[test]
fn stop_waits_for_the_end_of_the_run_through_any_member() {
    let dir = tempfile::tempdir().unwrap();
    let a = member(dir.path(), "a", None);
    let b = member(dir.path(), "b", Some(&a));
    let end = dir.path().join("end");
    let begun = dir.path().join("begun");
    let script = format!(
        "trap 'sleep 0.5; echo > {}; exit' TERM; echo > {}; while :; do sleep 0.1; done",
        end.display(),
        begun.display()
    );
    for n in 0..4 {
        let id = format!("slow/{n}");
        a.done(&["start", &id, "--kind", "command", "--args", &shell(&script), "--wait", "20s"]);
        let host = a.done_json(&["lookup", &id])["member"].clone();
        let other = if host == "a" { &b } else { &a };
        wait_for("the script handles signals", || fs::remove_file(&begun).ok());
        other.done(&["stop", &id, "--wait", "20s"]);
        assert!(end.exists(), "{id} on {host} should have stopped");
        fs::remove_file(&end).unwrap();
    }
}

#[test]
fn monitor_status_is_visible_on_every_member() {
    let dir = tempfile::tempdir().unwrap();
    let a = member(dir.path(), "a", None);
    let b = member(dir.path(), "b", Some(&a));
    let service = TcpListener::bind(free_address().unwrap()).unwrap();
    let address = service.local_addr().unwrap().to_string();
    let args = json!({"name": "db", "tcp": address, "interval": "50ms", "timeout": "1s"});
    let spec = json!({"kind": "service_monitor", "args": args});
    let mut events = b.open("/v1/events");
    a.run_child("db", &spec);
    let finding = |agent: &Agent| agent.get("/v1/children/db").json()["finding"].clone();
    for agent in [&a, &b] {
        let up =
            wait_for("the service is up", || Some(finding(agent)).filter(|it| it["up"] == true));
        assert!(up["latency_ms"].is_number() && up["since"].is_string(), "{up}");
    }
    let host = if a.get("/v1/children/db").json()["member"] == "a" { &a } else { &b };
    wait_for("the monitor's metrics", || {
        let metrics = host.get("/metrics").body;
        metrics.contains(r#"pogo_service_up{child="db",service="db"} 1"#).then_some(())
    });
    drop(service);
    for agent in [&a, &b] {
        let down =
            wait_for("the service is down", || Some(finding(agent)).filter(|it| it["up"] == false));
        assert_eq!(down["last_error"], "refused");
        for command in ["lookup", "explain"] {
            let text = agent.done(&[command, "db"]);
            assert!(
                text.contains("the service is down since") && text.contains("refused"),
                "{text}"
            );
        }
        assert!(agent.done(&["children"]).contains("unhealthy: DOWN since"));
    }
    assert!(events.any(|event| event["finding"]["up"] == false));
}

#[test]
fn specs_are_read_back_and_replace_changes_only_what_is_named() {
    let dir = tempfile::tempdir().unwrap();
    let agent = member(dir.path(), "a", None);
    let start = ["start", "x", "--kind", "idle", "--args", "[1]", "--label", "team=net"];
    agent.done(&[&start[..], &["--restart", "transient", "--grace", "3s"]].concat());
    let before = agent.done_json(&["lookup", "x", "--spec"]);
    assert_eq!((&before["args"], &before["restart"]), (&json!([1]), &json!("transient")));
    agent.done(&["replace", "x", "--label", "tier=1"]);
    let mut expected = before.clone();
    expected["labels"]["tier"] = "1".into();
    assert_eq!(agent.done_json(&["lookup", "x", "--spec"]), expected);

    // The exported specs can be started again.
    let specs = agent.done(&["children", "--specs"]);
    let file = dir.path().join("specs.json");
    fs::write(&file, &specs).unwrap();
    agent.done(&["stop", "x", "--wait", "20s"]);
    agent.done(&["start", "--file", file.to_str().unwrap(), "--wait", "20s"]);
    assert_eq!(agent.done_json(&["children", "--specs"]), json!([expected]));
    assert_eq!(agent.command(&["lookup", "none", "--spec"]).status.code(), Some(1));
}

#[test]
fn start_waits_for_a_starting_agent() {
    let free = free_address().unwrap().to_string();
    let start = ["start", "x", "--kind", "idle", "--wait", "20s", "--http", &free];
    let started = pogo(&start).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    let agent = Agent::spawn(
        pogo(&["agent", "--json", "--name", "a", "--backend", "memory://x", "--http"]).arg(&free),
    );
    let output = started.wait_with_output().unwrap();
    assert!(output.status.success(), "{output:?}");
    assert_eq!(agent.address, free);
}

#[test]
fn broken_pipe_ends_a_listing_without_error() {
    let agent = Agent::alone();
    let spec = |n| json!({"id": format!("child/{n}"), "kind": "idle", "args": null});
    let specs: Value = (0..3_000).map(spec).collect();
    assert_eq!(agent.ask("POST", "/v1/children", Some(&specs)).status, 200);
    let mut list = pogo(&["children", "--http", &agent.address]);
    let mut list = list.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    let mut line = String::new();
    BufReader::with_capacity(16, list.stdout.take().unwrap()).read_line(&mut line).unwrap();
    assert!(line.starts_with("ID"));
    let mut message = String::new();
    list.stderr.take().unwrap().read_to_string(&mut message).unwrap();
    assert!(list.wait().unwrap().success() && message.is_empty(), "{message}");
}

#[test]
fn failed_member_is_listed_temporarily_with_its_address() {
    let dir = tempfile::tempdir().unwrap();
    let a = member(dir.path(), "a", None);
    let mut b = member(dir.path(), "b", Some(&a));
    let address = b.gossip_address().to_owned();
    wait_for("b is seen", || a.done(&["members"]).contains(&address).then_some(()));
    b.kill();
    let text = wait_for("b has failed", || {
        Some(a.done(&["members"])).filter(|text| text.contains("FAILED"))
    });
    assert!(text.lines().any(|line| line.starts_with("b ") && line.contains(&address)), "{text}");
    assert_eq!(a.done_json(&["members"]).as_array().unwrap().len(), 1);
    let gone = a.done_json(&["members", "--gone"]);
    assert!(gone[1]["gone"]["since"].is_string(), "{gone}");
}

#[test]
fn lookup_reports_how_a_job_ended_and_status_never_suggests_stop() {
    let dir = tempfile::tempdir().unwrap();
    let agent = member(dir.path(), "a", None);
    for (id, script, expected) in [
        ("good", "exit 0", ["has completed", "no longer running"]),
        ("bad", "exit 3", ["not be restarted: exit status: 3", "then runs it again"]),
    ] {
        let args = shell(script);
        agent.done(&["start", id, "--kind", "command", "--restart", "temporary", "--args", &args]);
        let output = wait_for("the outcome", || {
            let output = agent.command(&["lookup", id, "--json"]);
            let message = String::from_utf8_lossy(&output.stderr).into_owned();
            expected.iter().all(|it| message.contains(it)).then_some(output)
        });
        assert!(output.status.code() == Some(1) && output.stdout.is_empty(), "{output:?}");
    }
    let text = wait_for("the hint", || {
        String::from_utf8(agent.command(&["status"]).stdout)
            .ok()
            .filter(|it| it.contains("pogo lookup"))
    });
    assert!(!text.contains("pogo stop"), "{text}");
}
