//! Test helpers that spawn agent processes and send raw HTTP requests to them.

use std::{
    io::{BufRead, BufReader, Read, Write},
    net::TcpStream,
    process::{Child, Command, ExitStatus, Output, Stdio},
    time::{Duration, Instant},
};

use pogo_test_support::wait::blocking::eventually_with;
use serde_json::Value;

/// The timeout for all waits in these tests.
pub(crate) const WITHIN: Duration = Duration::from_secs(30);

/// Builds a `pogo` command that does not inherit Pogo's environment variables. An agent gets the waiver for lost data.
pub(crate) fn pogo(args: &[&str]) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_pogo"));
    for variable in [
        "POGO_NAME",
        "POGO_BACKEND",
        "POGO_HTTP",
        "POGO_HTTP_TOKEN",
        "POGO_LOG",
        "POGO_ACCEPT_LOCAL_CLIENTS",
    ] {
        command.env_remove(variable);
    }
    // Agents with one name would otherwise share a data directory.
    if args.first() == Some(&"agent") {
        command.env("POGO_ACCEPT_LOSS", "yes");
    } else {
        command.env_remove("POGO_ACCEPT_LOSS");
    }
    command.args(args).stdin(Stdio::null());
    command
}

/// Returns the token that members accept by default.
pub(crate) fn local_token() -> String {
    pogo::http::Token::local().unwrap().expose().to_owned()
}

/// Adds the local token to a raw HTTP request, unless it has a token.
pub(crate) fn authorized(request: &str) -> String {
    if request.contains("\r\nAuthorization: ") {
        return request.to_owned();
    }
    request.replacen("\r\n", &format!("\r\nAuthorization: Bearer {}\r\n", local_token()), 1)
}

/// A running agent process, killed on drop.
pub(crate) struct Agent {
    process: Child,
    pub(crate) name: String,
    pub(crate) address: String,
    pub(crate) backend: String,
}

impl Agent {
    /// Starts an agent and waits until it is ready.
    pub(crate) fn start(args: &[&str]) -> Self {
        Self::spawn(pogo(&["agent", "--json", "--http", "127.0.0.1:0"]).args(args))
    }

    /// Starts a single-member cluster on the in-memory backend.
    pub(crate) fn alone() -> Self {
        Self::start(&["--name", "solo", "--backend", "memory://alone"])
    }

    /// Spawns an agent from `command` and waits for its ready line.
    pub(crate) fn spawn(command: &mut Command) -> Self {
        let mut process = command.stdout(Stdio::piped()).spawn().unwrap();
        let mut line = String::new();
        BufReader::new(process.stdout.take().unwrap()).read_line(&mut line).unwrap();
        let ready: Value = serde_json::from_str(&line).unwrap_or_else(|e| panic!("{e}: {line:?}"));
        assert_eq!(ready["event"], "ready");
        let text = |field: &str| ready[field].as_str().unwrap().to_owned();
        Self { name: text("name"), address: text("http"), backend: text("backend"), process }
    }

    /// Returns the agent's gossip address.
    pub(crate) fn gossip_address(&self) -> &str {
        let rest = self.backend.strip_prefix("gossip://").unwrap();
        rest.split('?').next().unwrap()
    }

    #[cfg(target_os = "linux")]
    pub(crate) fn process_id(&self) -> u32 {
        self.process.id()
    }

    /// Sends a signal by name.
    pub(crate) fn signal(&self, signal: &str) {
        let kill =
            Command::new("kill").args(["-s", signal, &self.process.id().to_string()]).status();
        assert!(kill.unwrap().success());
    }

    pub(crate) fn kill(&mut self) {
        self.process.kill().unwrap();
        self.process.wait().unwrap();
    }

    pub(crate) fn close_stdin(&mut self) {
        drop(self.process.stdin.take());
    }

    /// Waits for the agent to exit.
    pub(crate) fn end(&mut self) -> ExitStatus {
        wait_for("the agent exits", || self.process.try_wait().unwrap())
    }

    pub(crate) fn get(&self, path: &str) -> Answer {
        self.ask("GET", path, None)
    }

    pub(crate) fn ask(&self, method: &str, path: &str, body: Option<&Value>) -> Answer {
        let body = body.map_or_default(ToString::to_string);
        let head = format!(
            "{method} {path} HTTP/1.1\r\nHost: {}\r\nContent-Type: application/json\r\n\
             Content-Length: {}\r\nConnection: close\r\n\r\n",
            self.address,
            body.len()
        );
        self.send(&(head + &body))
    }

