//! Tests of program output in the agent's log and in `pogo logs`.

use std::{
    fs::{self, File},
    path::Path,
};

use serde_json::{Value, json};

use super::{
    command::{command, member, shell},
    process::{Agent, pogo, wait_for},
};

const BURST_LINES: usize = 50_000;

/// Starts an agent that has its name in the label `host` and the variable `HOST`.
fn start(dir: &Path, name: &str, backend: &str) -> Agent {
    let label = format!("host={name}");
    Agent::spawn(member(dir, name, backend).args(["--label", &label]).env("HOST", name))
}

fn pair(dir: &Path) -> [Agent; 2] {
    let a = start(dir, "a", "gossip://127.0.0.1:0?preset=lan");
    let b =
        start(dir, "b", &format!("gossip://127.0.0.1:0?preset=lan&seeds={}", a.gossip_address()));
    [a, b]
}

fn put_job(agent: &Agent, spec: &Value) {
    let response = agent.ask("PUT", "/v1/children/job?replace=true", Some(spec));
    assert_eq!(response.status, 200, "{response:?}");
}

fn run_once(agent: &Agent, script: &str) {
    put_job(agent, &json!({"kind": "command", "args": shell(script), "restart": "temporary"}));
}

fn wait_for_output(agent: &Agent, text: &str) {
    wait_for(text, || agent.get("/v1/children/job/logs").body.contains(text).then_some(()));
}

/// Returns the text of the stdout lines that `pogo logs` printed.
fn stdout_lines(printed: &str) -> Vec<&str> {
    printed.lines().filter_map(|line| Some(line.split_once(" stdout ")?.1)).collect()
}

#[test]
fn every_agent_shows_the_output_of_a_finished_job() {
    let dir = tempfile::tempdir().unwrap();
    let agents = pair(dir.path());
    run_once(&agents[0], r"printf '\033[31mno such table\033[0m\n'; exit 3");
    for agent in &agents {
        wait_for_output(agent, "no such table");
        wait_for("the job is gone", || (agent.get("/v1/children/job").status == 404).then_some(()));
        for args in [&["logs", "job"][..], &["logs", "job", "--follow"]] {
            assert_eq!(stdout_lines(&agent.done(args)), ["no such table"]);
        }
        assert_eq!(agent.get("/v1/children/other/logs").refusal(), (404, "not_found".to_owned()));
    }
}

#[test]
fn output_of_a_moved_program_is_shown_once_and_in_order() {
    let dir = tempfile::tempdir().unwrap();
    let [a, b] = pair(dir.path());
    let move_to = |host: &str, step: usize| {
        let args = shell(&format!("echo step {step} on $HOST; exec tail -f /dev/null"));
        put_job(
            &a,
            &json!({"kind": "command", "args": args, "placement": {"require": {"host": host}}}),
        );
    };
    move_to("a", 1);
    wait_for_output(&a, "step 1");
    let file = dir.path().join("followed");
    let mut follower = pogo(&["logs", "job", "--follow", "--http", &a.address]);
    let mut follower = follower.stdout(File::create(&file).unwrap()).spawn().unwrap();
    let printed = || fs::read_to_string(&file).unwrap();
    let wait_for_follower = |text| wait_for(text, || printed().contains(text).then_some(()));
    wait_for_follower("step 1");
    move_to("b", 2);
    wait_for_follower("step 2");
    assert!(b.open("/v1/children/job/logs?follow=true").any(|it| it["text"] == "step 1 on a"));
    move_to("a", 3);
    wait_for_follower("step 3");

    let expected = ["step 1 on a", "step 2 on b", "step 3 on a"];
    for agent in [&a, &b] {
        assert_eq!(stdout_lines(&agent.done(&["logs", "job"])), expected);
        assert_eq!(agent.done(&["logs", "job", "--lines", "2"]).lines().count(), 2);
    }
    a.done(&["stop", "job"]);
    wait_for("the follower exits", || follower.try_wait().unwrap());
    assert!(follower.wait().unwrap().success());
    assert_eq!(stdout_lines(&printed()), expected);
}

/// Starts `job` on the agent `a`, and then the agent `b`, to which the job moves only if `a` exits.
fn job_on_first_of_pair(dir: &Path) -> [Agent; 2] {
    let a = start(dir, "a", "gossip://127.0.0.1:0?preset=lan");
    let args = shell("trap 'echo bye; exit' TERM; tail -f /dev/null & echo on $HOST; wait");
    put_job(&a, &json!({"kind": "command", "args": args, "placement": {"prefer": {"host": "a"}}}));
    wait_for_output(&a, "on a");
    let b =
        start(dir, "b", &format!("gossip://127.0.0.1:0?preset=lan&seeds={}", a.gossip_address()));
    wait_for("b sees the job", || {
        (b.get("/v1/children/job").json()["member"] == "a").then_some(())
    });
    [a, b]
}

#[test]
fn output_survives_the_drain_of_its_member() {
    let dir = tempfile::tempdir().unwrap();
    let [mut a, b] = job_on_first_of_pair(dir.path());
    b.done(&["drain", "a"]);
    assert!(a.end().success());
    wait_for_output(&b, "on b");
    let printed = b.done(&["logs", "job"]);
    let expected = ["on a", "bye", "on b"];
    assert_eq!(stdout_lines(&printed), expected);
    assert!(!printed.contains("its own log"), "{printed}");
    let followed =
        b.open("/v1/children/job/logs?follow=true").filter(|it| it["stream"] == "stdout");
    assert_eq!(followed.take(3).map(|it| it["text"].clone()).collect::<Vec<_>>(), expected);
}

#[test]
fn logs_name_the_crashed_member_that_has_the_earlier_output() {
    let dir = tempfile::tempdir().unwrap();
    let [mut a, b] = job_on_first_of_pair(dir.path());
    a.kill();
    wait_for_output(&b, "on b");
    let printed = b.done(&["logs", "job"]);
    assert!(printed.contains("the agent on a exited, so see its own log"), "{printed}");
}

#[test]
fn output_burst_is_logged_completely() {
    let dir = tempfile::tempdir().unwrap();
    let log = dir.path().join("log");
    let input = dir.path().join("input");
    let lines: Vec<_> = (0..BURST_LINES).map(|number| format!("file-{number}")).collect();
    fs::write(&input, lines.join("\n") + "\nfinished\n").unwrap();
    let mut command = command(dir.path());
    command.env("POGO_LOG", "output=info").env("INPUT", input);
    let agent = Agent::spawn(command.stderr(File::create(&log).unwrap()));
    run_once(&agent, "cat $INPUT");
    // Each step has its own deadline, because the whole burst is slow on a busy machine.
    let mut text = String::new();
    while !text.contains("finished") {
        text = wait_for("the log grows", || {
            fs::read_to_string(&log).ok().filter(|it| it.len() > text.len())
        });
    }
    let logged: Vec<_> = text.split(' ').filter(|word| word.starts_with("file-")).collect();
    assert_eq!(logged.len(), BURST_LINES);
    assert!(logged.iter().eq(&lines), "the lines are out of order");
}

#[test]
fn stalled_log_does_not_stall_a_program() {
    let dir = tempfile::tempdir().unwrap();
    let (_unread, stderr) = std::io::pipe().unwrap();
    let agent = Agent::spawn(command(dir.path()).env("POGO_LOG", "output=info").stderr(stderr));
    run_once(&agent, "seq -f %01000g 1000; echo finished");
    wait_for_output(&agent, "finished");
}
