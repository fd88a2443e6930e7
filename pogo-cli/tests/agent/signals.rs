//! Tests of signal handling during startup, operation and shutdown.
#![cfg_attr(not(target_os = "linux"), expect(dead_code, reason = "one test needs Linux"))]

use std::{
    fs::{self, OpenOptions},
    io::Write,
    path::Path,
    process::{Child, Command, Stdio},
    time::{Duration, Instant},
};

#[cfg(target_os = "linux")]
use pogo_test_support::record_latency;
use serde_json::json;

use super::process::{Agent, log_without_audit, pogo, wait_for};

/// Spawns an agent with the given configuration file, without waiting for it.
fn begin(config: &Path) -> Child {
    let mut command = pogo(&["agent", "--json", "--http", "127.0.0.1:0"]);
    command.args(["--backend", "memory://x", "--config"]).arg(config);
    command.stdout(Stdio::piped()).spawn().unwrap()
}

fn pipe(dir: &Path) -> std::path::PathBuf {
    let path = dir.join("settings");
    assert!(Command::new("mkfifo").arg(&path).status().unwrap().success());
    path
}

#[cfg(target_os = "linux")]
#[test]
fn sigterm_ends_an_agent_that_waits_for_its_settings() {
    let dir = tempfile::tempdir().unwrap();
    let mut process = begin(&pipe(dir.path()));
    let status = Path::new("/proc").join(process.id().to_string()).join("status");
    wait_for("the agent handles SIGTERM", || {
        let status = fs::read_to_string(&status).unwrap();
        let caught = status.lines().find_map(|line| line.strip_prefix("SigCgt:")).unwrap();
        let caught = u64::from_str_radix(caught.trim(), 16).unwrap();
        (caught & (1 << 14) != 0).then_some(())
    });
    let since = Instant::now();
    assert!(Command::new("kill").arg(process.id().to_string()).status().unwrap().success());
    let status = wait_for("the agent exits", || process.try_wait().unwrap());
    assert_eq!(status.code(), Some(0));
    record_latency("exit on SIGTERM during startup", since.elapsed(), Duration::from_secs(5));
}

#[test]
fn settings_can_be_read_from_a_pipe() {
    let dir = tempfile::tempdir().unwrap();
    let path = pipe(dir.path());
    let writer = std::thread::spawn({
        let path = path.clone();
        move || {
            let mut file = OpenOptions::new().write(true).open(path).unwrap();
            file.write_all(b"[agent]\nname = \"piped\"\n").unwrap();
        }
    });
    let mut command = pogo(&["agent", "--json", "--http", "127.0.0.1:0"]);
    let agent = Agent::spawn(command.args(["--backend", "memory://x", "--config"]).arg(path));
    writer.join().unwrap();
    assert_eq!(agent.name, "piped");
}

/// Starts an agent with a child that ignores SIGTERM for its whole grace period.
fn with_slow_child(dir: &Path, grace: u64) -> Agent {
    let config = dir.join("pogo.toml");
    fs::write(&config, "[command]\nallow = [\"/bin/sh\"]\n").unwrap();
    let mut command = pogo(&["agent", "--json", "--http", "127.0.0.1:0", "--config"]);
    let agent = Agent::spawn(command.arg(config).args(["--backend", "memory://x"]));
    let ready = dir.join("ready");
    let args = json!({"program": "/bin/sh",
        "args": ["-c", "trap '' TERM; : > $READY; read x < /dev/zero"], "env": {"READY": ready}});
    let grace = json!({"grace": {"secs": grace, "nanos": 0}});
    agent.run_child("slow", &json!({"kind": "command", "args": args, "shutdown": grace}));
    wait_for("the child ignores SIGTERM", || ready.exists().then_some(()));
    agent
}

#[test]
fn rapidly_repeated_signals_count_as_one() {
    let dir = tempfile::tempdir().unwrap();
    let mut agent = with_slow_child(dir.path(), 2);
    agent.signal("TERM");
    agent.signal("TERM");
    agent.signal("INT");
    assert_eq!(agent.end().code(), Some(0), "the agent should finish draining");
}