    /// Sends a raw HTTP request, with the local token unless it has another.
    pub(crate) fn send(&self, request: &str) -> Answer {
        let mut stream = TcpStream::connect(&self.address).unwrap();
        stream.set_read_timeout(Some(WITHIN)).unwrap();
        stream.write_all(authorized(request).as_bytes()).unwrap();
        let mut text = String::new();
        stream.read_to_string(&mut text).unwrap();
        let (head, body) = text.split_once("\r\n\r\n").unwrap_or_else(|| panic!("{text:?}"));
        let status = head.split(' ').nth(1).unwrap().parse().unwrap();
        Answer { status, body: body.to_owned() }
    }

    /// Subscribes to server-sent events. Waits for the first event, so that no later change is
    /// missed.
    pub(crate) fn open(&self, path: &str) -> impl Iterator<Item = Value> + use<> {
        let mut stream = TcpStream::connect(&self.address).unwrap();
        stream.set_read_timeout(Some(WITHIN)).unwrap();
        let head = format!("GET {path} HTTP/1.1\r\nHost: {}\r\n\r\n", self.address);
        stream.write_all(authorized(&head).as_bytes()).unwrap();
        let lines = BufReader::new(stream).lines().map_while(Result::ok);
        let mut last = Instant::now();
        let mut events = lines.filter_map(move |line| {
            // Keep-alive comments reset the read timeout, so check the deadline here.
            assert!(last.elapsed() < 2 * WITHIN, "timed out waiting for an event");
            let event = serde_json::from_str(line.strip_prefix("data: ")?).ok()?;
            last = Instant::now();
            Some(event)
        });
        std::iter::once(events.next().unwrap()).chain(events)
    }

    /// Starts a child from a spec without an id, and waits until it is running.
    pub(crate) fn run_child(&self, id: &str, spec: &Value) {
        let path = format!("/v1/children/{id}");
        let answer = self.ask("PUT", &path, Some(spec));
        assert_eq!(answer.status, 200, "{answer:?}");
        wait_for(&format!("{id} runs"), || {
            (self.get(&path).json()["status"]["state"] == "running").then_some(())
        });
    }

    /// Runs a client command against this agent.
    pub(crate) fn command(&self, args: &[&str]) -> Output {
        pogo(args).env("POGO_HTTP", &self.address).output().unwrap()
    }

    /// Runs a client command that must succeed, and returns its stdout.
    pub(crate) fn done(&self, args: &[&str]) -> String {
        let output = self.command(args);
        assert!(output.status.success(), "{args:?}: {output:?}");
        String::from_utf8(output.stdout).unwrap()
    }

    pub(crate) fn done_json(&self, args: &[&str]) -> Value {
        let text = self.done(&[args, &["--json"]].concat());
        serde_json::from_str(&text).unwrap_or_else(|e| panic!("{e}: {text}"))
    }

    /// Returns the id, member and state of each child that the agent lists.
    pub(crate) fn children(&self) -> Vec<(String, Option<String>, String)> {
        let children = self.get("/v1/children").json();
        let text = |value: &Value| value.as_str().map(str::to_owned);
        let child = |child: &Value| {
            let state = text(&child["status"]["state"]).unwrap();
            (text(&child["id"]).unwrap(), text(&child["member"]), state)
        };
        children.as_array().unwrap().iter().map(child).collect()
    }
}

impl Drop for Agent {
    fn drop(&mut self) {
        drop(self.process.kill());
        drop(self.process.wait());
    }
}

/// Returns the agent's log without the HTTP audit lines, and without the lines about ordinary joins, starts and stops.
pub(crate) fn log_without_audit(log: &std::path::Path) -> String {
    let log = std::fs::read_to_string(log).unwrap();
    let is_routine =
        |line: &str| line.contains("change requested") || line.contains(" INFO pogo::cluster: ");
    log.split_inclusive('\n').filter(|line| !is_routine(line)).collect()
}

/// An HTTP response.
#[derive(Debug)]
pub(crate) struct Answer {
    pub(crate) status: u16,
    pub(crate) body: String,
}

impl Answer {
    pub(crate) fn json(&self) -> Value {
        serde_json::from_str(&self.body).unwrap_or_else(|e| panic!("{e}: {self:?}"))
    }

    /// Returns the status and code of an error response, and checks that it has a message.
    pub(crate) fn refusal(&self) -> (u16, String) {
        let body = self.json();
        assert!(!body["error"].as_str().unwrap().is_empty(), "{body}");
        (self.status, body["code"].as_str().unwrap().to_owned())
    }
}

/// Polls `look` until it returns a value. Panics on timeout.
pub(crate) fn wait_for<T>(what: &str, mut look: impl FnMut() -> Option<T>) -> T {
    eventually_with(std::thread::yield_now, what, WITHIN, || look().ok_or(()))
}
