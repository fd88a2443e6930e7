//! Tests of `/v1/apply`, `pogo pause` and `pogo resume`.

use serde_json::{Value, json};

use super::process::{Agent, wait_for};

fn idle(id: &str) -> Value {
    json!({"id": id, "kind": "idle"})
}

#[test]
fn list_is_applied_in_parts_and_bad_requests_prune_nothing() {
    let agent = Agent::alone();
    let post =
        |query: &str, body: Value| agent.ask("POST", &format!("/v1/apply?{query}"), Some(&body));
    post("set=other&revision=2", json!({"specs": [idle("z")]}));
    for id in ["a", "b"] {
        assert_eq!(post("set=s", json!({"specs": [idle(id)]})).json()["created"], json!([id]));
    }
    for (spec, code) in
        [(json!({"id": "z", "knid": "idle"}), "bad_spec"), (idle("z"), "in_other_set")]
    {
        let report = post("set=s&prune=true", json!({"specs": [spec]})).json();
        assert_eq!(report["failed"][0]["id"], "z");
        assert_eq!(report["failed"][0]["code"], code);
    }
    for (query, body, status, code) in [
        ("set=s&prune=true", json!({}), 400, "bad_json"),
        ("set=s&prune=true", json!({"specs": null}), 400, "bad_json"),
        ("set=&prune=true", json!({"specs": [idle("a")]}), 400, "bad_id"),
        ("prune=true", json!({"specs": []}), 400, "bad_query"),
        ("revision=1", json!({"specs": []}), 400, "bad_query"),
        ("set=other&prune=true", json!({"specs": []}), 409, "revision_conflict"),
    ] {
        assert_eq!(post(query, body).refusal(), (status, code.to_owned()), "{query}");
    }
    assert_eq!(
        post("set=other&revision=1&prune=true", json!({"specs": []})).json()["superseded_by"],
        2
    );
    assert_eq!(agent.children().len(), 3);
    assert_eq!(post("set=s&prune=true", json!({"keep": ["a"]})).json()["stopped"], json!(["b"]));
}

#[test]
fn paused_child_keeps_its_state_and_only_resume_starts_it() {
    let agent = Agent::start(&["--backend", "memory://a", "--counters"]);
    let call = || agent.ask("POST", "/v1/children/c/call?within=30s", Some(&Value::Null));
    agent.run_child("c", &json!({"kind": "counter"}));
    assert_eq!(call().json()["reply"], json!({"calls": 1, "runs": 1}));
    assert_eq!(agent.done(&["pause", "c"]), "c will pause\n");
    assert_eq!(agent.done_json(&["pause", "c"]), json!({"id": "c", "result": "accepted"}));
    agent.done(&["restart", "c"]);
    wait_for("the pause", || agent.done(&["lookup", "c"]).contains("paused").then_some(()));
    assert_eq!(call().refusal(), (409, "paused".to_owned()));
    for calls in [2, 3] {
        agent.done(&["resume", "c"]);
        assert_eq!(call().json()["reply"], json!({"calls": calls, "runs": 2}));
    }
}

#[test]
fn unknown_and_temporary_children_cannot_be_paused() {
    let agent = Agent::alone();
    agent.run_child("job", &json!({"kind": "idle", "restart": "temporary"}));
    for (action, id, status, code) in [
        ("pause", "job", 422, "refused"),
        ("pause", "none", 404, "not_found"),
        ("resume", "none", 404, "not_found"),
    ] {
        let response = agent.ask("POST", &format!("/v1/children/{id}/{action}"), None);
        assert_eq!(response.refusal(), (status, code.to_owned()));
        assert_eq!(agent.command(&[action, id]).status.code(), Some(1));
    }
}

#[test]
fn singleton_from_the_command_line_equals_its_listed_spec() {
    let agent = Agent::start(&["--backend", "gossip://127.0.0.1:0?quorum=1"]);
    agent.done(&["start", "a", "--kind", "idle", "--singleton", "--wait", "30s"]);
    let spec = agent.get("/v1/children/a/spec").json();
    assert_eq!(spec["exclusivity"], "singleton");
    let report = agent.ask("POST", "/v1/apply", Some(&json!({"specs": [spec]}))).json();
    assert_eq!(report["unchanged"], json!(["a"]));
}
