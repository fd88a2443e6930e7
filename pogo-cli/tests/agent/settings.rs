//! Tests of the agent's configuration file.

use std::{fs, path::PathBuf};

use super::process::{Agent, pogo};

fn file(text: &str) -> (tempfile::TempDir, PathBuf) {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("pogo.toml");
    fs::write(&path, text).unwrap();
    (dir, path)
}

#[test]
fn flags_override_the_environment_which_overrides_the_file() {
    let (_dir, path) = file(
        "[membership]\nbackend = \"memory://file\"\n[agent]\nname = \"file\"\n\
         http = \"127.0.0.1:0\"\nlabels = { disk = \"ssd\", zone = \"a\" }\nweight = 7\n",
    );
    let path = path.to_str().unwrap();
    let agent =
        Agent::spawn(pogo(&["agent", "--json", "--config", path]).args(["--label", "zone=b"]));
    assert_eq!(agent.name, "file");
    let member = &agent.get("/v1/members").json()[0];
    assert_eq!(member["weight"], 7);
    assert_eq!(member["labels"], serde_json::json!({"disk": "ssd", "zone": "b"}));
    assert_eq!(member["kinds"], serde_json::json!(["idle", "service_monitor"]));

    let mut command = pogo(&["agent", "--json", "--config", path, "--weight", "2"]);
    let agent = Agent::spawn(command.env("POGO_NAME", "environment"));
    assert_eq!(agent.name, "environment");
    assert_eq!(agent.get("/v1/members").json()[0]["weight"], 2);

    let mut command = pogo(&["agent", "--json", "--config", path, "--name", "flag"]);
    assert_eq!(Agent::spawn(command.env("POGO_NAME", "environment")).name, "flag");
}

#[test]
fn costs_are_set_and_shown_by_the_commands() {
    let agent = Agent::start(&["--name=a", "--backend=memory://costs", "--max-load=1.1"]);
    agent.done(&["start", "large", "--kind=idle", "--cost=40", "--wait=10s"]);
    agent.run_child("small", &serde_json::json!({"kind": "idle", "cost": 2}));
    assert_eq!(agent.done_json(&["members"])[0]["load"], 42);

    agent.done(&["replace", "large", "--cost=50"]);
    assert!(agent.done(&["members"]).contains("LOAD"));
    assert!(agent.done(&["explain", "large"]).contains("cost 50: it counts towards the load of a"));
    assert!(agent.done(&["plan", "a"]).contains("COST"));
    assert_eq!(
        agent.done_json(&["plan", "a"])["costs"],
        serde_json::json!({"large": 50, "small": 2})
    );

    for cost in ["0", "-1", "1.5", "65536"] {
        let refused = agent.command(&["replace", "large", "--cost", cost]);
        assert_eq!(refused.status.code(), Some(2));
        assert!(String::from_utf8_lossy(&refused.stderr).contains("whole number from 1 to 65535"));
    }
}

#[test]
fn load_bound_and_placement_rules_are_explained() {
    let free = ["--json", "--name=a", "--http=127.0.0.1:0", "--backend=memory://placement"];
    for value in ["2", "2.0", "\"2\""] {
        let (_dir, path) = file(&format!("[placement]\nmax_load = {value}\n"));
        let agent = Agent::spawn(pogo(&["agent", "--config"]).arg(path).args(free));
        let spec = serde_json::json!({"kind": "idle", "spread": " db ", "prefer": {"disk": "ssd"}});
        agent.run_child("x", &spec);
        let expected = serde_json::json!([
            "stays on a until a rule or a drain moves it",
            "spread \"db\": 1 of 1 children on a",
            "max_load 2.0: a has a load of 1, and its limits are 0 to 2",
            "prefer disk=ssd: no eligible member has this label",
        ]);
        assert_eq!(agent.get("/v1/children/x/explain").json()["placement"], expected);
    }
    let (_dir, path) = file("[placement]\nmax_load = 0.8\n");
    let output = pogo(&["agent", "--config"]).arg(path).args(free).output().unwrap();
    let message = String::from_utf8(output.stderr).unwrap();
    assert!(message.contains("max_load must be a number from 1 to 100"), "{message}");
}

#[test]
fn file_with_a_bom_crlf_or_utf16_is_parsed() {
    let text = "[agent]\nname = \" caf\u{e9} \"\nhttp = \"http://127.0.0.1:0/\"\n[membership]\n\
                backend = \"Memory://file/\"\n";
    let wide = format!("\u{feff}{text}").encode_utf16().flat_map(u16::to_le_bytes).collect();
    let (_dir, path) = file("");
    for content in [format!("\u{feff}{}", text.replace('\n', "\r\n")).into_bytes(), wide] {
        fs::write(&path, content).unwrap();
        let agent =
            Agent::spawn(&mut pogo(&["agent", "--json", "--config", path.to_str().unwrap()]));
        assert_eq!(agent.name, "caf\u{e9}");
    }
}

#[test]
fn file_that_is_too_large_is_refused_before_it_is_read() {
    let (_dir, path) = file("");
    fs::File::create(&path).unwrap().set_len(100_000_000).unwrap();
    let output = pogo(&["agent", "--config", path.to_str().unwrap()]).output().unwrap();
    assert_eq!(output.status.code(), Some(2), "{output:?}");
    let message = String::from_utf8(output.stderr).unwrap();
    assert!(message.contains("100000000 bytes, and at most 1048576"), "{message}");
}

#[test]
fn invalid_file_error_has_a_position() {
    for (text, words) in [
        ("[agent]\nnmae = \"a\"\n", &["pogo.toml:2:1", "`nmae`", "`name`"][..]),
        ("[agnet]\n", &["pogo.toml:1:2", "`agnet`", "`agent`"]),
        ("[agent]\nweight = 70000\n", &["pogo.toml:2:10", "u16"]),
        (
            "[command]\nallow = [\"env\"]\n",
            &["pogo.toml:2:10", "not an absolute path", "/usr/bin/env"],
        ),
        ("[agent\n", &["pogo.toml:1:"]),
        ("[agent]\nhttp = \"127.0.0.1:99999\"\n", &["pogo.toml:2:8", "port 99999"]),
        ("[agent]\nname = \"a\u{202e}b\"\n", &["pogo.toml:2:8", "U+202E"]),
        ("[agent]\nname = \u{201c}a\u{201d}\n", &["pogo.toml:2:", "straight ones"]),
        ("[restart]\nfirst_delay = \"1m\"\n", &["pogo.toml:1:", "`longest_delay` 30s"]),
        ("[restart]\nfirst_delay = 5\n", &["pogo.toml:2:15", "string"]),
        ("[restart]\nfirst_delay = \"0s\"\n", &["pogo.toml:2:15", "above zero"]),
    ] {
        let (_dir, path) = file(text);
        let output = pogo(&["agent", "--config", path.to_str().unwrap()]).output().unwrap();
        assert_eq!(output.status.code(), Some(2), "{output:?}");
        let message = String::from_utf8(output.stderr).unwrap();
        for word in words {
            assert!(message.contains(word), "{word:?} is missing in {message:?}");
        }
    }
    let output = pogo(&["agent", "--config", "no/such.toml"]).output().unwrap();
    let message = String::from_utf8(output.stderr).unwrap();
    assert!(message.contains("no/such.toml: "), "{message}");
}
