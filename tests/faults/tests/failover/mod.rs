//! With `failover=2s`, every job returns after a failure, none runs twice, and entities stay linearizable (R17, R50).

/// Defines one test for each backend.
macro_rules! on_backends {
    ($module:ident, $test:expr, [$($name:ident: $backend:ident),*]) => {
        mod $module {
            use super::*;
            $(
                #[test]
                fn $name() {
                    $test(Backend::$backend);
                }
            )*
        }
    };
}

mod jobs;
mod proofs;
mod transparent_proxy;

use std::time::Duration;

use pogo_test_support::{by_tier, first_seed, lan::Lan};
use rustix::process::Signal;

use self::jobs::Jobs;
use crate::{
    carts::{self, Clients, PROGRAM},
    cluster::{Backend, Cluster, Settings},
    control::now,
    fault::{self, Workload},
    linearizability::seeds,
};

/// Moves and crashes this soon after a start are attributed to that start (R11).
const SETTLING: Duration = Duration::from_secs(2);
/// Outlasts a takeover, so that a faulty member that is still alive must have stopped its jobs.
const CUT: Duration = Duration::from_secs(3);

/// What happens to the member that runs the singleton.
#[derive(Debug, Clone, Copy)]
enum Failure {
    Kill,
    Freeze,
    /// All its packets are dropped.
    Isolation,
    /// Its firewall rejects all packets, so that it looks dead.
    Rejection,
    /// It can send packets, but receives none from one peer.
    OneWayCut,
}

/// A cluster with jobs, and its clients.
struct Service<'a> {
    cluster: &'a mut Cluster,
    clients: &'a mut Clients,
}

impl Service<'_> {
    fn jobs(&self) -> Jobs {
        Jobs::read(self.cluster)
    }

    /// Returns the number of proofs of death that the members have logged.
    fn proofs(&self) -> usize {
        self.cluster.count_in_logs(&["kernel has proved"])
    }

    fn run_for(&mut self, duration: Duration) {
        self.clients.run_for(self.cluster, duration);
    }

    fn freeze(&mut self, member: usize, duration: Duration) {
        self.cluster.members[member].signal(Signal::STOP);
        self.run_for(duration);
        self.cluster.members[member].signal(Signal::CONT);
    }

    fn await_jobs_on(&mut self, members: &[usize]) {
        let mut next_check = now();
        self.clients.run_until(self.cluster, "all jobs work", |cluster| {
            if now() < next_check {
                return false;
            }
            next_check = now() + Duration::from_millis(200);
            Jobs::read(cluster).work_on(members)
        });
    }

    /// Waits until the jobs have stopped moving, and returns the member that runs the singleton.
    fn settle(&mut self) -> usize {
        let all = self.cluster.all();
        self.clients.run_until(self.cluster, "all members are ready", Cluster::is_ready);

        loop {
            self.await_jobs_on(&all);
            let since = now();
            self.run_for(SETTLING);

            let jobs = self.jobs();
            if jobs.started_since(since).is_empty() && jobs.work_on(&all) {
                return jobs.holder_of_singleton();
            }
        }
    }

    /// Injects a failure, and prints how long the last job and the last entity were down. Then restarts the member.
    fn fail(&mut self, failure: Failure) {
        let holder = self.settle();
        let others = self.cluster.all_except(holder);
        let proofs = self.proofs();
        self.cluster.record(format!("{failure:?} of m{holder}"));

        let machine = self.cluster.lan.machine(holder);
        let mut rules = Vec::new();
        match failure {
            Failure::Kill => self.cluster.members[holder].signal(Signal::KILL),
            Failure::Freeze => self.cluster.members[holder].signal(Signal::STOP),
            Failure::Isolation => self.cluster.isolate(holder),
            Failure::Rejection => {
                rules.push(
                    machine.firewall("INPUT -i eth0 -p tcp -j REJECT --reject-with tcp-reset"),
                );
                rules.push(machine.firewall("INPUT -i eth0 -j REJECT"));
            }
            Failure::OneWayCut => {
                rules.push(machine.drop_packets_from(Lan::address(others[0]), None));
            }
        }
        let failed_at = now();

        if matches!(failure, Failure::OneWayCut) {
            self.run_for(CUT);
        } else {
            self.await_return(failure, failed_at, &others);
        }

        if !matches!(failure, Failure::Kill) {
            assert_eq!(self.proofs(), proofs, "a live member has been proved dead");
        }

        drop(rules);
        self.cluster.lan.heal();
        self.recover(failure, holder);
    }

    fn await_return(&mut self, failure: Failure, failed_at: Duration, others: &[usize]) {
        self.clients.advance(self.cluster, others);
        let entities = now().saturating_sub(failed_at);
        self.await_jobs_on(others);

        let jobs = self.jobs();
        let last_start = jobs.started_since(failed_at).iter().map(|(_, run)| run.started).max();
        let jobs = last_start.unwrap_or(failed_at).saturating_sub(failed_at);
        let backend = self.cluster.backend;
        println!("downtime: {backend:?} {failure:?} jobs {jobs:.2?} entities {entities:.2?}");
    }

    /// Lets an outdated member serve requests. Then replaces it, because a member that has just failed is no guardian.
    fn recover(&mut self, failure: Failure, member: usize) {
        if matches!(failure, Failure::Kill) {
            let has_exited =
                |cluster: &mut Cluster| cluster.members[member].exit_status().is_some();
            self.clients.run_until(self.cluster, "the member exits", has_exited);
            return self.cluster.restart(member);
        }

        self.clients.burst(self.cluster, member);
        self.cluster.members[member].signal(Signal::CONT);
        self.run_for(SETTLING / 2);
        fault::restart(self.cluster, self.clients, &[member], Signal::TERM);
    }
}

