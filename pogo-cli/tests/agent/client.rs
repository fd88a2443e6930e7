//! Tests of the client commands against a real agent.

use std::fs;

use pogo_conformance::free_address;
use serde_json::json;

use super::process::{Agent, pogo};

/// Runs a command that must fail, and returns its exit code and output.
fn refused(agent: &Agent, args: &[&str]) -> (i32, String) {
    let output = agent.command(args);
    assert!(!output.status.success(), "{args:?}: {output:?}");
    let out = output.stdout;
    let message = output.stderr;
    let message = String::from_utf8([out, message].concat()).unwrap();
    (output.status.code().unwrap(), message)
}

#[test]
fn child_is_started_looked_up_and_stopped_by_commands() {
    let agent = Agent::alone();
    let text = agent.done(&["start", "a/1", "--kind", "idle", "--label", "t=x", "--wait", "20s"]);
    assert!(text.starts_with("ID") && text.contains("a/1  idle  solo    running"), "{text}");
    assert_eq!(agent.done_json(&["lookup", "a/1"])["labels"], json!({"t": "x"}));
    assert_eq!(agent.done_json(&["children", "--local"]).as_array().unwrap().len(), 1);
    assert_eq!(agent.done_json(&["explain", "a/1"])["owner"], "solo");
    assert!(agent.done(&["explain", "a/1"]).contains("1. solo"));
    assert!(agent.done(&["members"]).contains("solo (queried)  active"));
    assert!(agent.done(&["restart", "a/1"]).contains("a/1"));
    let plan = agent.done_json(&["plan", "solo"]);
    assert_eq!(plan["unplaceable"], json!(["a/1"]));
    agent.done(&["replace", "a/1", "--kind", "idle", "--args", "[1]"]);
    agent.done(&["stop", "a/1", "--wait", "20s"]);
    assert_eq!(agent.done_json(&["children"]), json!([]));
    let (code, message) = refused(&agent, &["lookup", "a/1"]);
    assert_eq!((code, message.contains("not found")), (1, true), "{message}");
}

#[test]
fn specs_of_a_file_are_started_together() {
    let agent = Agent::alone();
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("specs.json");
    let file = path.to_str().unwrap();
    let spec = |id: &str| json!({"id": id, "kind": "idle", "args": null});
    fs::write(&path, json!([spec("a"), spec("b")]).to_string()).unwrap();
    let text = agent.done(&["start", "--file", file, "--wait", "20s"]);
    assert_eq!(text.lines().filter(|line| line.contains("running")).count(), 2, "{text}");

    fs::write(&path, json!([spec("c"), spec("")]).to_string()).unwrap();
    let (code, message) = refused(&agent, &["start", "--file", file, "--all-or-nothing"]);
    assert_eq!(code, 1, "{message}");
    assert!(
        message.contains("c was refused") && message.contains("child id is empty"),
        "{message}"
    );
    fs::write(&path, "{}").unwrap();
    let (code, message) = refused(&agent, &["start", "--file", file]);
    assert_eq!((code, message.contains("array of specs")), (2, true), "{message}");
}

#[test]
fn client_errors_have_an_exit_code_and_a_helpful_message() {
    let agent = Agent::alone();
    agent.done(&["start", "a", "--kind", "idle"]);
    let again = ["start", "a", "--kind", "idle", "--args", "1"];
    let (code, message) = refused(&agent, &again);
    assert_eq!((code, message.contains("another spec")), (1, true), "{message}");
    let (code, message) = refused(&agent, &["start", "b", "--kind", "idle", "--args", "{"]);
    assert_eq!((code, message.contains("--args")), (2, true), "{message}");
    assert_eq!(refused(&agent, &["start", "b"]).0, 2);
    assert_eq!(refused(&agent, &["stop", ""]).0, 2);
    let (code, message) = refused(&agent, &["start", "b", "--kind", "new", "--wait", "1ms"]);
    assert_eq!((code, message.contains("no live member offers kind")), (1, true), "{message}");
    let (code, message) = refused(&agent, &["cordon", "nobody"]);
    assert_eq!((code, message.contains("nobody")), (1, true), "{message}");

    let closed = free_address().unwrap().to_string();
    let (code, message) = refused(&agent, &["members", "--http", &closed]);
    assert_eq!(code, 1);
    assert!(message.contains(&closed) && message.contains("is it running"), "{message}");
    let (code, message) = refused(&agent, &["members", "--http", "nowhere"]);
    assert_eq!((code, message.contains("127.0.0.1:7900")), (2, true), "{message}");
}

