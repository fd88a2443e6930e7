//! With `failover=2s` on a store, a singleton returns long before its lease ends, and survives the faults of others (R50).

use std::{fs, time::Duration};

use pogo_test_support::{by_tier, first_seed};
use rustix::process::Signal;
use serde_json::Value;

use crate::{
    carts::{self, Clients, PROGRAM},
    cluster::{Backend, Cluster, Settings},
    control::now,
    fault::{self, Workload},
};

const SETTINGS: Settings = Settings {
    calls: "calls=auto&failover=2s&ttl=20s",
    flags: &["--offer-singleton"],
    ..Settings::VOTER
};
/// A lease has at least 15 s left when its member fails.
const BEFORE_THE_LEASE: Duration = Duration::from_secs(10);
/// A member reports the lack of a guardian within this time.
const REPORT_TIME: Duration = Duration::from_millis(2_500);
const EXPELLED: &str = "expelled a member";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Failure {
    Kill,
    Freeze,
    Isolate,
}

/// Three members that run a singleton, and entities under load.
struct Service<'a> {
    cluster: &'a mut Cluster,
    clients: &'a mut Clients,
}

fn read(cluster: &Cluster, file: &str) -> String {
    fs::read_to_string(cluster.directory().join(file)).unwrap_or_default()
}

/// Returns one line for each start of the singleton.
fn runs(cluster: &Cluster) -> Vec<String> {
    read(cluster, "singleton.runs").lines().map(str::to_owned).collect()
}

fn with_service(backend: Backend, scenario: impl FnOnce(&mut Service<'_>)) {
    let mut cluster = Cluster::start(backend, PROGRAM, &[SETTINGS; 3]);
    let mut clients = Clients::new(by_tier(12, 60), first_seed());
    clients.interval = Duration::from_millis(50);

    carts::run(&mut cluster, &mut clients, |cluster, clients| {
        let start = cluster.pogo(0, "start one --kind singleton --singleton");
        let output = start.wait_with_output().unwrap();
        assert!(output.status.success(), "{output:?}");

        clients.run_until(cluster, "the singleton runs", |cluster| !runs(cluster).is_empty());
        scenario(&mut Service { cluster, clients });
    });
}

impl Service<'_> {
    /// Waits until every member has a guardian. Returns the singleton's member.
    fn settle(&mut self) -> usize {
        self.clients.run_until(self.cluster, "all members are ready", Cluster::is_ready);
        self.clients.advance(self.cluster, &self.cluster.all());

        loop {
            let before = runs(self.cluster);
            self.clients.run_for(self.cluster, REPORT_TIME);
            self.clients.run_until(self.cluster, "every member has a guardian", |cluster| {
                let status: Value = cluster.query(0, "status");
                !status.to_string().contains("would wait for its lease")
            });

            // The singleton may still have moved to a member that has returned.
            if runs(self.cluster) == before {
                let latest = before.last().unwrap();
                return latest[1..2].parse().unwrap();
            }
        }
    }

    /// Fails the singleton's member until a successor has started. Returns how long that took.
    fn fail_over(&mut self, failure: Failure) -> Duration {
        let holder = self.settle();
        let before = runs(self.cluster).len();

        self.cluster.record(format!("{failure:?} of m{holder}"));
        let began = now();
        match failure {
            Failure::Kill => fault::stop(self.cluster, self.clients, &[holder], Signal::KILL),
            Failure::Freeze => self.cluster.members[holder].signal(Signal::STOP),
            Failure::Isolate => self.cluster.isolate(holder),
        }
        self.clients.run_until(self.cluster, "a successor starts", |it| runs(it).len() > before);
        let elapsed = now().saturating_sub(began);

        // A frozen process cannot release the lock with which the singleton detects an overlap.
        let successor = &runs(self.cluster)[before];
        assert!(failure == Failure::Freeze || !successor.contains("overlaps"), "{successor}");

        // The former holder does not know of its expulsion, and all its entities become outdated.
        self.clients.advance(self.cluster, &self.cluster.all_except(holder));
        self.clients.burst(self.cluster, holder);
        match failure {
            Failure::Kill => self.cluster.restart(holder),
            Failure::Freeze => self.cluster.members[holder].signal(Signal::CONT),
            Failure::Isolate => self.cluster.lan.heal(),
        }
        elapsed
    }

    /// Asserts that `fault` does not restart the singleton. Its argument is the singleton's member.
    fn assert_undisturbed(&mut self, fault: impl FnOnce(&mut Self, usize)) {
        let holder = self.settle();
        let before = runs(self.cluster);

        fault(self, holder);
        self.settle();
        assert_eq!(runs(self.cluster), before);
    }

    fn freeze(&mut self, at: usize, duration: Duration) {
        self.cluster.record(format!("m{at} is frozen for {duration:?}"));
        self.cluster.members[at].signal(Signal::STOP);
        self.clients.run_for(self.cluster, duration);
        self.cluster.members[at].signal(Signal::CONT);
    }

    fn expulsions(&self) -> usize {
        let logs =
            self.cluster.all().into_iter().map(|at| read(self.cluster, &format!("m{at}.log")));
        logs.map(|log| log.matches(EXPELLED).count()).sum()
    }
}

