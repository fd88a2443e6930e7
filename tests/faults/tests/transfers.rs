//! Ten accounts pay each other through their outboxes. No fault changes the total, and every result is true.

#[path = "../../../examples/tests/simulation/account.rs"]
mod account;
#[path = "../programs/bank_member/requests.rs"]
mod requests;

use std::time::Duration;

use pogo_core::random::Rng;
use pogo_test_support::{by_tier, wait::blocking::eventually};
use rustix::process::Signal;

use self::{
    account::{Account, NAMES, audit},
    requests::{Outcome, Request},
};
use crate::{
    cluster::{Backend, Cluster, Settings, WITHIN},
    control::now,
    fault::{Fault, Until, Workload},
};

const MEMBERS: usize = 3;
/// The time between two transfers, for 50 a second.
const INTERVAL: Duration = Duration::from_millis(20);
/// A member with this many open calls gets no more, so that a slow machine is not overloaded.
const MAX_PENDING: usize = 200;

struct Call {
    member: usize,
    /// The account that pays, or `None` for a read.
    payer: Option<&'static str>,
    /// `None` while the call is open, or if its member has exited.
    outcome: Option<Outcome>,
}

struct Customers {
    rng: Rng,
    calls: Vec<Call>,
    /// When the next transfer is due.
    due: Duration,
}

impl Customers {
    fn transfer(&mut self, cluster: &Cluster, member: usize, from: &'static str) {
        let process = &cluster.members[member];
        if process.is_serving() && process.pending() < MAX_PENDING {
            let cents = 1 + u32::try_from(self.rng.below(100)).unwrap();
            process.send(self.calls.len(), Request::Transfer { from: from.to_owned(), cents });
            self.calls.push(Call { member, payer: Some(from), outcome: None });
        }
    }

    fn collect(&mut self, cluster: &Cluster) {
        // The schedule makes up for a short delay of this thread, so that a busy machine keeps the rate.
        self.due = (self.due + INTERVAL).max(now().saturating_sub(INTERVAL * 25));
        while let Some(response) = cluster.receive(self.due) {
            self.calls[response.id].outcome = Some(response.outcome);
        }
    }

    fn finish_calls(&mut self, cluster: &Cluster) {
        eventually("all calls end", WITHIN, || {
            cluster.members.iter().all(|it| it.pending() == 0).then_some(()).ok_or(())
        });
        self.collect(cluster);
    }

    fn read_all(&mut self, cluster: &Cluster) -> Result<Vec<Account>, String> {
        let first = self.calls.len();
        for name in NAMES {
            cluster.members[0].send(self.calls.len(), Request::Read(name.to_owned()));
            self.calls.push(Call { member: 0, payer: None, outcome: None });
        }
        self.finish_calls(cluster);
        let state = |call: Call| match call.outcome {
            Some(Outcome::State(account)) => Ok(account),
            other => Err(format!("{other:?}")),
        };
        self.calls.drain(first..).map(state).collect()
    }

    /// Waits until every transfer has a result, and compares the accounts with each other and with the calls.
    fn check(&mut self, cluster: &Cluster) -> Vec<Account> {
        self.finish_calls(cluster);
        let accounts = eventually("the outboxes are empty", WITHIN, || {
            // The reads are not atomic, so the second round must show that nothing was in flight since the first.
            let before = self.read_all(cluster)?;
            let after = self.read_all(cluster)?;
            let is_quiet =
                before.iter().zip(&after).all(|(before, after)| before.results >= after.transfers);
            if is_quiet { Ok(after) } else { Err(format!("{after:?}")) }
        });
        audit(&accounts).unwrap();
        for (name, account) in NAMES.into_iter().zip(&accounts) {
            let outcomes =
                self.calls.iter().filter(|it| it.payer == Some(name)).map(|it| &it.outcome);
            let least = outcomes.clone().filter(|it| matches!(it, Some(Outcome::Applied))).count();
            let most = outcomes.filter(|it| !matches!(it, Some(Outcome::NotApplied(_)))).count();
            assert!(
                (least..=most).contains(&account.transfers),
                "{name} should have {least} to {most} transfers: {account:?}"
            );
        }
        accounts
    }

