//! Runs many scripts with subprocesses while agents are killed. No script may be duplicated, go
//! missing or leak processes.
//!
//! A script and its subprocesses share a file lock. If a new run finds it locked, part of the
//! previous run is still alive.

use std::{
    collections::BTreeMap,
    fs,
    path::{Path, PathBuf},
    time::{Duration, Instant},
};

use pogo_test_support::by_tier;
use rustix::process::Signal;
use serde_json::{Value, json};

use crate::{
    agent::Agent,
    http::ApiClient,
    namespace::Namespace,
    processes::{descendants, send},
    wait::{eventually, throughout},
};

pub(crate) const AGENTS: u16 = 3;
const BETWEEN_KILLS: Duration = Duration::from_secs(3);
/// Number of initial kills without waiting for recovery. A third crash during a child's startup
/// would quarantine the child (R11).
const IN_A_ROW: u32 = 2;
/// Seconds during which a crash is attributed to a newly started child, plus a margin.
const STARTUP_WINDOW: f64 = 1.2;
/// Grace period between SIGTERM and SIGKILL, as under a service manager.
const STOPS_WITHIN: Duration = Duration::from_secs(20);
const WITHIN: Duration = Duration::from_secs(60);

/// A script that logs its life cycle with timestamps in seconds since boot.
const SCRIPT: &str = r#"
exec 2> /dev/null
tell() { read now rest < /proc/uptime; echo "$now $$ $*" >> "$LOG"; }
exec 9>> "$LOG.lock"
flock -n 9 || tell twice "(flock: $?)"
tell begin
trap 'tell end; exit 0' TERM
sleep 600 &
while :; do sleep 10 & wait $!; tell alive; done
"#;

/// Three agents on one machine, configured to allow `/bin/sh` children.
pub(crate) struct Cluster {
    machine: Namespace,
    dir: PathBuf,
    preset: &'static str,
    pub(crate) agents: BTreeMap<u16, Agent>,
}

fn script_count() -> usize {
    by_tier(60, 500)
}

fn interface(at: u16) -> ApiClient {
    ApiClient::local(7900 + at)
}

impl Cluster {
    pub(crate) fn new(dir: &Path, preset: &'static str) -> Self {
        fs::write(dir.join("pogo.toml"), "[command]\nallow = [\"/bin/sh\"]\n")
            .expect("failed to write file");
        let mut cluster = Self {
            machine: Namespace::new(),
            dir: dir.to_owned(),
            preset,
            agents: BTreeMap::new(),
        };
        (0..AGENTS).for_each(|at| cluster.start(at));
        cluster
    }

    pub(crate) fn start(&mut self, at: u16) {
        let port = |at| 7946 + at;
        let seeds: Vec<_> = (0..AGENTS).map(|at| format!("127.0.0.1:{}", port(at))).collect();
        let url = format!(
            "gossip://127.0.0.1:{}?seeds={}&preset={}",
            port(at),
            seeds.join(","),
            self.preset
        );
        let config = self.dir.join("pogo.toml").display().to_string();
        let http = interface(at).address.to_string();
        let name = format!("m{at}");
        let args = ["--config", &config, "--http", &http];
        let log = self.dir.join(&name);
        self.agents.insert(at, Agent::start(&self.machine, &name, &url, args, &log));
    }

    fn log(&self, script: usize) -> PathBuf {
        self.dir.join(format!("{script}.log"))
    }

    pub(crate) fn ask<T: Send + 'static>(
        &self,
        at: u16,
        ask: impl FnOnce(ApiClient) -> T + Send + 'static,
    ) -> T {
        self.machine.inside(move || ask(interface(at)))
    }

    /// Waits until the agents see each other.
    pub(crate) fn wait_for_members(&self) {
        eventually("the members see each other", WITHIN, || {
            let seen: Vec<_> = (0..AGENTS)
                .map(|at| self.ask(at, |it| it.members()))
                .map(|it| it.map_or(0, |it| it.len()))
                .collect();
            if seen.iter().all(|it| *it == usize::from(AGENTS)) { Ok(()) } else { Err(seen) }
        });
    }

    /// Checks that every script is listed, alive and past its startup window.
    fn all_run(&self) -> Result<(), String> {
        let placements = self.ask(0, |it| it.placements()).map_err(|error| error.to_string())?;
        if placements.len() != script_count() {
            return Err(format!("{} are listed", placements.len()));
        }
        for script in 0..script_count() {
            let log = fs::read_to_string(self.log(script)).unwrap_or_default();
            let last = log.lines().rfind(|line| line.ends_with("begin")).unwrap_or_default();
            let mut words = last.split(' ');
            let began = words.next().and_then(|it| it.parse().ok()).unwrap_or(f64::MAX);
            if uptime() < began + STARTUP_WINDOW || !is_alive(words.next().unwrap_or("none")) {
                return Err(format!("{script} does not run for long:\n{log}"));
            }
        }
        Ok(())
    }

    /// Checks that no script overlapped with its previous run.
    fn none_twice(&self) -> Result<(), Vec<String>> {
        let logs = (0..script_count())
            .map(|script| fs::read_to_string(self.log(script)).unwrap_or_default());
        let twice: Vec<_> = logs.filter(|log| log.contains("twice")).collect();
        if twice.is_empty() { Ok(()) } else { Err(twice) }
    }
}