/// Runs `scenario` on members with these URL parameters, and checks the jobs and the histories.
fn run(
    backend: Backend,
    parameters: [&'static str; 3],
    carts: usize,
    seed: u64,
    scenario: impl FnOnce(&mut Service<'_>),
) {
    let settings =
        parameters.map(|parameters| Settings { flags: &["--jobs"], parameters, ..Settings::VOTER });
    let mut cluster = Cluster::start(backend, PROGRAM, &settings);
    let mut clients = Clients::new(carts, seed);
    clients.interval = Duration::from_millis(50);

    carts::run(&mut cluster, &mut clients, |cluster, clients| {
        let mut service = Service { cluster, clients };
        scenario(&mut service);

        service.settle();
        service.jobs().assert_no_overlap();
    });
}

/// Returns the shortest `failover` that the backend allows.
const fn shortest(backend: Backend) -> &'static str {
    if matches!(backend, Backend::Libp2p) { "failover=4s" } else { "failover=2s" }
}

fn nothing_overlaps(backend: Backend, parameters: [&'static str; 3]) {
    let failures = [Failure::Rejection, Failure::Freeze, Failure::OneWayCut, Failure::Kill];

    for seed in seeds() {
        run(backend, parameters, by_tier(12, 150), seed, |service| {
            for failure in failures {
                service.fail(failure);
            }
        });
    }
}

#[test]
fn nothing_overlaps_on_gossip() {
    nothing_overlaps(Backend::Gossip, ["failover=2s"; 3]);
}

#[test]
fn nothing_overlaps_on_redis() {
    nothing_overlaps(Backend::Redis, ["failover=2s"; 3]);
}

/// `POGO_FAULT_SEEDS` sets the number of trials. The tests that measure or expect no restart need an idle machine.
mod soak {
    use super::*;

    on_backends!(
        nothing_overlaps_on,
        |backend| nothing_overlaps(backend, [shortest(backend); 3]),
        [etcd: Etcd, postgres: Postgres, libp2p: Libp2p]
    );
    on_backends!(
        mixed_settings_overlap_nothing_on,
        mixed_settings_overlap_nothing,
        [gossip: Gossip, redis: Redis]
    );
    on_backends!(
        every_child_returns_on,
        every_child_returns,
        [gossip: Gossip, libp2p: Libp2p, etcd: Etcd, redis: Redis, postgres: Postgres]
    );
    on_backends!(
        brief_faults_restart_nothing_on,
        brief_faults_restart_nothing,
        [gossip: Gossip, etcd: Etcd, redis: Redis, postgres: Postgres]
    );

    on_backends!(
        failing_guardian_restarts_nothing_on,
        failing_guardian_restarts_nothing,
        [etcd: Etcd, redis: Redis, postgres: Postgres]
    );

    /// Each member is the holder once, and each other setting is that of a possible successor.
    fn mixed_settings_overlap_nothing(backend: Backend) {
        let slow = if backend.is_store() { "ttl=8s" } else { "preset=wan" };
        let mut parameters = ["failover=2s", "failover=4s", slow];

        for seed in 0..3 {
            parameters.rotate_left(1);
            run(backend, parameters, 12, seed, |service| service.fail(Failure::Rejection));
        }
    }

    /// Prints the figures of docs/production/benchmarks.md.
    fn every_child_returns(backend: Backend) {
        for seed in seeds() {
            run(backend, [shortest(backend); 3], 12, seed, |service| {
                for failure in [Failure::Kill, Failure::Freeze, Failure::Isolation] {
                    service.fail(failure);
                }
            });
        }
    }

    /// One of the two other members is the holder's guardian.
    fn failing_guardian_restarts_nothing(backend: Backend) {
        for seed in seeds() {
            run(backend, [shortest(backend); 3], 12, seed, |service| {
                let holder = service.settle();
                let since = now();

                for other in service.cluster.all_except(holder) {
                    service.freeze(other, Duration::from_secs(4));
                    service.settle();
                    fault::restart(service.cluster, service.clients, &[other], Signal::KILL);
                    service.settle();
                }

                let jobs = service.jobs();
                assert!(jobs.started_since(since).iter().all(|(job, _)| *job != "relay"));
            });
        }
    }

    fn brief_faults_restart_nothing(backend: Backend) {
        let stall = Duration::from_millis(if backend.is_store() { 600 } else { 300 });
        let store_stall =
            Duration::from_millis(if backend == Backend::Postgres { 6_000 } else { 1_500 });

        run(backend, [shortest(backend); 3], 12, 0, |service| {
            let holder = service.settle();
            let since = now();

            for _ in seeds() {
                service.freeze(holder, stall);
                service.run_for(SETTLING);

                service.cluster.isolate(holder);
                service.run_for(stall);
                service.cluster.lan.heal();
                service.run_for(SETTLING);

                if backend.is_store() {
                    service.cluster.stall_store(store_stall);
                    service.run_for(SETTLING);
                }
            }

            let jobs = service.jobs();
            let restarts = jobs.started_since(since);
            assert!(restarts.is_empty(), "{restarts:?}");
        });
    }
}
