//! A cluster with its backups, and the faults and commands of which the procedures consist.

use std::{future::poll_fn, num::NonZeroU32, pin::pin, task::Poll, time::Duration};

use futures_util::future::join_all;
use pogo_core::{id::MemberName, random::Rng};
use pogo_runtime::{ClusterSnapshot, RestoreOptions, RestoreReport, SnapshotError, Supervisor};
use pogo_sim::{
    kit::{Beside, SimCluster},
    plan::{BackendKind, Op, Options, Plan, StoreOp},
    store::Strength,
};
use tokio::sync::oneshot;

use super::{
    accounts::{self, ACCOUNTS, Name, OPENING, UNIT},
    case::{Case, Interruption, Procedure},
    verdict::Backups,
};
use crate::fixture::{MINUTE, SECOND};

pub(super) const MEMBERS: [&str; 3] = ["m0", "m1", "m2"];
/// The member that returns. It is never the only seed of the others.
pub(super) const OLD: &str = "m2";
/// After this time, the others have noticed the failure of a member.
pub(super) const DETECTION: Duration = Duration::from_secs(6);
/// This account takes part in no transfer.
pub(super) const DORMANT: usize = ACCOUNTS - 1;

pub(super) struct Site {
    pub(super) case: Case,
    pub(super) sim: SimCluster,
    pub(super) backups: Backups,
    pub(super) rng: Rng,
    /// The number of transfers so far.
    transfers: u32,
}

pub(super) fn name(member: &str) -> MemberName {
    member.parse().unwrap()
}

fn plan(case: Case) -> Plan {
    let mut options = Options::default();
    options.lease_ttl = SECOND * 4;
    options.detection = SECOND * 4;

    if case.procedure.has_voters() {
        options.backend = BackendKind::Gossip;
        options.quorum = NonZeroU32::new(2);
        options.disks = true;
    } else {
        options.backend = BackendKind::Store;
    }
    if case.procedure == Procedure::AcceptedFailover {
        options.strength = Strength::BestEffort;
    }

    let mut plan = Plan::new(case.seed, options);
    for member in MEMBERS {
        plan.at(0, Op::Boot(name(member)));
    }
    plan
}

impl Site {
    /// Opens the accounts, and saves two backups during transfers. The store's own backup and further transfers follow.
    pub(super) fn start(case: Case) -> Self {
        let sim = SimCluster::of_plan(&plan(case), move || accounts::kinds(case.homes)).unwrap();
        let rng = Rng::new(!case.seed);
        let mut site = Self { case, sim, backups: Backups::default(), rng, transfers: 0 };
        site.run_for(SECOND * 5);

        let openings = (0..ACCOUNTS).map(|at| site.account(at).book(site.member(), OPENING, None));
        for opened in site.finish(join_all(openings.collect::<Vec<_>>())) {
            opened.unwrap();
        }

        for _ in 0..2 {
            site.transfer();
            let snapshot = site.save().unwrap();
            assert_eq!(snapshot.why_inexact(), None);
            site.backups.add_generation(snapshot);
            site.run_for(SECOND);
        }

        site.transfer();
        site.store(StoreOp::BackUp);
        site.run_for(SECOND);
        site.transfer();
        site.run_for(SECOND);
        site
    }

    /// Begins five transfers, and returns while some may be under way. Their amounts differ, so that errors do not cancel out.
    pub(super) fn transfer(&mut self) {
        for _ in 0..5 {
            let from = self.rng.below(DORMANT);
            let to = (from + 1 + self.rng.below(DORMANT - 1)) % DORMANT;
            let cents = UNIT << self.transfers;
            self.transfers += 1;
            self.sim.spawn(self.account(from).book(self.member(), -cents, Some(self.account(to))));
        }

        let millis = self.rng.below(100);
        self.run_for(Duration::from_millis(millis as u64));
    }

    pub(super) fn account(&self, number: usize) -> Name {
        Name::of(self.case.homes, number)
    }

    /// Returns the member through which the operator and the clients work.
    pub(super) fn member(&self) -> Supervisor<()> {
        self.sim.supervisor("m0").unwrap()
    }

    pub(super) fn run_for(&mut self, time: Duration) {
        self.sim.run_for(time).unwrap();
    }

