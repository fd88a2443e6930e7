//! `pogo call`: a child is asked from every agent, over the ways that the backends have.

use std::fs;

use pogo::gossip::key::Key;
use serde_json::{Value, json};

use super::process::{Agent, wait_for};

/// Starts a monitor that runs on `one`, and asks it through both agents.
fn is_asked_through_both(one: &Agent, two: &Agent) {
    assert_eq!(two.ask("POST", &format!("/v1/members/{}/cordon", two.name), None).status, 200);
    let args = json!({"name": "db", "tcp": one.address});
    one.run_child("m", &json!({"kind": "service_monitor", "args": args}));
    for agent in [one, two] {
        let answer: Value = wait_for("its first probe has an answer", || {
            let said = agent.done(&["call", "m", "\"status\"", "--within", "20s"]);
            let said: Value = serde_json::from_str(&said).unwrap();
            (said["up"] == true).then_some(said)
        });
        assert_eq!(answer["service"], "db");
        assert!(answer["probes"].as_u64().unwrap() >= 1, "{answer}");
    }
    assert_eq!(two.get("/v1/children/m").json()["member"], one.name.as_str());
    let refused = two.ask("POST", "/v1/children/m/call", Some(&json!("stop"))).refusal();
    assert_eq!(refused, (422, "refused".to_owned()));
}

#[test]
fn child_is_asked_over_gossip_with_a_key_and_without() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("key");
    fs::write(&file, Key::generate().unwrap().to_text()).unwrap();
    for key in [String::new(), format!("&key={}", file.display())] {
        let first = format!("gossip://127.0.0.1:0?preset=local{key}");
        let one = Agent::start(&["--name", "one", "--backend", &first]);
        let second = format!("{first}&seeds={}", one.gossip_address());
        let two = Agent::start(&["--name", "two", "--backend", &second]);
        is_asked_through_both(&one, &two);
    }
}

#[cfg(feature = "libp2p")]
#[test]
fn child_is_asked_over_libp2p() {
    let one = Agent::start(&["--name", "one", "--backend", "libp2p://127.0.0.1:0"]);
    let there = super::libp2p::address(&one);
    let second = format!("libp2p://127.0.0.1:0?bootstrap={there}");
    let two = Agent::start(&["--name", "two", "--backend", &second]);
    is_asked_through_both(&one, &two);
}

#[test]
fn call_that_cannot_be_is_refused_with_what_is_wrong() {
    let agent = Agent::alone();
    agent.run_child("a", &json!({"kind": "idle"}));
    for (args, code, said) in [
        (["call", "a", "status"], 2, "strings need double quotes"),
        (["call", "none", "1"], 1, "no child \"none\" is present"),
    ] {
        let output = agent.command(&args);
        let text = String::from_utf8(output.stderr).unwrap();
        assert_eq!(output.status.code(), Some(code), "{text}");
        assert!(text.contains(said), "{text}");
    }
    // An idle child reads nothing.
    let output = agent.command(&["call", "a", "1", "--within", "100ms"]);
    let text = String::from_utf8(output.stderr).unwrap();
    assert!(text.contains("it has not read the request"), "{text}");
}