#[test]
fn cordoned_member_takes_no_child_and_drained_one_leaves() {
    let mut agent = Agent::alone();
    assert!(refused(&agent, &["forget", "solo"]).1.contains("is live"));
    assert!(agent.done(&["cordon", "solo"]).contains("cordoned"));
    agent.done(&["start", "a", "--kind", "idle"]);
    let explained = agent.done(&["explain", "a"]);
    assert!(explained.contains("solo is cordoned"), "{explained}");
    agent.done(&["uncordon", "solo"]);
    agent.done(&["start", "a", "--kind", "idle", "--wait", "20s"]);
    let drained = agent.done_json(&["drain", "solo", "--within", "5s"]);
    assert_eq!(drained["stopped"], json!(["a"]));
    assert!(agent.end().success());
}

#[test]
fn token_is_sent_and_never_shown() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("token");
    fs::write(&file, "s3cret-token\n").unwrap();
    let file = file.to_str().unwrap();
    let agent = Agent::start(&["--backend", "memory://x", "--http-token-file", file]);
    let (code, message) = refused(&agent, &["members"]);
    assert_eq!((code, message.contains("token is needed")), (1, true), "{message}");
    agent.done(&["members", "--http-token-file", file]);
    let output = pogo(&["children", "--http", &agent.address])
        .env("POGO_HTTP_TOKEN", "wrong-token")
        .output()
        .unwrap();
    assert_eq!(output.status.code(), Some(1));
    assert!(!format!("{output:?}").contains("wrong-token"), "{output:?}");
}

#[test]
fn every_command_has_help() {
    let help = pogo(&["--help"]).output().unwrap();
    let help = String::from_utf8(help.stdout).unwrap();
    assert!(!help.contains("become-program"), "{help}");
    let commands = help.split("Commands:").nth(1).unwrap().split("Options:").next().unwrap();
    let named = commands.lines().filter_map(|line| line.strip_prefix("  ")?.split(' ').next());
    let named: Vec<_> = named.filter(|name| !name.is_empty() && *name != "help").collect();
    assert!(named.len() >= 14, "{named:?}");
    let subcommands = ["snapshot save", "snapshot restore"];
    for name in named.into_iter().filter(|it| *it != "snapshot").chain(subcommands) {
        let words: Vec<_> = name.split(' ').collect();
        let output = pogo(&words).arg("--help").output().unwrap();
        let text = String::from_utf8(output.stdout).unwrap();
        assert!(output.status.success() && text.contains("Usage: pogo"), "{name}: {text}");
        let expected = match name {
            "completions" | "keygen" => None,
            "bench" if cfg!(not(feature = "bench")) => Some("needs the Cargo feature `bench`"),
            "sim" if cfg!(not(feature = "sim")) => Some("needs the Cargo feature `sim`"),
            _ => Some("--json"),
        };
        assert!(expected.is_none_or(|expected| text.contains(expected)), "{name}: {text}");
        assert_eq!(pogo(&words).arg("--no-such-flag").output().unwrap().status.code(), Some(2));
    }
}

#[test]
fn help_names_settings_and_side_effects() {
    let help = |name| String::from_utf8(pogo(&[name, "--help"]).output().unwrap().stdout).unwrap();
    for (name, expected) in [
        ("agent", "[placement]"),
        ("agent", "allow_env"),
        ("agent", "env_dirs"),
        ("restart", "runs again"),
        ("stop", "unless it gets --delete-state"),
        ("trigger", "<ID>  Child id"),
        #[cfg(feature = "sim")]
        ("sim", "checks invariants and promises\n"),
    ] {
        assert!(help(name).contains(expected), "{name}: {expected}");
    }
    assert!(!help("trigger").contains("[ID]"));
}
