//! When the process aborts for a run that outlives its deadline (R16). The tests make each check themselves, and abort nothing.

use std::{
    future::pending,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use pogo_core::spec::Shutdown;
use pogo_test_support::wait::yield_until;
use tokio::task::spawn_blocking;

use super::{
    deadlines::fence,
    run_table::{Fixture, RUN, WITHIN, at},
    spawned_work::{Work, future_ends},
};
use crate::{
    child::{
        context::ChildContext,
        definition::Exit,
        fence::{Fence, ManualLease},
    },
    driver::process_abort::{
        AbortPolicy, BLOCKED_CHECKS, CHECK_INTERVAL, CHECKS_AFTER_PAUSE, Verdict, Watched,
    },
    primitives::manual_clock::ManualClock,
};

/// The deadline of every run, in milliseconds.
const DEADLINE: u64 = 9_000;
/// More checks than any abort needs.
const MANY_CHECKS: u32 = 2 * (BLOCKED_CHECKS + CHECKS_AFTER_PAUSE);

#[derive(Debug, Clone, Copy)]
enum Blocks {
    Function,
    Subtask,
    Closure,
    TokioTask,
    TokioClosure,
}

async fn block(how: Blocks, work: Work, cx: ChildContext<u32>) -> Exit {
    match how {
        Blocks::Function => work.block(),
        Blocks::Subtask => cx.spawn(async move { work.block() }),
        Blocks::Closure => drop(cx.spawn_blocking(move || work.block())),
        Blocks::TokioTask => drop(tokio::spawn(async move { work.block() })),
        Blocks::TokioClosure => drop(spawn_blocking(move || work.block())),
    }
    pending().await
}

fn quorum_fence() -> (Arc<ManualClock>, Fence) {
    let clock = Arc::<ManualClock>::default();
    let quorum = Arc::<ManualLease>::default();
    quorum.renew(at(DEADLINE - 5_000));
    (Arc::clone(&clock), Fence::of_quorum(quorum, clock, Duration::from_secs(5)))
}

struct Observer {
    clock: Arc<ManualClock>,
    watched: Watched,
}

impl Observer {
    fn start(
        fixture: &mut Fixture,
        (clock, fence): (Arc<ManualClock>, Fence),
        policy: AbortPolicy,
    ) -> Self {
        fixture.start_strict(fence);
        Self { clock, watched: Watched::new(fixture.runs.run(RUN).unwrap(), policy) }
    }

    /// Sets the clock, and returns the number of checks that pass before the first abort.
    fn checks_until_abort(&mut self, millis: u64) -> Option<u32> {
        self.clock.now.store(at(millis).as_nanos(), Ordering::SeqCst);
        (0..MANY_CHECKS).find(|_| self.watched.check() == Verdict::Abort)
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn blocking_code_aborts_at_the_deadline_of_a_lease_or_quorum() {
    for how in [Blocks::Function, Blocks::Subtask, Blocks::Closure, Blocks::TokioTask] {
        for (fence, is_isolated) in [(fence(), false), (quorum_fence(), false), (fence(), true)] {
            let (work, release) = Work::new();
            let childs = work.clone();
            let code = move |_, cx| block(how, childs.clone(), cx);
            let mut fixture =
                if is_isolated { Fixture::isolated(code) } else { Fixture::job(code) };
            let mut observer = Observer::start(&mut fixture, fence, AbortPolicy::BlockingCode);
            work.begins().await;

            assert_eq!(observer.checks_until_abort(DEADLINE - 1), None, "{how:?}");
            assert_eq!(observer.checks_until_abort(DEADLINE), Some(0), "{how:?}");

            drop(release);
            fixture.stop(Shutdown::Immediate);
            fixture.end().await;
        }
    }
}

/// Also shows that a poll that a pause has interrupted has time to return.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn poll_that_is_first_seen_past_the_deadline_gets_time_to_return() {
    for (late, checks) in [(0, BLOCKED_CHECKS), (60_000, CHECKS_AFTER_PAUSE)] {
        let (work, release) = Work::new();
        let childs = work.clone();
        let mut fixture = Fixture::new(move |_, cx| block(Blocks::Function, childs.clone(), cx));
        let mut observer = Observer::start(&mut fixture, fence(), AbortPolicy::BlockingCode);
        work.begins().await;
        assert_eq!(observer.checks_until_abort(DEADLINE + late), Some(checks));

        drop(release);
        fixture.stop(Shutdown::Immediate);
        fixture.end().await;
        assert_eq!(observer.watched.check(), Verdict::Exited);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn busy_run_that_is_in_another_poll_at_each_check_does_not_abort() {
    let (work, release) = Work::new();
    let childs = work.clone();
    let mut fixture = Fixture::new(move |_, _| {
        let work = childs.clone();
        async move {
            while work.step() {
                tokio::task::yield_now().await;
            }
            Ok(())
        }
    });
    let mut observer = Observer::start(&mut fixture, quorum_fence(), AbortPolicy::BlockingCode);

    for poll in 1..=MANY_CHECKS {
        yield_until("the next poll begins", WITHIN, || work.count() == poll).await;
        let now = if poll < MANY_CHECKS { DEADLINE - 1 } else { DEADLINE };
        observer.clock.now.store(at(now).as_nanos(), Ordering::SeqCst);

        assert_eq!(observer.watched.check(), Verdict::CheckIn(CHECK_INTERVAL));
        release.send(()).unwrap();
    }
    fixture.end().await;
}

/// The runtime has one thread, which the test occupies, so the run cannot exit.
#[tokio::test]
async fn waiting_run_does_not_abort_although_it_has_not_exited() {
    let mut fixture = Fixture::new(|_, _| pending());
    let mut observer = Observer::start(&mut fixture, fence(), AbortPolicy::BlockingCode);
    fixture.next_input().await;

    assert_eq!(observer.checks_until_abort(DEADLINE), None);
}

/// A DNS lookup is such work.
#[tokio::test]
async fn blocking_work_of_tokio_aborts_only_on_request() {
    for (policy, checks) in [(AbortPolicy::BlockingCode, None), (AbortPolicy::AnyWork, Some(0))] {
        let (work, release) = Work::new();
        let childs = work.clone();
        let mut fixture =
            Fixture::isolated(move |_, cx| block(Blocks::TokioClosure, childs.clone(), cx));
        let mut observer = Observer::start(&mut fixture, fence(), policy);
        work.begins().await;

        fixture.stop(Shutdown::Immediate);
        future_ends(&mut fixture).await;
        let run = Arc::clone(fixture.runs.run(RUN).unwrap());
        yield_until("the runtime shuts down", WITHIN, || run.probe_task_thread().is_none()).await;

        assert_eq!(observer.checks_until_abort(DEADLINE - 1), None);
        assert_eq!(observer.checks_until_abort(DEADLINE), checks);

        drop(release);
        fixture.end().await;
    }
}
