//! One entity that kills its process harms no other (R47).

use std::{
    future::pending,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::Duration,
};

use futures_util::future::join_all;
use pogo_core::{id::ChildId, node::Status, spec::limits::CALLS_WAITING};
use pogo_entity::{Context, EffectId};
use pogo_runtime::{ChildKinds, internal::sharding};
use pogo_sim::{
    kit::{SimCluster, crash_member},
    plan::{BackendKind, Op, StoreOp},
    trace_event::Fact,
};
use pogo_test_support::by_tier;
use serde::{Deserialize, Serialize};

use super::operations::counts;
use crate::{
    bank::work,
    fixture::{MINUTE, SECOND},
    homes, pogo,
};

const FATAL: &str = "fatal";
/// The members that the fatal entity may crash in its first ten minutes.
const MAX_CRASHES: usize = 8;
/// The entities that are busy beside the fatal one.
const BYSTANDERS: usize = 100;
const PERIOD: Duration = Duration::from_secs(5);

#[derive(Default)]
struct Bug {
    is_fixed: AtomicBool,
    /// An effect has no supervisor, so it asks the test to crash its member.
    wants_crash: AtomicBool,
}

#[derive(Default, Serialize, Deserialize)]
struct Job {
    count: u32,
    is_fatal: bool,
}

#[pogo::entity(kind = "job", sharded, shared = Arc<Bug>)]
impl Job {
    fn add(&mut self) -> u32 {
        self.count += 1;
        self.count
    }

    fn count(&self) -> u32 {
        self.count
    }

    fn repeat(&mut self, is_fatal: bool, cx: &mut Context<Self>) {
        self.is_fatal = is_fatal;
        cx.set_alarm(PERIOD);
    }

    async fn alarm(&mut self, cx: &mut Context<Self>) {
        if self.is_fatal {
            self.overflow(cx).await;
        }
        work(SECOND / 2).await;
        self.add();
        cx.set_alarm(PERIOD);
    }

    async fn overflow(&mut self, cx: &mut Context<Self>) {
        if !cx.shared().is_fixed.load(Relaxed) {
            crash_member(cx.supervisor()).await;
        }
        self.add();
    }

    fn forward(&mut self, cx: &mut Context<Self>) {
        self.add();
        let receiver = Self::named(cx.supervisor(), FATAL).unwrap();
        cx.send(receiver.overflow());
    }

    fn pay(&mut self, cx: &mut Context<Self>) {
        self.add();
        cx.effect(Self::charge, ());
    }

    async fn charge(_: &Arc<Bug>, (): (), _: EffectId) -> std::io::Result<()> {
        work(SECOND * 20).await;
        Ok(())
    }

    fn export(&mut self, cx: &mut Context<Self>) {
        self.add();
        cx.effect(Self::convert, ());
    }

    async fn convert(bug: &Arc<Bug>, (): (), _: EffectId) -> std::io::Result<()> {
        if !bug.is_fixed.load(Relaxed) {
            bug.wants_crash.store(true, Relaxed);
            pending::<()>().await;
        }
        Ok(())
    }
}

struct Cluster {
    sim: SimCluster,
    bug: Arc<Bug>,
}

impl Cluster {
    fn empty() -> Self {
        let bug = Arc::<Bug>::default();
        let shared = Arc::clone(&bug);
        let kinds = move || ChildKinds::default().kind(Job::kind(Arc::clone(&shared)));
        let sim = homes::with_rows(|| homes::cluster(BackendKind::Store, 4, kinds));
        Self { sim, bug }
    }

    /// Creates idle entities, and starts the alarms of the bystanders.
    fn with(idle: usize) -> Self {
        let mut cluster = Self::empty();
        for first in (0..idle).step_by(500) {
            let writes = (first..first + 500).map(|it| cluster.job(it).add().into_future());
            let results = cluster.sim.block_on(join_all(writes)).unwrap();
            assert!(results.iter().all(Result::is_ok));
        }
        for name in 0..BYSTANDERS {
            cluster.sim.block_on(cluster.job(name).repeat(false)).unwrap().unwrap();
        }
        cluster
    }

    fn job(&self, name: impl std::fmt::Display) -> JobRef {
        let members = self.sim.members();
        Job::named(&self.sim.supervisor(members[0].as_str()).unwrap(), name).unwrap()
    }

    /// Starts slow effects in more entities than can stand trial at once, all in the shard of the fatal one. Returns their names.
    fn start_payers(&mut self) -> Vec<String> {
        let member = self.sim.supervisor("m0").unwrap();
        let shard_of = |name: &str| sharding::placed_child(&member, self.job(name).id());
        let names = (0..).map(|number| format!("payer-{number}"));
        let payers: Vec<_> =
            names.filter(|name| shard_of(name) == shard_of(FATAL)).take(80).collect();

        let writes = payers.iter().map(|name| self.job(name).pay().into_future());
        assert!(self.sim.block_on(join_all(writes)).unwrap().iter().all(Result::is_ok));
        payers
    }

    fn fatal_id(&self) -> ChildId {
        self.job(FATAL).id().clone()
    }

