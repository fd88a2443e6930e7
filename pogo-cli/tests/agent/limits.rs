//! Tests of the agent's request, connection and memory limits.
#![cfg_attr(not(target_os = "linux"), expect(dead_code, reason = "one test needs Linux"))]

use std::{
    fs,
    io::{Read, Write},
    net::TcpStream,
    path::Path,
    process::Command,
};

use serde_json::{Value, json};

use super::process::{Agent, Answer, WITHIN, authorized, wait_for};

/// An agent whose process id is known.
struct Measured {
    agent: Agent,
    id: u32,
    _dir: tempfile::TempDir,
}

impl Measured {
    fn start() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("id");
        let mut command = Command::new("sh");
        command.args(["-c", "echo $$ > \"$0\"; exec \"$@\""]).arg(&file);
        command.args([env!("CARGO_BIN_EXE_pogo"), "agent", "--json", "--name", "solo"]);
        command.args(["--http", "127.0.0.1:0", "--backend", "memory://limits"]);
        let agent = Agent::spawn(&mut command);
        let id = fs::read_to_string(file).unwrap().trim().parse().unwrap();
        Self { agent, id, _dir: dir }
    }

    /// Returns the agent's peak resident memory, in MiB.
    fn peak_memory(&self) -> u64 {
        let status =
            fs::read_to_string(Path::new("/proc").join(self.id.to_string()).join("status"));
        let status = status.unwrap();
        let line = status.lines().find_map(|line| line.strip_prefix("VmHWM:")).unwrap();
        line.trim().trim_end_matches(" kB").parse::<u64>().unwrap() / 1024
    }
}

fn post(agent: &Agent, body: &str) -> Answer {
    agent.send(&format!(
        "POST /v1/children HTTP/1.1\r\nHost: {}\r\nContent-Type: application/json\r\n\
         Content-Length: {}\r\nConnection: close\r\n\r\n{body}",
        agent.address,
        body.len()
    ))
}

#[cfg(target_os = "linux")]
#[test]
fn rejected_bodies_use_memory_proportional_to_their_size() {
    let measured = Measured::start();
    let agent = &measured.agent;
    let before = measured.peak_memory();
    let mega = 1024 * 1024;
    let long =
        format!("[{{\"id\": \"a\", \"kind\": \"idle\", \"args\": [0{}]}}]", ",0".repeat(5 * mega));
    for (body, status, code) in [
        (format!("[0{}]", ",0".repeat(5 * mega)), 400, "bad_spec"),
        ("[".repeat(10 * mega), 400, "bad_json"),
        (format!("[{{}}{}]", ",{}".repeat(5 * mega)), 413, "too_large"),
    ] {
        assert_eq!(post(agent, &body).refusal(), (status, code.to_owned()), "{body:.20}");
    }
    let answer = post(agent, &long);
    assert_eq!((answer.status, &answer.json()[0]["code"]), (400, &json!("bad_spec")));
    let grown = measured.peak_memory() - before;
    assert!(grown < 40, "bodies of up to 15 MiB used {grown} MiB");
    assert_eq!(agent.children(), []);
}

#[test]
fn idle_connections_do_not_block_requests() {
    let agent = Agent::alone();
    let mut idle = Vec::new();
    // Stop early if the test process reaches its open-file limit.
    while idle.len() < 1_500
        && let Ok(connection) = TcpStream::connect(&agent.address)
    {
        idle.push(connection);
    }
    idle.truncate(idle.len() - 10);
    assert_eq!(agent.get("/healthz").status, 200);
    assert_eq!(agent.get("/v1/members").status, 200);
}

#[test]
fn event_stream_limit_is_enforced() {
    let agent = Agent::alone();
    let request = format!("GET /v1/events HTTP/1.1\r\nHost: {}\r\n\r\n", agent.address);
    let follow = || {
        let mut stream = TcpStream::connect(&agent.address).unwrap();
        stream.set_read_timeout(Some(WITHIN)).unwrap();
        stream.write_all(authorized(&request).as_bytes()).unwrap();
        let mut status = [0; 12];
        stream.read_exact(&mut status).unwrap();
        (stream, String::from_utf8(status.to_vec()).unwrap())
    };
    let mut readers: Vec<_> = (0..128).map(|_| follow()).collect();
    assert!(readers.iter().all(|(_, status)| status.ends_with("200")));
    let refused = agent.get("/v1/events");
    assert_eq!(refused.refusal(), (503, "too_many_streams".to_owned()));
    assert!(refused.body.contains("128"), "{refused:?}");
    assert_eq!(agent.get("/v1/children").status, 200);
    readers.pop();
    wait_for("a stream slot is free", || follow().1.ends_with("200").then_some(()));
}

#[test]
fn events_have_timestamps_and_no_spurious_removal() {
    let agent = Agent::alone();
    let mut events = agent.open("/v1/events");
    agent.run_child("one", &json!({"kind": "idle", "args": null}));
    let runs = |event: &Value| event["id"] == "one" && event["status"]["state"] == "running";
    let mut reported = Vec::new();
    while !reported.last().is_some_and(runs) {
        reported.push(events.next().unwrap());
    }
    for event in &reported {
        let at = event["at"].as_str().unwrap_or_else(|| panic!("{event}"));
        assert!(at.len() == 24 && at.ends_with('Z'), "{event}");
        assert_ne!(event["event"], "child-gone", "{reported:?}");
    }
    assert_eq!(agent.ask("DELETE", "/v1/children/one", None).status, 200);
    let end = events.find(|event| event["event"] == "child-gone").unwrap();
    assert_eq!((&end["id"], &end["ending"]), (&json!("one"), &json!("terminated")));
}
