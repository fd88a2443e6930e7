//! Opens files that the agents of older releases wrote. Never regenerate them with a later release.
//!
//! `tests/stored-data/README.md` in the repository describes them, except for these files of 0.2.0 (commit 02b4794).
//! The agent `a` ran with `agent.toml` and `cluster.key`, a key that protects nothing. It applied `set.yaml` as the set
//! `shop`, triggered `report`, started and stopped `stopped`, and paused `resting`. `cluster.snapshot` was saved then, and
//! `records` is from its data directory.

use std::{fs, os::unix::fs::PermissionsExt as _, path::Path};

use serde_json::json;
use tempfile::TempDir;

use super::process::{Agent, pogo, wait_for};

/// The id of the trigger in the run history of `report`.
const TRIGGER: &str = "9b82b6fb4e3fe9a0";

/// Copies files such as `0.2.0/agent.toml` into a new directory, with `records` in its subdirectory `data`.
fn copy_of(files: &[&str]) -> TempDir {
    let dir = tempfile::tempdir().unwrap();
    let source = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/agent/upgrade");
    fs::create_dir(dir.path().join("data")).unwrap();

    for file in files {
        let (_, name) = file.split_once('/').unwrap();
        let copy = dir.path().join(if name == "records" { "data/records" } else { name });
        fs::copy(source.join(file), &copy).unwrap();
        fs::set_permissions(copy, fs::Permissions::from_mode(0o600)).unwrap();
    }
    dir
}

fn old_files() -> TempDir {
    copy_of(&[
        "0.2.0/agent.toml",
        "0.2.0/set.yaml",
        "0.2.0/cluster.key",
        "0.2.0/cluster.snapshot",
        "0.2.0/records",
    ])
}

fn agent_in(dir: &Path, backend: &str) -> Agent {
    let mut command = pogo(&["agent", "--json", "--http", "127.0.0.1:0", "--name", "a"]);
    Agent::spawn(command.args(["--config", "agent.toml", "--backend", backend]).current_dir(dir))
}

fn assert_has_the_old_cluster(agent: &Agent, dir: &Path) {
    let expected = [("report", "running"), ("resting", "stopping"), ("web", "running")];
    wait_for("the children of 0.2.0", || {
        let children = agent.children();
        children.iter().map(|(id, _, state)| (&**id, &**state)).eq(expected).then_some(())
    });
    assert_eq!(agent.get("/v1/children/resting").json()["status"]["suspended"], "paused");
    assert_eq!(agent.get("/v1/children/web").json()["labels"], json!({"tier": "front"}));
    let state = agent.done_json(&["state", "report"]).to_string();
    assert!(state.contains(TRIGGER), "{state}");
    // The finished job is still known, and every child is still in its set.
    let list = dir.join("set.yaml");
    let applied = agent.done_json(&["apply", list.to_str().unwrap(), "--set", "shop"]);
    assert_eq!(applied["unchanged"], json!(["migrate", "report", "resting", "web"]));
}

#[test]
fn data_directory_of_0_2_0_opens_in_full() {
    let dir = old_files();
    let agent = agent_in(dir.path(), "gossip://127.0.0.1:0?data=data&key=cluster.key");
    assert_has_the_old_cluster(&agent, dir.path());
}

#[test]
fn snapshot_of_0_2_0_is_restored_in_full() {
    let dir = old_files();
    let agent = agent_in(dir.path(), "memory://upgrade");
    agent.done(&["snapshot", "restore", dir.path().join("cluster.snapshot").to_str().unwrap()]);
    assert_has_the_old_cluster(&agent, dir.path());
}

/// Starts an agent on a copy of `records`, and lifts its stored cordon.
fn uncordoned_agent(records: &str) -> (Agent, TempDir) {
    let dir = copy_of(&["0.2.0/agent.toml", records]);
    let agent = agent_in(dir.path(), "gossip://127.0.0.1:0?data=data");

    agent.done(&["uncordon", "a"]);
    (agent, dir)
}

#[test]
fn schedule_of_0_1_0_catches_up_from_its_checkpoint() {
    let (agent, _dir) = uncordoned_agent("0.1.0/records");

    // Without the checkpoint, the job would wait for the next 29 February.
    wait_for("the run that was due since 2024", || {
        let history = agent.command(&["history", "report", "--json"]);
        String::from_utf8_lossy(&history.stdout).contains("-02-29T00:00:00").then_some(())
    });
}

#[test]
fn deploy_of_0_3_0_is_rolled_back() {
    let (agent, _dir) = uncordoned_agent("0.3.0/records");
    let args = || {
        let specs = agent.done_json(&["children", "--specs"]);
        specs.as_array().unwrap().iter().find(|spec| spec["id"] == "web").unwrap()["args"].clone()
    };
    assert_eq!(args(), json!({"n": 2}));

    agent.done(&["rollback"]);
    assert_eq!(args(), json!({"n": 1}));
}

#[test]
fn first_settings_file_and_both_versions_of_the_key_file_form_a_cluster() {
    let dir = copy_of(&["early-0.1.0/agent.toml", "early-0.1.0/cluster.key", "0.2.0/rotating.key"]);
    let mut command = pogo(&["agent", "--json", "--config", "agent.toml"]);
    let early = Agent::spawn(command.current_dir(dir.path()));

    let url = format!("gossip://127.0.0.1:0?key=rotating.key&seeds={}", early.gossip_address());
    let later = agent_in(dir.path(), &url);

    let view = wait_for("the agents meet", || {
        let members = later.done_json(&["members"]);
        members.as_array()?.iter().find(|view| view["id"]["name"] == "early").cloned()
    });
    assert_eq!((&view["labels"], &view["weight"]), (&json!({"disk": "ssd"}), &json!(7)));
}

#[test]
fn libp2p_identity_of_0_1_0_keeps_its_peer_id() {
    let dir = copy_of(&["0.1.0/identity.key"]);
    let output = pogo(&["peer-id", "identity.key"]).current_dir(dir.path()).output().unwrap();

    let peer_id = String::from_utf8_lossy(&output.stdout);
    assert_eq!(
        peer_id.trim(),
        "12D3KooWAPKfxE2nR5Rp5EQiXh2ZDrghKjvBhotf4TZozbPYKuyR",
        "{output:?}"
    );
}
