//! Strict and quorum modes for programs: the fencing token, and the deadline if the agent freezes.

use std::{fs, path::Path};

use serde_json::{Value, json};

use super::{
    command::{agent, lives, member, shell},
    process::{Agent, wait_for},
};

/// Returns the arguments of a long-running and of a scheduled program, by child id. `$OUT` is `dir/ID`.
fn programs(dir: &Path, script: &str) -> [(&'static str, Value); 2] {
    [("service", None), ("job", Some("* * * * * *"))].map(|(id, schedule)| {
        let mut args = shell(script);
        args["env"] = json!({"OUT": dir.join(id)});
        args["schedule"] = json!(schedule);
        (id, args)
    })
}

fn start(agent: &Agent, id: &str, args: &Value, options: &[&str]) {
    let args = args.to_string();
    let start = ["start", id, "--kind", "command", "--args", &args, "--grace", "500ms"];
    agent.done(&[&start, options].concat());
}

fn wait_until_alive(pid_file: &Path, is_alive: bool) {
    wait_for(&format!("{} alive: {is_alive}", pid_file.display()), || {
        lives(pid_file).filter(|it| *it == is_alive)
    });
}

#[test]
fn strict_programs_receive_their_fencing_token() {
    let dir = tempfile::tempdir().unwrap();
    let agent = agent(dir.path());
    let script = "echo $POGO_FENCING_TOKEN > $OUT.part; mv $OUT.part $OUT; exec sleep 600";
    for (id, args) in programs(dir.path(), script) {
        start(&agent, id, &args, &["--strict"]);
        let token = wait_for("the token", || fs::read_to_string(dir.path().join(id)).ok());
        assert_eq!(agent.get(&format!("/v1/children/{id}")).json()["token"], token.trim());
    }
}

#[test]
fn only_scheduled_programs_are_strict_by_default_and_after_a_restore() {
    let dir = tempfile::tempdir().unwrap();
    let source = agent(dir.path());
    for (id, args) in programs(dir.path(), "exec sleep 600") {
        start(&source, id, &args, &[]);
    }

    let target = agent(dir.path());
    let backup = dir.path().join("backup").display().to_string();
    source.done(&["snapshot", "save", &backup]);
    target.done(&["snapshot", "restore", &backup]);

    for agent in [source, target] {
        let has_token = |id: &str| {
            wait_for("the program", || {
                let child = agent.get(&format!("/v1/children/{id}")).json();
                (child["status"]["state"] == "running").then(|| child["token"].is_string())
            })
        };
        assert!(has_token("job") && !has_token("service"));
    }
}

#[test]
fn strict_programs_of_a_frozen_agent_stop_and_do_not_count_as_completed() {
    let dir = tempfile::tempdir().unwrap();
    let healthy_agent = agent(dir.path());
    let agent = agent(dir.path());
    let script = "trap 'echo > $OUT.term; exit 0' TERM; echo $$ > $OUT; sleep 600 & wait";
    // This program starts first, so it would be the first to stop if its deadline were not renewed.
    let mut args = shell(script);
    let renewed = dir.path().join("renewed");
    args["env"] = json!({"OUT": renewed});
    start(&healthy_agent, "renewed", &args, &["--strict"]);
    wait_until_alive(&renewed, true);
    let files = programs(dir.path(), script).map(|(id, args)| {
        start(&agent, id, &args, &["--strict", "--restart", "transient"]);
        wait_until_alive(&dir.path().join(id), true);
        dir.path().join(id)
    });
    let mut args = shell(script);
    let available = dir.path().join("available");
    args["env"] = json!({"OUT": available});
    start(&agent, "available", &args, &[]);
    wait_until_alive(&available, true);

    agent.signal("STOP");
    for file in &files {
        wait_until_alive(file, false);
        assert!(file.with_extension("term").exists(), "SIGTERM should be sent first");
    }
    assert_eq!(lives(&available), Some(true));
    agent.signal("CONT");
    for file in &files {
        wait_until_alive(file, true);
    }
    assert!(!renewed.with_extension("term").exists());
}

#[test]
fn quorum_programs_of_a_frozen_agent_are_killed_before_their_successors_start() {
    let dir = tempfile::tempdir().unwrap();
    let url = "gossip://127.0.0.1:0?preset=local";
    let a = Agent::spawn(&mut member(dir.path(), "a", url));
    let url = format!("{url}&seeds={}", a.gossip_address());
    let [b, c] = ["b", "c"].map(|name| Agent::spawn(&mut member(dir.path(), name, &url)));
    for agent in [&b, &c] {
        agent.done(&["cordon", &agent.name]);
    }
    // An instance holds the lock until it dies, and ignores SIGTERM.
    let script = "trap '' TERM; exec 9> $OUT.lock; flock -n 9 || echo > $OUT.overlap; \
                  echo $$ > $OUT; exec sleep 600";
    let files = programs(dir.path(), script).map(|(id, args)| {
        start(&a, id, &args, &["--quorum", "2"]);
        wait_until_alive(&dir.path().join(id), true);
        dir.path().join(id)
    });

    a.signal("STOP");
    for file in &files {
        fs::remove_file(file).unwrap();
    }
    b.done(&["uncordon", "b"]);
    for file in &files {
        wait_until_alive(file, true);
        assert!(!file.with_extension("overlap").exists(), "{file:?}");
    }
}
