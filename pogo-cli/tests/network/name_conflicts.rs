//! Tests member name conflicts after a host is replaced, and the last member's shutdown warning.

use std::{
    collections::{BTreeMap, BTreeSet},
    ffi::OsStr,
    fs, io,
    time::{Duration, Instant},
};

use pogo_test_support::record_latency;
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;
use tempfile::TempDir;

use crate::{
    agent::{Agent, ask},
    cluster::WITHIN,
    http::ApiClient,
    lan::Lan,
    run_intervals::{Spans, now},
    wait::{eventually, throughout},
};

const PORT: u16 = 7946;

/// Failure detection window of `preset=local`.
const DETECTION: Duration = Duration::from_secs(1);
/// Time beyond failure detection that a duplicate may run after a partition heals (R8).
const SETTLING: Duration = Duration::from_secs(1);

/// Log message for a member name conflict.
const NAME_TAKEN: &str = "another member has taken this member's name";

/// Machines on which a test can start agents under chosen names.
struct Hosts {
    agents: BTreeMap<usize, Agent>,
    lan: Lan,
    spans: Spans,
    children: BTreeSet<String>,
    dir: TempDir,
}

impl Hosts {
    fn new(count: usize) -> Self {
        let dir = tempfile::tempdir().expect("failed to create directory");
        fs::write(dir.path().join("pogo.key"), "5e".repeat(32)).expect("failed to write key");
        let spans = Spans::of((0..count).map(|at| dir.path().join(format!("{at}.spans"))));
        let agents = BTreeMap::new();
        let lan = Lan::new(count);
        Self { agents, lan, spans, children: BTreeSet::new(), dir }
    }

    /// Starts an agent at a machine.
    fn start(&mut self, at: usize, name: &str, seeds: &[usize]) {
        let seeds: Vec<_> =
            seeds.iter().map(|at| format!("{}:{PORT}", Lan::address(*at))).collect();
        let key = self.dir.path().join("pogo.key");
        let backend = format!(
            "gossip://{}:{PORT}?seeds={}&key={}&preset=local",
            Lan::address(at),
            seeds.join(","),
            key.display()
        );
        let base = self.dir.path().join(at.to_string());
        let spans = base.with_extension("spans");
        let args = [OsStr::new("--spans"), spans.as_os_str()];
        let agent = Agent::start(self.lan.machine(at), name, &backend, args, &base);
        self.agents.insert(at, agent);
    }

    fn ask<T: Send + 'static>(
        &self,
        at: usize,
        query: impl FnOnce(ApiClient) -> T + Send + 'static,
    ) -> T {
        ask(self.lan.machine(at), query)
    }

    /// Waits until the agent at a machine sees exactly these names.
    fn sees(&self, at: usize, names: &[&str]) {
        let wanted: BTreeSet<String> = names.iter().map(|name| (*name).to_owned()).collect();
        eventually("the member list matches", WITHIN, || {
            let seen = self.ask(at, |agent| agent.members()).map_err(|error| error.to_string())?;
            if seen == wanted { Ok(()) } else { Err(format!("{at} sees {seen:?}")) }
        });
    }

    /// Starts idle children, and waits until each runs once on these machines.
    fn start_children(&mut self, at: usize, count: usize, machines: &[usize]) {
        self.children = (0..count).map(|child| format!("idle/{child:03}")).collect();
        let children = self.children.clone();
        self.ask(at, move |agent| agent.start(&children));
        self.run_on(machines);
    }

    /// Waits until each child runs once on `machines` and each machine runs at least one child.
    fn run_on(&mut self, machines: &[usize]) {
        eventually("each child runs once and every member has children", WITHIN, || {
            self.spans.read();
            let runs = self.spans.one_of_each(&self.children, machines)?;
            let busy: BTreeSet<usize> = runs.values().map(|(at, _)| *at).collect();
            if busy.len() == machines.len() {
                Ok(())
            } else {
                Err(format!("only {busy:?} run some"))
            }
        });
    }

    /// Returns each child's member if the first three agents agree.
    fn agreed_placements(&self) -> Result<BTreeMap<String, String>, String> {
        let placements = |at| self.ask(at, |agent| agent.placements()).map_err(|it| it.to_string());
        let first = placements(0)?;
        let second = placements(1)?;
        let third = placements(2)?;
        let all_run = self.children.iter().all(|child| first.contains_key(child));
        let agreed = first == second && first == third && all_run;
        if agreed { Ok(first) } else { Err(format!("{first:?} {second:?} {third:?}")) }
    }

    fn log(&self, at: usize) -> String {
        self.agents[&at].log()
    }

    /// Sends SIGTERM to an agent and waits for it to exit.
    fn leave(&mut self, at: usize) {
        let agent = self.agents.get_mut(&at).expect("agent not found");
        kill_process(Pid::from_child(&agent.process), Signal::TERM).expect("failed to send signal");
        let began = Instant::now();
        eventually("the agent exits", WITHIN, || match agent.process.try_wait() {
            Ok(Some(_)) => Ok(()),
            other => Err(format!("{other:?} after {:?}", began.elapsed())),
        });
    }
}