    pub(super) fn finish<T: Send + 'static>(
        &mut self,
        task: impl Future<Output = T> + Send + 'static,
    ) -> T {
        let (sender, mut result) = oneshot::channel();
        self.sim.spawn(async move { drop(sender.send(task.await)) });

        let deadline = self.sim.now() + MINUTE * 3;
        loop {
            if let Ok(result) = result.try_recv() {
                return result;
            }
            assert!(self.sim.now() < deadline, "a command does not end");
            self.run_for(SECOND / 20);
        }
    }

    pub(super) fn store(&mut self, op: StoreOp) {
        self.sim.happen(Op::Store(op)).unwrap();
    }

    pub(super) fn save(&mut self) -> Result<ClusterSnapshot, SnapshotError> {
        let member = self.member();
        self.finish(async move { member.save_snapshot().await })
    }

    pub(super) fn set_isolated(&mut self, member: &str, is_isolated: bool) {
        if !self.case.procedure.has_voters() {
            self.store(StoreOp::CutOff(name(member), is_isolated));
        } else if is_isolated {
            self.sim.cut(&[&[member]]).unwrap();
        } else {
            self.sim.heal();
        }
    }

    pub(super) fn lose_disk(&mut self, member: &str) {
        self.sim.crash(member).unwrap();
        self.sim.happen(Op::ReplaceDisk { member: name(member), is_empty: true }).unwrap();
    }

    /// Starts these members unless they run, and waits until they have joined.
    pub(super) fn boot(&mut self, members: &[&str]) {
        let running = self.sim.members();
        for member in members.iter().filter(|member| !running.contains(&name(member))) {
            self.sim.boot(member).unwrap();
        }
        self.run_for(DETECTION * 2);
    }

    /// Lets the early client deposit 1 into a random account. The task yields the balance, unless the call fails.
    pub(super) fn deposit(&mut self) -> Option<Beside<Option<i64>>> {
        let number = self.rng.below(ACCOUNTS);
        let deposit = self.account(number).book(self.member(), 1, None);
        self.case.has_early_client.then(|| self.sim.spawn(async move { deposit.await.ok() }))
    }

    /// Runs a restore through `m1`, beside the early client. Returns `None` if an `interruption` has ended it.
    pub(super) fn restore(
        &mut self,
        snapshot: ClusterSnapshot,
        options: RestoreOptions,
        interruption: Option<(Interruption, usize)>,
    ) -> Option<Result<RestoreReport, SnapshotError>> {
        let member = self.sim.supervisor("m1").unwrap();
        let restore = async move {
            let result = member.restore_snapshot(&snapshot, options, |_| ()).await;
            println!("{result:?}");
            result
        };
        let Some((fault, steps)) = interruption else { return Some(self.finish(restore)) };

        let (reached, mut has_reached) = oneshot::channel();
        let task = self.sim.spawn(notify_after(steps, reached, restore));
        while has_reached.try_recv() == Err(oneshot::error::TryRecvError::Empty) {
            self.run_for(SECOND / 1_000);
        }

        if fault == Interruption::Cancellation {
            return self.sim.finished(task);
        }
        self.interrupt(fault);
        self.sim.finished(task)
    }

    /// Injects a fault into `m1`, and ends it.
    pub(super) fn interrupt(&mut self, fault: Interruption) {
        let running = self.sim.members();
        let running: Vec<_> = running.iter().map(MemberName::as_str).collect();

        match fault {
            Interruption::Cancellation => {}
            Interruption::Crash => self.sim.crash("m1").unwrap(),
            Interruption::PowerFailure => {
                // The old member is at another site.
                let local =
                    running.iter().filter(|member| **member != OLD || !self.case.has_old_member);
                local.for_each(|member| self.sim.crash(member).unwrap());
            }
            Interruption::SecondLoss => self.store(StoreOp::WipeWithRows),
            Interruption::Isolation => {
                self.set_isolated("m1", true);
                self.run_for(DETECTION);
                self.set_isolated("m1", false);
            }
        }
        self.boot(&running);
    }
}

/// Runs `task`, and notifies `reached` once it has waited `steps` times. The last request is then still in flight.
async fn notify_after<T>(
    mut steps: usize,
    reached: oneshot::Sender<()>,
    task: impl Future<Output = T>,
) -> T {
    let mut task = pin!(task);
    let mut reached = Some(reached);

    poll_fn(|cx| -> Poll<T> {
        steps = steps.saturating_sub(1);
        drop(reached.take_if(|_| steps == 0));
        task.as_mut().poll(cx)
    })
    .await
}
