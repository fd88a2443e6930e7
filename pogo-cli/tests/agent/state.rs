//! `pogo state`, with the checkpoints of a scheduled job.

use serde_json::json;

use super::command::{agent, shell};

#[test]
fn state_is_shown_and_invalid_choices_change_nothing() {
    let dir = tempfile::tempdir().unwrap();
    let agent = agent(dir.path());
    agent.run_child("idle", &json!({"kind": "idle"}));
    assert_eq!(agent.done(&["state", "idle"]), "idle has no stored state\n");
    assert_eq!(agent.get("/v1/children/other/state").refusal(), (404, "not_found".to_owned()));

    let mut args = shell(":");
    args["schedule"] = json!("0 0 29 2 */7");
    agent.run_child("job", &json!({"kind": "command", "args": args}));
    agent.done(&["trigger", "job", "--wait"]);
    for choice in ["empty", "0badc0de", "other"] {
        let response = agent.ask("POST", &format!("/v1/children/job/state?choose={choice}"), None);
        assert_eq!(response.refusal(), (409, "bad_choice".to_owned()));
    }
    let state = agent.done_json(&["state", "job", "--choose", "current"]);
    assert!(state["current"]["checkpoints"].as_u64() > Some(0), "{state}");
    assert_eq!((&state["forks"], &state["is_missing"]), (&json!([]), &json!(false)));
    assert!(agent.done(&["history", "job"]).contains("succeeded"));
}
