//! Three members of the example `tenants`, and what an operator does with them.

use std::{
    fmt::Debug,
    fs,
    io::{self, Read, Write},
    net::TcpStream,
    ops::Range,
    process::Stdio,
    thread,
    time::Duration,
};

use pogo_test_support::{namespace::kill_with_parent, wait::blocking::eventually_with};
use rustix::process::Signal;
use serde::Deserialize;
use serde_json::json;

use crate::cluster::{Backend, Cluster, Settings, WITHIN, built};

pub(super) const PROGRAM: &str = "examples/tenants";
const ADDRESS: &str = "127.0.0.1:3000";

/// The reply of a worker.
#[derive(Debug, Deserialize)]
pub(super) struct Report {
    pub(super) member: String,
    pub(super) batch: u64,
    pub(super) resumed_at: u64,
    pub(super) offset: u64,
}

pub(super) struct Service {
    pub(super) cluster: Cluster,
    /// The numbers of the tenants whose workers should run.
    pub(super) tenants: Range<u32>,
}

pub(super) fn poll<T, S: Debug>(what: &str, condition: impl FnMut() -> Result<T, S>) -> T {
    eventually_with(|| thread::park_timeout(Duration::from_millis(300)), what, WITHIN, condition)
}

impl Service {
    /// Starts the members, which have no list of tenants yet.
    pub(super) fn start(backend: Backend) -> Self {
        Self::start_with(backend, Settings::VOTER)
    }

    pub(super) fn start_with(backend: Backend, settings: Settings) -> Self {
        let cluster = Cluster::launch(backend, built(PROGRAM), &[settings; 3]);
        let service = Self { cluster, tenants: 0..12 };
        for at in 0..3 {
            service.await_probe(at);
        }
        service
    }

    /// Writes the current tenants and their setting to `tenants.json`.
    pub(super) fn publish(&self, batch: u32) {
        let tenants: Vec<_> = self.tenants.clone().map(|it| format!("t{it}")).collect();
        let next = self.cluster.directory().join("next.json");
        fs::write(&next, json!({"batch": batch, "tenants": tenants}).to_string()).unwrap();
        fs::rename(&next, next.with_file_name("tenants.json")).unwrap();
    }

    /// Returns the body of a successful response, or else the whole response.
    pub(super) fn get(&self, at: usize, path: &str) -> Result<String, String> {
        self.send(at, "GET", path)
    }

    /// Like [`Self::get`], with any method.
    pub(super) fn send(&self, at: usize, method: &str, path: &str) -> Result<String, String> {
        let request = format!("{method} {path} HTTP/1.0\r\nHost: {ADDRESS}\r\n\r\n");
        let response = self.cluster.lan.machine(at).inside(move || {
            let mut stream = TcpStream::connect(ADDRESS)?;
            stream.set_read_timeout(Some(WITHIN))?;
            stream.write_all(request.as_bytes())?;
            let mut response = String::new();
            stream.read_to_string(&mut response)?;
            io::Result::Ok(response)
        });
        let response = response.map_err(|error| error.to_string())?;
        match response.split_once("\r\n\r\n") {
            Some((head, body)) if head.contains(" 200 ") => Ok(body.to_owned()),
            _ => Err(response),
        }
    }

    /// Runs `pogo` against a member. Returns its output, as an error if it fails.
    pub(super) fn pogo(&self, at: usize, arguments: &str) -> Result<String, String> {
        let mut command = kill_with_parent(built("pogo"));
        command.args(arguments.split(' ')).args(["--http", &format!("http://{ADDRESS}/pogo")]);
        command.current_dir(self.cluster.directory()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let output = self.cluster.lan.machine(at).start(command).wait_with_output().unwrap();
        let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        if output.status.success() { Ok(text) } else { Err(text) }
    }

    pub(super) fn await_probe(&self, at: usize) {
        poll("the member is ready", || self.get(at, "/pogo/readyz/rollout"));
    }

    /// Calls every worker through a member, until it has stored an offset and its reply satisfies `holds`.
    pub(super) fn await_workers(&self, at: usize, holds: impl Fn(&Report) -> bool) -> Vec<Report> {
        let reply = |tenant| {
            let body = self.get(at, &format!("/tenants/t{tenant}"))?;
            let report: Report = serde_json::from_str(&body).unwrap();
            if report.offset > report.resumed_at && holds(&report) { Ok(report) } else { Err(body) }
        };
        self.tenants.clone().map(|it| poll("the worker replies", || reply(it))).collect()
    }

    pub(super) fn stop(&mut self, at: usize, signal: Signal) {
        self.cluster.members[at].signal(signal);
        poll("the member exits", || self.cluster.members[at].exit_status().ok_or(()));
    }

    /// Takes the manual's steps for one member of a rolling update.
    pub(super) fn update(&mut self, at: usize) {
        self.stop(at, Signal::TERM);
        self.cluster.restart(at);
        self.pogo(at, "wait --timeout 90s").unwrap();
    }

    /// Returns a log line that shows two workers of a tenant. Each worker locks a file while it runs, so the second one fails.
    pub(super) fn overlap(&self) -> Option<String> {
        self.log_line("already has a consumer")
    }

    pub(super) fn log_line(&self, text: &str) -> Option<String> {
        self.cluster.all().into_iter().find_map(|at| {
            let log =
                fs::read_to_string(self.cluster.directory().join(format!("m{at}.log"))).unwrap();
            log.lines().find(|it| it.contains(text)).map(str::to_owned)
        })
    }
}