    fn run_for(&mut self, time: Duration) {
        let end = self.sim.now() + time;
        while self.sim.now() < end {
            self.sim.run_for(SECOND / 10).unwrap();

            if self.bug.wants_crash.swap(false, Relaxed) {
                let member = homes::runners(&self.sim, &self.fatal_id()).remove(0);
                self.sim.crash(&member).unwrap();
                self.sim.run_for(SECOND).unwrap();
                self.sim.boot(&member).unwrap();
            }
        }
    }

    fn crashes(&self) -> usize {
        self.sim.trace().iter().filter(|(_, it)| matches!(it, Fact::Crashed { .. })).count()
    }

    fn bystander_counts(&mut self) -> Vec<u32> {
        let reads = (0..BYSTANDERS).map(|it| self.job(it).count().into_future());
        self.sim.block_on(join_all(reads)).unwrap().into_iter().map(Result::unwrap).collect()
    }

    fn status(&mut self) -> Status {
        let (member, id) = (self.sim.supervisor("m0").unwrap(), self.fatal_id());
        homes::lookup(&mut self.sim, member, &id).unwrap().status
    }

    /// Asserts that only the fatal entity is quarantined, and that the alarms of all bystanders repeat.
    #[track_caller]
    fn assert_contained(&mut self) {
        println!("{} crashes", self.crashes());
        assert!(self.crashes() <= MAX_CRASHES, "{} crashes", self.crashes());
        assert!(matches!(self.status(), Status::Quarantined { .. }), "{:?}", self.status());

        let counts = counts(&mut self.sim);
        assert_eq!((counts.quarantined, counts.failing, counts.running_shards), (1, 0, 8));

        let before = self.bystander_counts();
        self.run_for(PERIOD * 2);
        assert!(before.iter().zip(self.bystander_counts()).all(|(old, new)| new > *old));
    }

    fn restart(&mut self, id: ChildId) {
        let member = self.sim.supervisor("m0").unwrap();
        self.sim.block_on(async move { member.restart_child(&id).await }).unwrap().unwrap();
    }

    fn restart_fatal(&mut self) {
        self.restart(self.fatal_id());
        self.run_for(MINUTE);
    }
}

#[test]
fn fatal_alarm_is_quarantined_until_an_operator_lifts_that() {
    let mut cluster = Cluster::with(by_tier(1_000, 100_000));
    cluster.sim.block_on(cluster.job(FATAL).repeat(true)).unwrap().unwrap();
    cluster.run_for(MINUTE * 10);
    cluster.assert_contained();

    let crashes = cluster.crashes();
    cluster.restart_fatal();
    assert_eq!(cluster.crashes(), crashes + 1);
    assert!(matches!(cluster.status(), Status::Quarantined { .. }));

    cluster.bug.is_fixed.store(true, Relaxed);
    cluster.restart_fatal();
    assert!(cluster.sim.block_on(cluster.job(FATAL).count()).unwrap().unwrap() > 0);
    assert_eq!(counts(&mut cluster.sim).quarantined, 0);
}

#[test]
fn fatal_effect_is_quarantined() {
    let mut cluster = Cluster::with(0);
    cluster.sim.spawn(cluster.job(FATAL).export().into_future());
    cluster.run_for(MINUTE * 5);
    cluster.assert_contained();
}

#[test]
fn one_fatal_call_crashes_at_most_two_members() {
    let mut cluster = Cluster::with(0);
    cluster.sim.spawn(cluster.job(FATAL).overflow().into_future());
    cluster.run_for(MINUTE * 3);

    assert!((1..=2).contains(&cluster.crashes()), "{} crashes", cluster.crashes());
    assert_eq!(cluster.sim.block_on(cluster.job(FATAL).add()).unwrap(), Ok(1));
}

#[test]
fn one_fatal_message_fails_and_quarantines_no_entity() {
    let mut cluster = Cluster::with(0);
    cluster.sim.spawn(cluster.job("sender").forward().into_future());
    cluster.run_for(MINUTE * 3);

    assert!((1..=3).contains(&cluster.crashes()), "{} crashes", cluster.crashes());
    assert_eq!(counts(&mut cluster.sim).quarantined, 0);
    assert_eq!(cluster.sim.block_on(cluster.job(FATAL).add()).unwrap(), Ok(1));
}

#[test]
fn entity_is_quarantined_if_clients_repeat_a_fatal_call() {
    let mut cluster = Cluster::with(0);
    for _ in 0..30 {
        cluster.sim.spawn(cluster.job(FATAL).overflow().into_future());
        cluster.run_for(SECOND * 10);
    }
    cluster.assert_contained();
}

#[test]
fn entity_is_quarantined_if_senders_repeat_a_fatal_message() {
    let mut cluster = Cluster::with(0);
    for sender in 0..30 {
        cluster.sim.spawn(cluster.job(format!("sender-{sender}")).forward().into_future());
        cluster.run_for(SECOND * 10);
    }
    cluster.assert_contained();
}

