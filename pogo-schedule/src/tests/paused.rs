//! Schedules in a simulated cluster, with virtual time.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Mutex, OnceLock},
    time::Duration,
};

use pogo_core::spec::{ChildSpec, Exclusivity, Shutdown};
use pogo_runtime::{Child, ChildContext, ChildKinds, Exit};
use pogo_sim::{
    kit::SimCluster,
    plan::{BackendKind, Op, StoreOp},
};
use pogo_test_support::by_tier;
use tokio::time::{Instant, sleep};

use crate::{
    Missed, Outcome, Overlap, Run, Schedule, ScheduleState,
    record::{from_millis, to_millis},
};

const JOBS: u64 = 100;
const PERIOD_MS: u64 = 10_000;
const START_MS: u64 = 1_800_000_000_000;
const SECOND: Duration = Duration::from_secs(1);

/// What happened to one due time of one job.
#[derive(Debug, Default)]
struct Entry {
    starts: u32,
    outcomes: Vec<Outcome>,
}

#[derive(Clone, Default)]
struct Job {
    ledger: Arc<Mutex<BTreeMap<(u64, u64), Entry>>>,
    start: Arc<OnceLock<Instant>>,
}

impl Child for Job {
    const KIND: &'static str = "job";
    type Args = u64;
    type State = ScheduleState;

    async fn run(&self, args: u64, cx: ChildContext<ScheduleState>) -> Exit {
        let start = *self.start.get_or_init(Instant::now);
        let ledger = Arc::clone(&self.ledger);
        let index = usize::try_from(args)?;
        let schedule = Schedule::new("@every 10s")?
            .missed([Missed::RunOnce, Missed::Skip][index % 2])
            .overlap([Overlap::Skip, Overlap::Wait, Overlap::Kill][index % 3])
            .retry(false)
            .time_limit(13 * SECOND)
            .clock(move || from_millis(START_MS) + start.elapsed())
            .observe(move |run| {
                assert_eq!(
                    run.reason.is_none(),
                    matches!(run.outcome, Outcome::Running | Outcome::Succeeded)
                );
                for due in (0..run.count).map(|it| to_millis(run.due) + it * PERIOD_MS) {
                    ledger
                        .lock()
                        .unwrap()
                        .entry((args, due))
                        .or_default()
                        .outcomes
                        .push(run.outcome);
                }
            });
        let job = |run: Run| async move {
            self.ledger.lock().unwrap().entry((args, to_millis(run.due()))).or_default().starts +=
                1;
            sleep([0, 1, 4, 12, 999][index % 5] * SECOND).await;
            if index % 7 == 0 { Err("no luck".into()) } else { Ok(()) }
        };
        schedule.run(&cx, job).await
    }
}

/// Runs the jobs through all faults, and returns the range of periods that must be accounted for.
fn simulate(job: Job, seed: u64) -> std::ops::Range<u64> {
    let kinds = move || ChildKinds::default().kind(job.clone());
    let mut cluster = SimCluster::over(BackendKind::Store, 3, seed, kinds).unwrap();
    for number in 0..JOBS {
        let mut spec = ChildSpec::new::<Job>(number, &number).unwrap();
        spec.shutdown = Shutdown::Grace(SECOND);
        cluster.start_child(spec.exclusivity(Exclusivity::Strict)).unwrap();
    }
    let first = cluster.now().as_secs() / 10 + 1;
    let name = |name: &str| name.parse().unwrap();
    for fault in [
        Op::Boot(name("m3")),
        Op::Drain { member: name("m1"), deadline: 20 * SECOND },
        Op::Boot(name("m4")),
        Op::Crash { member: name("m2"), silent: true },
        Op::Store(StoreOp::Outage(true)),
        Op::Store(StoreOp::Outage(false)),
        Op::Drain { member: name("m3"), deadline: 2 * SECOND },
    ] {
        cluster.run_for(Duration::from_millis(27_000 + seed * 130)).unwrap();
        cluster.happen(fault).unwrap();
    }
    let end = cluster.now().as_secs() / 10 + 2;
    cluster.run_for(60 * SECOND).unwrap();
    first..end
}

#[test]
fn hundred_strict_schedules_account_for_every_due_time_and_run_none_twice() {
    for seed in 0..by_tier(1, 30) {
        let job = Job::default();
        let periods = simulate(job.clone(), seed);
        let ledger = job.ledger.lock().unwrap();
        for (number, period) in (0..JOBS).flat_map(|job| periods.clone().map(move |it| (job, it))) {
            let entry = ledger.get(&(number, START_MS + period * PERIOD_MS));
            let context = format!("seed {seed}, job {number}, period {period}: {entry:?}");
            let entry = entry.expect(&context);
            // A successor reports a due time again if the first outcome could not be stored.
            let starts = match entry.outcomes.last().expect(&context) {
                Outcome::Succeeded | Outcome::Failed | Outcome::TimedOut => 1..=1,
                Outcome::Interrupted => 0..=1,
                Outcome::Skipped => 0..=0,
                Outcome::Delayed | Outcome::Running => panic!("{context}"),
            };
            assert!(starts.contains(&entry.starts), "{context}");
        }
        let seen: BTreeSet<_> = ledger.values().flat_map(|it| &it.outcomes).collect();
        assert_eq!(seen.len(), 7, "seed {seed}: {seen:?}");
    }
}