/// Isolates member `lost` of three, starts a replacement with the same name on a fourth machine,
/// and heals the partition.
fn come_back_to_a_taken_name(lost: usize, seeds: &[usize]) {
    let mut hosts = Hosts::new(4);
    let names = ["m0", "m1", "m2"];
    for (at, name) in names.iter().enumerate() {
        hosts.start(at, name, seeds);
    }
    hosts.sees(0, &names);
    hosts.start_children(0, 30, &[0, 1, 2]);
    let others: Vec<usize> = (0..4).filter(|at| *at != lost).collect();
    let stayed: Vec<usize> = (0..3).filter(|at| *at != lost).collect();

    hosts.lan.partition(&[&others, &[lost]]);
    hosts.run_on(&stayed);
    hosts.run_on(&[lost]);
    hosts.start(3, names[lost], &stayed);
    hosts.run_on(&others);
    assert!(!hosts.log(lost).contains(NAME_TAKEN));

    let healed = now();
    hosts.lan.heal();
    eventually("nothing runs on the host that was lost", WITHIN, || {
        hosts.spans.read();
        let open = hosts.spans.open(&[lost]);
        let open: Vec<_> = open.into_iter().filter(|(_, runs)| !runs.is_empty()).collect();
        if open.is_empty() { Ok(()) } else { Err(format!("{open:?}")) }
    });
    let took = hosts.spans.last_change().saturating_sub(healed);
    record_latency("a replaced member stops its children", took, DETECTION + SETTLING);
    throughout("each child runs once", Duration::from_secs(3), || {
        hosts.spans.read();
        hosts.spans.one_of_each(&hosts.children, &[0, 1, 2, 3]).map(drop)
    });
    hosts.run_on(&others);
    assert_eq!(hosts.log(lost).matches(NAME_TAKEN).count(), 1, "{}", hosts.log(lost));
    let refused: io::Result<Value> =
        hosts.ask(lost, |agent| agent.ask("DELETE", "/v1/children/idle%2F000", &Value::Null));
    let refused = refused.expect_err("a non-member should reject the request").to_string();
    assert!(refused.contains("is already in use: set another `name`"), "{refused}");

    hosts.leave(3);
    hosts.sees(stayed[0], &names);
    hosts.run_on(&[0, 1, 2]);
}

#[test]
fn returning_host_whose_name_was_reused_runs_nothing_until_the_name_is_free() {
    come_back_to_a_taken_name(2, &[0, 1, 2]);
}

#[test]
fn replaced_seed_yields_its_name_after_the_partition_heals() {
    come_back_to_a_taken_name(0, &[0]);
}

#[test]
fn restarted_host_regains_its_name_and_children() {
    let mut hosts = Hosts::new(3);
    let names = ["m0", "m1", "m2"];
    for (at, name) in names.iter().enumerate() {
        hosts.start(at, name, &[0, 1, 2]);
    }
    hosts.sees(0, &names);
    hosts.start_children(0, 30, &[0, 1, 2]);
    let before = eventually("all members agree", WITHIN, || hosts.agreed_placements());
    // Dropping the agent kills it without a graceful leave.
    drop(hosts.agents.remove(&2));
    hosts.start(2, "m2", &[0, 1, 2]);
    eventually("placement is restored", WITHIN, || match hosts.agreed_placements() {
        Ok(placements) if placements == before => Ok(()),
        other => Err(format!("{other:?}")),
    });
    for at in 0..3 {
        assert!(!hosts.log(at).contains(NAME_TAKEN), "{}", hosts.log(at));
    }
}

#[test]
fn last_member_to_leave_logs_how_many_children_are_lost() {
    let mut hosts = Hosts::new(2);
    hosts.start(0, "m0", &[0]);
    hosts.start(1, "m1", &[0]);
    hosts.sees(0, &["m0", "m1"]);
    hosts.start_children(0, 7, &[0, 1]);
    hosts.leave(0);
    assert!(!hosts.log(0).contains("children will be lost"), "{}", hosts.log(0));
    hosts.leave(1);
    let log = hosts.log(1);
    let line = log
        .lines()
        .find(|line| line.contains("children will be lost"))
        .expect("the warning should be logged");
    assert!(line.contains("WARN") && line.contains("children=7"), "{line}");
}