    fn failures(&self) -> Vec<&Outcome> {
        self.calls
            .iter()
            .filter_map(|it| it.outcome.as_ref())
            .filter(|it| !matches!(it, Outcome::Applied))
            .collect()
    }
}

impl Workload for Customers {
    fn step(&mut self, cluster: &Cluster) {
        let member = self.rng.below(MEMBERS);
        let from = NAMES[self.rng.below(NAMES.len())];
        self.transfer(cluster, member, from);
        self.collect(cluster);
    }

    fn burst(&mut self, cluster: &Cluster, member: usize) {
        for from in NAMES {
            self.transfer(cluster, member, from);
        }
    }

    fn advance(&mut self, cluster: &Cluster, members: &[usize]) {
        let first = self.calls.len();
        let deadline = now() + WITHIN;
        for name in NAMES {
            let is_proof = |it: &Call| {
                it.payer == Some(name)
                    && members.contains(&it.member)
                    && matches!(it.outcome, Some(Outcome::Applied))
            };
            while !self.calls[first..].iter().any(is_proof) {
                assert!(
                    now() < deadline,
                    "{name} accepts no transfer: {:?}",
                    self.failures().last()
                );
                self.step(cluster);
            }
        }
    }
}

fn total_is_constant(backend: Backend) {
    let mut cluster = Cluster::start(backend, "bank_member", &[Settings::VOTER; MEMBERS]);
    let mut customers = Customers { rng: Rng::new(0), calls: Vec::new(), due: now() };
    let healthy = Duration::from_secs(by_tier(1, 5));

    customers.advance(&cluster, &cluster.all());
    customers.run_for(&cluster, healthy);
    customers.check(&cluster);
    assert!(customers.failures().is_empty(), "without faults: {:?}", customers.failures());

    Fault::Kill(1, Until::Failover).inject(&mut cluster, &mut customers);
    customers.check(&cluster);
    assert!(customers.failures().is_empty(), "after a crash: {:?}", customers.failures());

    let mut faults = vec![Fault::Isolate(2, Until::Failover), Fault::FullRestart(Signal::KILL)];
    for member in 0..by_tier(0, MEMBERS) {
        faults.extend([
            Fault::Freeze(member, Until::Failover),
            Fault::Kill(member, Until::Elapsed(Duration::ZERO)),
            Fault::Isolate(member, Until::Elapsed(healthy)),
        ]);
    }
    if backend == Backend::Postgres {
        faults.extend([Fault::CrashStore, Fault::FailOverStore]);
    }
    for fault in faults {
        customers.run_for(&cluster, healthy);
        fault.inject(&mut cluster, &mut customers);
    }
    let refunds: usize = customers.check(&cluster).iter().map(|it| it.refunds).sum();
    println!(
        "transfers: {} calls, {} failed, {refunds} refunds ({backend:?})",
        customers.calls.len(),
        customers.failures().len()
    );
    assert!(refunds > 0);
}

#[test]
fn transfers_keep_the_total_on_gossip() {
    total_is_constant(Backend::Gossip);
}

#[test]
fn transfers_keep_the_total_on_libp2p() {
    total_is_constant(Backend::Libp2p);
}

#[test]
fn transfers_keep_the_total_on_etcd() {
    total_is_constant(Backend::Etcd);
}

#[test]
fn transfers_keep_the_total_on_redis() {
    total_is_constant(Backend::Redis);
}

/// The default tier runs the same faults of PostgreSQL with histories.
mod soak {
    #[test]
    fn transfers_keep_the_total_on_postgres() {
        super::total_is_constant(super::Backend::Postgres);
    }
}