#[test]
fn later_second_signal_stops_the_agent_immediately() {
    let dir = tempfile::tempdir().unwrap();
    let mut agent = with_slow_child(dir.path(), 600);
    let since = Instant::now();
    agent.signal("TERM");
    wait_for("a second has passed", || {
        (since.elapsed() > Duration::from_millis(1_100)).then_some(())
    });
    assert_eq!(agent.get("/healthz").status, 200, "the agent should still be draining");
    agent.signal("TERM");
    assert_eq!(agent.end().code(), Some(1));
}

#[test]
fn last_member_warns_when_specs_are_lost() {
    let dir = tempfile::tempdir().unwrap();
    let data = dir.path().join("data");
    let kept = format!("gossip://127.0.0.1:0?preset=local&data={}", data.display());
    for (url, code) in [("gossip://127.0.0.1:0?preset=local", 3), (&kept, 0), ("memory://x", 0)] {
        let log = dir.path().join("log");
        let mut command = pogo(&["agent", "--json", "--http", "127.0.0.1:0", "--backend", url]);
        let mut agent = Agent::spawn(command.stderr(fs::File::create(&log).unwrap()));
        for id in ["one", "two"] {
            agent.run_child(id, &json!({"kind": "idle", "args": null}));
        }
        agent.signal("TERM");
        assert_eq!(agent.end().code(), Some(code), "{url}");
        let reported = log_without_audit(&log);
        let expected = usize::from(code != 0);
        assert_eq!(
            reported.lines().filter(|line| line.contains("children=2")).count(),
            expected,
            "{reported}"
        );
        assert_eq!(reported.lines().count(), expected, "{reported}");
    }
}

#[test]
fn sighup_applies_reloadable_settings_and_reports_the_others() {
    let dir = tempfile::tempdir().unwrap();
    let config = dir.path().join("pogo.toml");
    let token = dir.path().join("token");
    let log = dir.path().join("log");
    fs::write(&config, "[command]\nallow = [\"/bin/false\"]\n").unwrap();
    fs::write(&token, "old").unwrap();
    let mut command = pogo(&["agent", "--json", "--http", "127.0.0.1:0", "--name", "solo"]);
    command.args(["--backend", "memory://x", "--config"]).arg(&config);
    command.arg("--http-token-file").arg(&token).stderr(fs::File::create(&log).unwrap());
    let agent = Agent::spawn(&mut command);
    let status = |method: &str, path: &str, token: &str, body: &str| {
        let answer = agent.send(&format!(
            "{method} {path} HTTP/1.1\r\nHost: localhost\r\nAuthorization: Bearer {token}\r\n\
             Content-Type: application/json\r\nContent-Length: {}\r\nConnection: close\r\n\r\n{body}",
            body.len()
        ));
        (answer.status, answer.body)
    };
    let message = |times: usize, words: &str| {
        wait_for(words, || {
            let text = fs::read_to_string(&log).unwrap();
            (text.matches(words).count() == times).then_some(text)
        })
    };
    assert_eq!(status("GET", "/v1/members", "old", "").0, 200);

    fs::write(&token, "new").unwrap();
    fs::write(&config, "[command]\nallow = 7\n").unwrap();
    agent.signal("HUP");
    let text = message(1, "no setting was changed");
    assert!(text.contains("pogo.toml:2:9"), "{text}");
    assert_eq!(status("GET", "/v1/members", "old", "").0, 200);

    fs::write(&config, "[agent]\nweight = 3\n[command]\nallow = [\"/bin/sh\"]\n").unwrap();
    agent.signal("HUP");
    let text = message(1, "require a restart");
    assert!(text.contains("HTTP token, allow") && text.contains("weight"), "{text}");
    assert!(!text.contains("allowed programs"), "{text}");
    assert_eq!(status("GET", "/v1/members", "old", "").0, 401);
    assert_eq!(status("GET", "/v1/members", "new", "").0, 200);
}

#[test]
fn bind_errors_include_a_remedy() {
    let taken = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let address = taken.local_addr().unwrap().to_string();
    let refusal = |address: &str| {
        let output =
            pogo(&["agent", "--backend", "memory://x", "--http", address]).output().unwrap();
        assert_eq!(output.status.code(), Some(1), "{output:?}");
        String::from_utf8(output.stderr).unwrap()
    };
    let text = refusal(&address);
    assert!(
        text.contains(&address) && text.contains("--http") && text.contains("port 0"),
        "{text}"
    );
    let text = refusal("192.0.2.1:0");
    assert!(text.contains("no such address") && text.contains("0.0.0.0"), "{text}");
}