#[test]
fn quarantine_ends_by_itself_after_a_fix() {
    let mut cluster = Cluster::with(0);
    cluster.sim.block_on(cluster.job(FATAL).repeat(true)).unwrap().unwrap();
    cluster.run_for(MINUTE * 3);
    assert!(matches!(cluster.status(), Status::Quarantined { .. }));

    cluster.bug.is_fixed.store(true, Relaxed);
    cluster.run_for(MINUTE * 11);
    assert_eq!(counts(&mut cluster.sim).quarantined, 0);
    assert!(cluster.sim.block_on(cluster.job(FATAL).count()).unwrap().unwrap() > 0);
}

#[test]
fn unrelated_crashes_quarantine_and_delay_no_entity() {
    let mut cluster = Cluster::with(0);
    for _ in 0..6 {
        let holder = cluster.sim.holders("job/0").unwrap().remove(0).to_string();
        cluster.sim.crash(&holder).unwrap();
        cluster.run_for(SECOND);
        cluster.sim.boot(&holder).unwrap();
        cluster.run_for(cluster.sim.detection() + SECOND * 5);
    }

    let deadline = cluster.sim.now() + SECOND * 3;
    cluster.bystander_counts();
    assert!(cluster.sim.now() < deadline);
    assert_eq!(counts(&mut cluster.sim).quarantined, 0);
}

#[test]
fn suspects_with_slow_effects_delay_no_read() {
    let mut cluster = Cluster::empty();
    let payers = cluster.start_payers();

    for _ in 0..3 {
        let holder = cluster.sim.holders("job/fatal").unwrap().remove(0).to_string();
        cluster.sim.crash(&holder).unwrap();
        cluster.run_for(cluster.sim.detection() + SECOND * 3);

        // These reads must not count against the suspects in the next round.
        let deadline = cluster.sim.now() + SECOND * 3;
        let reads = payers.iter().map(|name| cluster.job(name).count().into_future());
        assert!(cluster.sim.block_on(join_all(reads)).unwrap().iter().all(|it| *it == Ok(1)));
        assert!(cluster.sim.now() < deadline);
        cluster.run_for(SECOND * 3);
    }
    assert!(counts(&mut cluster.sim).overdue > 0);

    cluster.run_for(MINUTE * 6);
    let counts = counts(&mut cluster.sim);
    assert_eq!((counts.overdue, counts.quarantined), (0, 0));
}

#[test]
fn partial_trials_of_a_fatal_entity_stay_within_the_limit_of_crashes() {
    let mut cluster = Cluster::empty();
    cluster.start_payers();

    for _ in 0..200 {
        cluster.sim.spawn(cluster.job(FATAL).overflow().into_future());
        cluster.run_for(SECOND * 3);
    }

    assert!(cluster.crashes() <= MAX_CRASHES, "{} crashes", cluster.crashes());
    assert!(matches!(cluster.status(), Status::Quarantined { .. }), "{:?}", cluster.status());
    assert_eq!(counts(&mut cluster.sim).quarantined, 1);
}

#[test]
fn failover_of_a_busy_entity_fails_no_call() {
    const WRITES: usize = CALLS_WAITING + 50;
    let mut cluster = Cluster::with(0);
    let holder = cluster.sim.holders("job/busy").unwrap().remove(0);
    cluster.sim.crash(holder.as_str()).unwrap();

    let writes = (0..WRITES).map(|_| cluster.job("busy").add().into_future());
    let results = cluster.sim.block_on(join_all(writes)).unwrap();
    let highest = results.into_iter().map(Result::unwrap).max();
    assert_eq!(highest, WRITES.try_into().ok());
}

#[test]
fn trials_that_a_store_fault_interrupts_quarantine_no_entity() {
    let mut cluster = Cluster::with(0);
    cluster.sim.block_on(cluster.job(FATAL).repeat(true)).unwrap().unwrap();
    cluster.run_for(MINUTE * 3);
    assert!(matches!(cluster.status(), Status::Quarantined { .. }));

    // After this restart, one more crash would quarantine the entity again.
    cluster.bug.is_fixed.store(true, Relaxed);
    cluster.restart(cluster.fatal_id());
    let deadline = cluster.sim.now() + MINUTE;
    while homes::runners(&cluster.sim, &cluster.fatal_id()).is_empty() {
        assert!(cluster.sim.now() < deadline, "the trial does not begin");
        cluster.run_for(SECOND / 10);
    }

    // The store refuses the removal of the strike.
    cluster.sim.happen(Op::Store(StoreOp::Full(true))).unwrap();
    cluster.run_for(MINUTE * 2);
    cluster.sim.happen(Op::Store(StoreOp::Full(false))).unwrap();
    cluster.run_for(SECOND * 5);

    let member = cluster.sim.supervisor("m0").unwrap();
    cluster.restart(sharding::placed_child(&member, &cluster.fatal_id()));
    cluster.run_for(MINUTE);
    assert_eq!(counts(&mut cluster.sim).quarantined, 0);
    assert!(cluster.sim.block_on(cluster.job(FATAL).add()).unwrap().is_ok());
}
