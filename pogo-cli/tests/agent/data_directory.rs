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

#[test]
fn url_that_refuses_a_loss_keeps_the_default_directory_despite_the_variable() {
    let directory = tempfile::tempdir().unwrap();
    let mut command = pogo(&["agent", "--json", "--http", "127.0.0.1:0", "--name", "a"]);
    command.args(["--backend", "gossip://127.0.0.1:0?accept_loss=no"]);
    command.env("POGO_ACCEPT_LOSS", "yes").env("STATE_DIRECTORY", directory.path());

    let _agent = Agent::spawn(&mut command);
    assert!(directory.path().join("records").exists());
}

#[test]
fn directory_named_tilde_is_never_created_but_opens_if_it_has_data() {
    let directory = tempfile::tempdir().unwrap();
    let agent_in = |data: &str| {
        let mut command = pogo(&["agent", "--json", "--http", "127.0.0.1:0", "--name", "a"]);
        command.args(["--backend", &format!("gossip://127.0.0.1:0?data={data}")]);
        command.env("POGO_HTTP_TOKEN", local_token()).current_dir(directory.path());
        command
    };

    let refused = agent_in("~/x").output().unwrap();
    let message = String::from_utf8_lossy(&refused.stderr);
    assert!(!refused.status.success() && message.contains("`$HOME`"), "{message}");
    assert!(!directory.path().join("~").exists());

    let mut agent = Agent::spawn(&mut agent_in("./~/x"));
    agent.run_child("worker", &json!({ "kind": "idle" }));
    agent.kill();

    let agent = Agent::spawn(&mut agent_in("~/x"));
    wait_for("the child is back", || (agent.children().len() == 1).then_some(()));
}
