//! Entities with default settings are linearizable under faults.

use std::{env, ops::Range, time::Duration};

use pogo_core::random::Rng;
use pogo_test_support::{by_tier, first_seed};
use rustix::process::Signal;

use crate::{
    carts::{
        self, Clients, PROGRAM, history,
        model::{self, Verdict},
        requests::Action,
    },
    cluster::{Backend, Cluster, Settings},
    fault::{Fault, Until, Workload},
};

const MEMBERS: usize = 3;
/// The results that a run must contain, because a history of failed calls is always linearizable.
const RESULTS: [&str; 7] =
    ["read", "missing", "created", "changed", "deleted", "rejected", "repeated"];

pub(crate) fn seeds() -> Range<u64> {
    let Ok(text) = env::var("POGO_FAULT_SEEDS") else {
        return first_seed()..first_seed() + by_tier(1, 2);
    };
    let range =
        text.split_once("..").and_then(|(from, to)| Some(from.parse().ok()?..to.parse().ok()?));
    range.filter(|it| !it.is_empty()).expect("POGO_FAULT_SEEDS must be a range such as 0..10")
}

fn start(backend: Backend, flags: &'static [&'static str]) -> Cluster {
    Cluster::start(backend, PROGRAM, &[Settings { flags, ..Settings::VOTER }; MEMBERS])
}

/// Returns each kind of fault, with random members and in random order.
fn plan(backend: Backend, cluster: &Cluster, rng: &mut Rng) -> Vec<Fault> {
    let within =
        |rng: &mut Rng, millis| Until::Elapsed(Duration::from_millis(rng.next_u64() % millis));
    let mut faults = vec![
        Fault::Isolate(rng.below(MEMBERS), Until::Failover),
        Fault::Freeze(rng.below(MEMBERS), Until::Failover),
        Fault::Kill(rng.below(MEMBERS), Until::Failover),
        Fault::SlowLink(rng.below(MEMBERS), Duration::from_secs(by_tier(3, 8))),
        Fault::RollingRestart,
        Fault::FullRestart(Signal::KILL),
    ];
    if backend == Backend::Postgres {
        faults.extend([Fault::CrashStore, Fault::FailOverStore]);
    }
    if !backend.is_store() {
        faults.push(Fault::LoseDiskBesideOutdated(rng.below(MEMBERS)));
    }
    if by_tier(false, true) {
        let to = rng.below(MEMBERS);
        let from = if backend.is_store() { cluster.server_machine } else { (to + 1) % MEMBERS };
        faults.extend([
            Fault::CutLink { from, to, duration: Duration::from_secs(12) },
            Fault::Isolate(rng.below(MEMBERS), within(rng, 10_000)),
            Fault::Freeze(rng.below(MEMBERS), within(rng, 10_000)),
            Fault::Kill(rng.below(MEMBERS), within(rng, 1_000)),
            Fault::FullRestart(Signal::TERM),
        ]);
        if !backend.is_store() {
            faults.push(Fault::RestartIsolated(rng.below(MEMBERS)));
            faults.push(Fault::LoseDisk(rng.below(MEMBERS)));
        }
    }
    faults.sort_by_cached_key(|_| rng.next_u64());
    faults
}

fn histories_are_linearizable(backend: Backend, flags: &'static [&'static str]) {
    let carts = by_tier(36, 156);
    for seed in seeds() {
        let mut rng = Rng::new(seed);
        let mut clients = Clients::new(carts, rng.next_u64());
        let mut cluster = start(backend, flags);
        cluster.record(format!("seed {seed}"));
        carts::run(&mut cluster, &mut clients, |cluster, clients| {
            for fault in plan(backend, cluster, &mut rng) {
                clients.run_for(cluster, Duration::from_secs(by_tier(1, 2)));
                fault.inject(cluster, clients);
            }
        });
        let counts = history::count(&clients.calls);
        for result in RESULTS {
            assert!(
                counts.get(result) >= Some(&(carts / 3)),
                "too few calls had the result {result:?}"
            );
        }
    }
}

#[test]
fn entities_are_linearizable_on_gossip() {
    histories_are_linearizable(Backend::Gossip, &[]);
}

#[test]
fn entities_are_linearizable_on_libp2p() {
    histories_are_linearizable(Backend::Libp2p, &[]);
}

#[test]
fn entities_are_linearizable_on_etcd() {
    histories_are_linearizable(Backend::Etcd, &[]);
}

#[test]
fn entities_are_linearizable_on_redis() {
    histories_are_linearizable(Backend::Redis, &[]);
}

#[test]
fn entities_are_linearizable_on_postgres() {
    histories_are_linearizable(Backend::Postgres, &[]);
}

#[test]
fn sharded_entities_are_linearizable_on_postgres() {
    histories_are_linearizable(Backend::Postgres, &["--sharded"]);
}

/// Shows that the clients, the partition and the checker together expose an outdated instance.
#[test]
fn stale_reads_are_reported_as_violations() {
    let mut clients = Clients::new(36, 0);
    clients.read_action = Action::StaleRead;
    let mut cluster = start(Backend::Redis, &[]);
    clients.advance(&cluster, &cluster.all());
    let is_detected = (0..MEMBERS).any(|member| {
        Fault::Isolate(member, Until::Failover).inject(&mut cluster, &mut clients);
        clients.histories().iter().any(|history| {
            matches!(model::check(history), Verdict::Violation(at) if history[at].request.action == Action::StaleRead)
        })
    });
    assert!(is_detected, "no stale read was detected: {:?}", history::count(&clients.calls));
}
