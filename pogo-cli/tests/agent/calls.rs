//! Tests of `pogo call` through local and remote agents, on gossip and libp2p.

use std::fs;

use pogo::gossip::key::Key;
use serde_json::{Value, json};

use super::process::{Agent, wait_for};

/// Starts a monitor on `one` and calls it through both agents.
fn call_through_both(one: &Agent, two: &Agent) {
    assert_eq!(two.ask("POST", &format!("/v1/members/{}/cordon", two.name), None).status, 200);
    let args = json!({"name": "db", "tcp": one.address});
    one.run_child("m", &json!({"kind": "service_monitor", "args": args}));
    for agent in [one, two] {
        let answer: Value = wait_for("the first probe has a result", || {
            let message = agent.done(&["call", "m", "\"status\"", "--within", "20s"]);
            let message: Value = serde_json::from_str(&message).unwrap();
            (message["up"] == true).then_some(message)
        });
        assert_eq!(answer["service"], "db");
        assert!(answer["probes"].as_u64().unwrap() >= 1, "{answer}");
    }
    assert_eq!(two.get("/v1/children/m").json()["member"], one.name.as_str());
    let refused = two.ask("POST", "/v1/children/m/call", Some(&json!("stop"))).refusal();
    assert_eq!(refused, (422, "refused".to_owned()));
}

#[test]
fn call_works_over_gossip_with_and_without_a_key() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("key");
    fs::write(&file, Key::generate().unwrap().to_text()).unwrap();
    for key in [String::new(), format!("&key={}", file.display())] {
        let first = format!("gossip://127.0.0.1:0?preset=local{key}");
        let one = Agent::start(&["--name", "one", "--backend", &first]);
        let second = format!("{first}&seeds={}", one.gossip_address());
        let two = Agent::start(&["--name", "two", "--backend", &second]);
        call_through_both(&one, &two);
    }
}

#[cfg(feature = "libp2p")]
#[test]
fn call_works_over_libp2p() {
    let one = Agent::start(&["--name", "one", "--backend", "libp2p://127.0.0.1:0"]);
    let there = super::libp2p::address(&one);
    let second = format!("libp2p://127.0.0.1:0?bootstrap={there}");
    let two = Agent::start(&["--name", "two", "--backend", &second]);
    call_through_both(&one, &two);
}

#[test]
fn failed_call_reports_the_cause() {
    let agent = Agent::alone();
    agent.run_child("a", &json!({"kind": "idle"}));
    for (args, code, message) in [
        (["call", "a", "status"], 2, "strings need double quotes"),
        (["call", "none", "1"], 1, "child \"none\" not found"),
    ] {
        let output = agent.command(&args);
        let text = String::from_utf8(output.stderr).unwrap();
        assert_eq!(output.status.code(), Some(code), "{text}");
        assert!(text.contains(message), "{text}");
    }
    // An idle child never reads its requests.
    let output = agent.command(&["call", "a", "1", "--within", "100ms"]);
    let text = String::from_utf8(output.stderr).unwrap();
    assert!(text.contains("it has not read the request"), "{text}");
}