/// Returns the seconds since boot.
fn uptime() -> f64 {
    let text = fs::read_to_string("/proc/uptime").expect("failed to read uptime");
    text.split(' ').next().and_then(|it| it.parse().ok()).expect("invalid uptime")
}

fn is_alive(process: &str) -> bool {
    fs::read_to_string(format!("/proc/{process}/stat")).is_ok_and(|stat| !stat.contains(") Z "))
}

impl Cluster {
    /// Stops all processes like a service manager: SIGTERM first, then SIGKILL after a grace
    /// period.
    fn stop(&mut self) {
        let agents: Vec<_> = self.agents.values().map(|agent| agent.process.id()).collect();
        let all = [agents.clone(), descendants(&agents)].concat();
        println!("{} processes are told to end", all.len());
        send(Signal::TERM, &all);
        let deadline = Instant::now() + STOPS_WITHIN;
        eventually("the agents end", 2 * STOPS_WITHIN, || {
            if Instant::now() > deadline {
                println!("they are killed");
                send(Signal::KILL, &[agents.clone(), descendants(&agents)].concat());
            }
            let ended = self.agents.values_mut().map(|agent| agent.process.try_wait());
            let ended: Vec<_> = ended.map(|it| it.expect("try_wait failed")).collect();
            if ended.iter().all(Option::is_some) { Ok(()) } else { Err(ended) }
        });
    }
}

/// Returns the `stat` lines of processes that have a file open in `dir`.
fn holders(dir: &Path) -> Vec<String> {
    let holds = |process: &PathBuf| {
        // Skip processes that have exited in the meantime.
        let files = fs::read_dir(process.join("fd")).into_iter().flatten().flatten();
        files.filter_map(|it| fs::read_link(it.path()).ok()).any(|it| it.starts_with(dir))
    };
    let stat = |process: PathBuf| fs::read_to_string(process.join("stat")).ok();
    let processes = fs::read_dir("/proc").expect("failed to list processes").flatten();
    processes.map(|it| it.path()).filter(holds).filter_map(stat).collect()
}

#[test]
fn scripts_of_killed_agents_run_once_each_and_leave_no_processes() {
    let dir = tempfile::tempdir().expect("failed to create directory");
    // Starting hundreds of programs can starve an agent of CPU. The `lan` preset avoids a false
    // failure detection, which would duplicate children. Kills are detected immediately with any
    // preset.
    let mut cluster = Cluster::new(dir.path(), "lan");
    cluster.wait_for_members();
    let spec = |script| {
        let env = json!({"LOG": cluster.log(script)});
        let args = json!({"program": "/bin/sh", "args": ["-c", SCRIPT], "env": env});
        json!({"id": format!("script/{script}"), "kind": "command", "args": args})
    };
    let specs: Value = (0..script_count()).map(spec).collect();
    let began = Instant::now();
    cluster.ask(0, move |it| it.ask("POST", "/v1/children", &specs)).expect("start request failed");
    eventually("each script runs", WITHIN, || cluster.all_run());
    println!("{} scripts run after {:?}", script_count(), began.elapsed());

    let mut kills = 0;
    for victim in (0..AGENTS).cycle().take(by_tier(3, 20)) {
        drop(cluster.agents.remove(&victim));
        cluster.start(victim);
        kills += 1;
        throughout("no script runs twice", BETWEEN_KILLS, || cluster.none_twice());
        if kills >= IN_A_ROW {
            eventually("each script runs", WITHIN, || cluster.all_run());
        }
    }
    println!("{kills} agents were killed");
    let began = Instant::now();
    eventually("each script runs", WITHIN, || cluster.all_run());
    println!("each script runs {:?} after the last kill", began.elapsed());
    cluster.none_twice().expect("no script should run twice");

    let began = Instant::now();
    cluster.stop();
    println!("the agents ended {:?} after they were told", began.elapsed());
    eventually("no script process is left", WITHIN, || {
        let left = holders(dir.path());
        if left.is_empty() { Ok(()) } else { Err(left) }
    });
}
