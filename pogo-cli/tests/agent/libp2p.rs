//! Tests of libp2p agents and their identity keys.

use std::{fs, path::Path};

use serde_json::Value;

use super::process::{Agent, pogo, wait_for};

/// Generates an identity key and returns its peer id.
fn peer(file: &Path) -> String {
    let file = file.to_str().unwrap();
    assert!(pogo(&["keygen", "--libp2p", "--out", file]).output().unwrap().status.success());
    let plain = pogo(&["peer-id", file]).output().unwrap().stdout;
    let json = pogo(&["peer-id", file, "--json"]).output().unwrap().stdout;
    let json: Value = serde_json::from_slice(&json).unwrap();
    let id = json["peer_id"].as_str().unwrap().to_owned();
    assert_eq!(String::from_utf8(plain).unwrap(), format!("{id}\n"));
    assert!(id.starts_with("12D3Koo"), "{id}");
    id
}

/// Returns the first listen address in the agent's backend URL.
pub(super) fn address(agent: &Agent) -> &str {
    let rest = agent.backend.strip_prefix("libp2p://").unwrap();
    rest.split(['?', ',']).next().unwrap()
}

#[test]
fn allow_list_admits_listed_peers_and_rejects_others() {
    let directory = tempfile::tempdir().unwrap();
    let file = |name: &str| directory.path().join(name);
    let list = format!("{} a\n{} b\n", peer(&file("a.key")), peer(&file("b.key")));
    fs::write(file("allow.txt"), list).unwrap();
    let url = |name: &str, more: &str| {
        let key = file(&format!("{name}.key"));
        let allow = file("allow.txt");
        format!("libp2p://127.0.0.1:0?key={}&allow={}{more}", key.display(), allow.display())
    };
    let a = Agent::start(&["--name", "a", "--backend", &url("a", "")]);
    assert!(!address(&a).ends_with("/0"), "{}", a.backend);
    let more = format!("&bootstrap={}&form=never", address(&a));
    let b = Agent::start(&["--name", "b", "--backend", &url("b", &more)]);
    let names = |agent: &Agent| {
        let members = agent.get("/v1/members").json();
        let members = members.as_array().unwrap().iter();
        members.map(|it| it["id"]["name"].as_str().unwrap().to_owned()).collect::<Vec<_>>()
    };
    for agent in [&a, &b] {
        wait_for("both see each other", || (names(agent) == ["a", "b"]).then_some(()));
    }
    let metrics = a.get("/metrics").body;
    assert!(metrics.contains("\npogo_libp2p_links "), "{metrics}");

    let untrusted = url("c", &more);
    let args = ["agent", "--name", "c", "--http", "127.0.0.1:0", "--backend", &untrusted];
    let output = pogo(&args).output().unwrap();
    let message = String::from_utf8(output.stderr).unwrap();
    assert_eq!(output.status.code(), Some(1), "{message}");
    let id = pogo(&["peer-id", file("c.key").to_str().unwrap()]).output().unwrap().stdout;
    let id = String::from_utf8(id).unwrap();
    assert!(
        message.contains(id.trim()) && message.contains("not on the peer's allow-list"),
        "{message}"
    );
}

#[test]
fn cluster_key_is_rejected_as_an_identity_key() {
    let directory = tempfile::tempdir().unwrap();
    let key = directory.path().join("pogo.key");
    let key = key.to_str().unwrap();
    assert!(pogo(&["keygen", "--out", key]).output().unwrap().status.success());
    let output = pogo(&["peer-id", key]).output().unwrap();
    let message = String::from_utf8(output.stderr).unwrap();
    assert!(!output.status.success() && message.contains("a pre-shared cluster key"), "{message}");
}

/// Otherwise the next member to join would wait a detection window for the departed peer.
#[cfg(unix)]
#[test]
fn peer_announces_its_leave_before_the_process_exits() {
    let log = tempfile::NamedTempFile::new().unwrap();
    let url = "libp2p://127.0.0.1:0?preset=wan";
    let mut command =
        pogo(&["agent", "--json", "--http", "127.0.0.1:0", "--name", "a", "--backend", url]);
    let a =
        Agent::spawn(command.env("POGO_LOG", "pogo::gossip=debug").stderr(log.reopen().unwrap()));
    let url = format!("{url}&bootstrap={}&form=never", address(&a));
    for count in 1..=3 {
        let mut leaver = Agent::start(&["--name", &format!("b{count}"), "--backend", &url]);
        leaver.signal("TERM");
        assert!(leaver.end().success());
        wait_for("the peer has left", || {
            (fs::read_to_string(&log).unwrap().matches("life=Left").count() >= count).then_some(())
        });
    }
}
