//! Tests of key rotation, and of logs that travel over the members' own connections.

use std::{
    fs::{self, File},
    path::Path,
};

use pogo::gossip::key::Key;
use serde_json::json;

use super::{
    command::{member, shell},
    process::{Agent, wait_for},
};

/// Prints more than one frame of output, then every line that is appended to a file.
const SCRIPT: &str = r#"seq -f %0200g 500; exec tail -f "$INPUT""#;

/// Starts an agent with its own key file and log. `url` ends with the key parameter.
fn start(dir: &Path, name: &str, url: &str, key: &str, more: &[&str]) -> Agent {
    let file = dir.join(name);
    fs::write(&file, key).unwrap();
    let mut command = member(dir, name, &format!("{url}={}", file.display()));
    let log = File::create(file.with_extension("log")).unwrap();
    Agent::spawn(command.args(more).env_remove("POGO_LOG").stderr(log))
}

/// Rotates the key on two of three members while one of them follows a child on the other.
fn rotate(scheme: &str, key_parameter: &str) {
    let directory = tempfile::tempdir().unwrap();
    let dir = directory.path();
    let log = |name: &str| fs::read_to_string(dir.join(name).with_extension("log")).unwrap();
    let [old, new] = [1, 2].map(|byte| Key::from_bytes([byte; Key::BYTES]).to_text());
    let url = |seeds: &str| format!("{scheme}://127.0.0.1:0?preset=lan{seeds}&{key_parameter}");
    // Only this member knows its token, so the others cannot fetch its logs over HTTP.
    let token = dir.join("token");
    fs::write(&token, "a-token-that-only-the-holder-knows").unwrap();
    let holder =
        start(dir, "holder", &url(""), &old, &["--http-token-file", token.to_str().unwrap()]);
    let seed = holder.backend.split_once("://").unwrap().1.split(['?', ',']).next().unwrap();
    let url = url(&format!("&form=never&seeds={seed}"));
    let [reader, _stale] =
        ["reader", "stale"].map(|name| start(dir, name, &url, &old, &["--weight", "0"]));

    let input = dir.join("input");
    fs::write(&input, "before\n").unwrap();
    let mut args = shell(SCRIPT);
    args["env"] = json!({"INPUT": input});
    reader.run_child("p", &json!({"kind": "command", "args": args}));
    let output = wait_for("the output arrives", || {
        let output =
            String::from_utf8(reader.command(&["logs", "p", "--lines", "1000"]).stdout).unwrap();
        output.contains("before").then_some(output)
    });
    assert_eq!(output.matches("stdout").count(), 501);
    let mut followed = reader.open("/v1/children/p/logs?follow=true&lines=1");

    let steps = [format!("{old}\n{new}"), format!("{new}\n{old}"), new];
    for (step, keys) in steps.iter().enumerate() {
        let agents = [&holder, &reader];
        for agent in agents {
            fs::write(dir.join(&agent.name), keys).unwrap();
        }
        let has_reloaded =
            |agent: &&Agent| log(&agent.name).matches("reloaded the key file").count() > step;
        wait_for("the key files are reloaded", || agents.iter().all(has_reloaded).then_some(()));
    }
    for name in ["holder", "reader"] {
        wait_for("the stale member is excluded", || {
            log(name).contains("a member failed member=stale").then_some(())
        });
        assert_eq!(log(name).matches("a member failed").count(), 1, "{}", log(name));
        assert!(!log(name).contains(&old), "the key is logged");
    }
    fs::write(&input, "before\nafter\n").unwrap();
    assert!(followed.any(|line| line["text"] == "after"), "the rotation closed the stream");
}

#[test]
fn gossip_rotation_keeps_streams_open_and_excludes_the_old_key() {
    rotate("gossip", "key");
}

#[cfg(feature = "libp2p")]
#[test]
fn libp2p_rotation_keeps_streams_open_and_excludes_the_old_key() {
    rotate("libp2p", "psk");
}
