//! Opens files that Pogo 0.2.0 (commit 02b4794) wrote. Never regenerate them with a later release.
//!
//! The agent `a` ran with `agent.toml` and `cluster.key`, a key that protects nothing. It applied `set.yaml` as the set
//! `shop`, triggered `report`, started and stopped `stopped`, and paused `resting`. `cluster.snapshot` was saved then, and
//! `records` is from its data directory.

use std::{fs, os::unix::fs::PermissionsExt as _, path::Path};

use serde_json::json;
use tempfile::TempDir;

use super::process::{Agent, pogo, wait_for};

/// The id of the trigger in the run history of `report`.
const TRIGGER: &str = "9b82b6fb4e3fe9a0";

/// Copies the files into a new directory, with `records` in its subdirectory `data`.
fn old_files() -> TempDir {
    let dir = tempfile::tempdir().unwrap();
    let source = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/agent/upgrade/0.2.0");
    fs::create_dir(dir.path().join("data")).unwrap();
    for name in ["agent.toml", "set.yaml", "cluster.key", "cluster.snapshot", "data/records"] {
        let copy = dir.path().join(name);
        fs::copy(source.join(copy.file_name().unwrap()), &copy).unwrap();
        fs::set_permissions(copy, fs::Permissions::from_mode(0o600)).unwrap();
    }
    dir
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