/// The machine may be overloaded, so this shows only that the lease has not decided.
#[test]
fn singleton_returns_before_its_lease_ends_on_redis() {
    with_service(Backend::Redis, |service| {
        for failure in [Failure::Kill, Failure::Freeze] {
            let elapsed = service.fail_over(failure);
            assert!(elapsed < BEFORE_THE_LEASE, "{failure:?}: {elapsed:?}");
        }
    });
}

/// These tests depend on timing, so they run alone.
mod soak {
    use super::*;

    const TRIALS: usize = 5;

    fn singleton_returns_in_two_seconds(backend: Backend) {
        with_service(backend, |service| {
            for failure in [Failure::Kill, Failure::Freeze, Failure::Isolate] {
                let mut times: Vec<_> = (0..TRIALS).map(|_| service.fail_over(failure)).collect();
                times.sort();

                println!("failovers after {failure:?} on {backend:?}: {times:.2?}");
                assert!(
                    times[TRIALS / 2] <= Duration::from_millis(2_300),
                    "the median is too long"
                );
                assert!(times[TRIALS - 1] <= Duration::from_secs(3), "the maximum is too long");
            }
        });
    }

    fn false_alarms_restart_no_singleton(backend: Backend) {
        with_service(backend, |service| {
            service.assert_undisturbed(|service, holder| {
                service.freeze(holder, Duration::from_millis(600));
            });
            service.assert_undisturbed(|service, holder| {
                service.clients.burst(service.cluster, holder);
                service.cluster.stall_store(Duration::from_secs(6));
            });
            assert_eq!(service.expulsions(), 0);

            // One of the two other members is the guardian.
            for offset in [1, 2] {
                service.assert_undisturbed(|service, holder| {
                    service.freeze((holder + offset) % 3, Duration::from_secs(4));
                });
            }
            for offset in [1, 2] {
                service.assert_undisturbed(|service, holder| {
                    let other = (holder + offset) % 3;
                    fault::restart(service.cluster, service.clients, &[other], Signal::KILL);
                });
            }
        });
    }

    #[test]
    fn singleton_returns_in_two_seconds_on_etcd() {
        singleton_returns_in_two_seconds(Backend::Etcd);
    }

    #[test]
    fn singleton_returns_in_two_seconds_on_redis() {
        singleton_returns_in_two_seconds(Backend::Redis);
    }

    #[test]
    fn singleton_returns_in_two_seconds_on_postgres() {
        singleton_returns_in_two_seconds(Backend::Postgres);
    }

    #[test]
    fn false_alarms_restart_no_singleton_on_etcd() {
        false_alarms_restart_no_singleton(Backend::Etcd);
    }

    #[test]
    fn false_alarms_restart_no_singleton_on_redis() {
        false_alarms_restart_no_singleton(Backend::Redis);
    }

    #[test]
    fn false_alarms_restart_no_singleton_on_postgres() {
        false_alarms_restart_no_singleton(Backend::Postgres);
    }
}
