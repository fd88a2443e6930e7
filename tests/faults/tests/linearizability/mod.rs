//! Entities with default settings are linearizable under faults. Each cart yields one history.

mod clients;
mod history;
mod model;
#[path = "../../programs/cart_member/requests.rs"]
mod requests;

use std::{
    env, fs,
    ops::Range,
    panic::{AssertUnwindSafe, catch_unwind},
    time::Duration,
};

use pogo_core::random::Rng;
use pogo_test_support::by_tier;
use rustix::process::Signal;

use self::{clients::Clients, model::Verdict, requests::Action};
use crate::{
    cluster::{Backend, Cluster},
    fault::{Fault, Until, Workload},
};

const MEMBERS: usize = 3;
/// The results that a run must contain, because a history of failed calls is always linearizable.
const RESULTS: [&str; 7] =
    ["read", "missing", "created", "changed", "deleted", "rejected", "repeated"];

fn seeds() -> Range<u64> {
    let Ok(text) = env::var("POGO_FAULT_SEEDS") else { return 0..by_tier(1, 2) };
    let range =
        text.split_once("..").and_then(|(from, to)| Some(from.parse().ok()?..to.parse().ok()?));
    range.filter(|it| !it.is_empty()).expect("POGO_FAULT_SEEDS must be a range such as 0..10")
}

fn start(backend: Backend) -> Cluster {
    let parameters = if backend.is_store() { "" } else { "&quorum=2" };
    Cluster::start(backend, "cart_member", &[parameters; MEMBERS])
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
    if by_tier(false, true) {
        let to = rng.below(MEMBERS);
        let from = if backend.is_store() { cluster.server_machine() } else { (to + 1) % MEMBERS };
        faults.extend([
            Fault::CutLink { from, to, duration: Duration::from_secs(12) },
            Fault::Isolate(rng.below(MEMBERS), within(rng, 10_000)),
            Fault::Freeze(rng.below(MEMBERS), within(rng, 10_000)),
            Fault::Kill(rng.below(MEMBERS), within(rng, 1_000)),
            Fault::FullRestart(Signal::TERM),
        ]);
        if !backend.is_store() {
            faults.push(Fault::RestartIsolated(rng.below(MEMBERS)));
        }
    }
    faults.sort_by_cached_key(|_| rng.next_u64());
    faults
}

/// Saves and checks every history. Returns the number that fail, and prints an excerpt of the first three.
fn check_histories(cluster: &Cluster, clients: &Clients) -> usize {
    let mut failures = 0;
    for (cart, history) in clients.histories().iter().enumerate() {
        let verdict = model::check(history);
        let marked = if let Verdict::Violation(at) = verdict { Some(at) } else { None };
        let lines = history::describe(history, marked, cluster);
        let path = cluster.directory().join(format!("cart-{cart}.history"));
        fs::write(&path, lines.join("\n") + "\n").unwrap();
        let reason = match verdict {
            Verdict::Linearizable => continue,
            Verdict::Violation(_) => "no valid order explains the marked call",
            Verdict::TimedOut => "the checker timed out",
        };
        failures += 1;
        if failures <= 3 {
            let mark = lines.iter().position(|it| it.starts_with('>')).unwrap_or(0);
            let excerpt = &lines[mark.saturating_sub(25)..lines.len().min(mark + 5)];
            println!("{}: {reason}\n{}", path.display(), excerpt.join("\n"));
        }
    }
    failures
}

fn histories_are_linearizable(backend: Backend) {
    let carts = by_tier(36, 156);
    for seed in seeds() {
        let mut rng = Rng::new(seed);
        let mut clients = Clients::new(carts, rng.next_u64());
        let mut cluster = start(backend);
        // The histories are checked even if the cluster does not recover from a fault.
        let run = catch_unwind(AssertUnwindSafe(|| {
            clients.advance(&cluster, &cluster.all());
            for fault in plan(backend, &cluster, &mut rng) {
                clients.run_for(&cluster, Duration::from_secs(by_tier(1, 2)));
                fault.inject(&mut cluster, &mut clients);
            }
            clients.read_all(&cluster);
        }));

        let failed = check_histories(&cluster, &clients);
        let counts = history::count(&clients.calls);
        println!(
            "histories: {carts} checked, {failed} failed ({backend:?}, seed {seed}); calls: {counts:?}"
        );
        assert_eq!(failed, 0, "histories of seed {seed} are not linearizable");
        assert!(run.is_ok(), "the run of seed {seed} did not finish");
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
    histories_are_linearizable(Backend::Gossip);
}

#[test]
fn entities_are_linearizable_on_libp2p() {
    histories_are_linearizable(Backend::Libp2p);
}

#[test]
fn entities_are_linearizable_on_etcd() {
    histories_are_linearizable(Backend::Etcd);
}

#[test]
fn entities_are_linearizable_on_redis() {
    histories_are_linearizable(Backend::Redis);
}

/// Shows that the clients, the partition and the checker together expose an outdated instance.
#[test]
fn stale_reads_are_reported_as_violations() {
    let mut clients = Clients::new(36, 0);
    clients.read_action = Action::StaleRead;
    let mut cluster = start(Backend::Redis);
    clients.advance(&cluster, &cluster.all());
    let is_detected = (0..MEMBERS).any(|member| {
        Fault::Isolate(member, Until::Failover).inject(&mut cluster, &mut clients);
        clients.histories().iter().any(|history| {
            matches!(model::check(history), Verdict::Violation(at) if history[at].request.action == Action::StaleRead)
        })
    });
    assert!(is_detected, "no stale read was detected: {:?}", history::count(&clients.calls));
}
