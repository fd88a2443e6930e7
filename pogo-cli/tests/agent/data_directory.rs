//! An agent on gossip keeps its children across a restart, even if its URL names no directory.

use std::path::Path;

use serde_json::json;

use super::process::{Agent, local_token, pogo, wait_for};

/// Starts an agent without a waiver, with `variable` set to `directory`.
fn start(variable: &str, directory: &Path) -> Agent {
    let mut command = pogo(&["agent", "--json", "--http", "127.0.0.1:0", "--name", "a"]);
    command.args(["--backend", "gossip://127.0.0.1:0"]).env_remove("POGO_ACCEPT_LOSS");
    command.env("POGO_HTTP_TOKEN", local_token()).env_remove("STATE_DIRECTORY");
    Agent::spawn(command.env(variable, directory))
}

#[test]
fn children_survive_a_kill_in_the_directory_of_the_user_or_the_service() {
    for (variable, records) in
        [("XDG_STATE_HOME", "pogo/data/pogo/a/records"), ("STATE_DIRECTORY", "records")]
    {
        let directory = tempfile::tempdir().unwrap();
        let mut agent = start(variable, directory.path());
        agent.run_child("worker", &json!({ "kind": "idle" }));
        agent.kill();
        assert!(directory.path().join(records).exists(), "{variable}");

        let agent = start(variable, directory.path());
        let running = [("worker".to_owned(), Some("a".to_owned()), "running".to_owned())];
        wait_for("the child is back", || (agent.children() == running).then_some(()));
    }
}
