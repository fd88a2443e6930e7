//! Blocking closures and isolated runs: a run exits only after the work that it has spawned (R24).

use std::{
    future::pending,
    sync::{
        Arc, Mutex,
        atomic::{AtomicU32, Ordering},
        mpsc,
    },
    thread,
    time::Duration,
};

use pogo_core::{
    node::{ExitReason, Input},
    spec::Shutdown,
};
use pogo_test_support::wait::{eventually, yield_until};
use tokio::{
    runtime::{Builder, Handle},
    sync::Notify,
    task::{block_in_place, spawn_blocking, yield_now},
    time::timeout,
};

use super::{
    deadlines::fence,
    run_table::{Fixture, RUN, WITHIN, at},
};
use crate::{
    child::{blocking::BlockingError, context::ChildContext},
    messages::notice::Notice,
};

const GRACE: Shutdown = Shutdown::Grace(Duration::from_secs(5));

/// Blocking work that lasts until the test drops the sender that [`Work::new`] returns.
#[derive(Clone)]
pub(super) struct Work {
    began: Arc<AtomicU32>,
    released: Arc<Mutex<mpsc::Receiver<()>>>,
}

impl Work {
    pub(super) fn new() -> (Self, mpsc::Sender<()>) {
        let (release, released) = mpsc::channel();
        (Self { began: Arc::default(), released: Arc::new(Mutex::new(released)) }, release)
    }

    pub(super) fn block(&self) {
        assert!(!self.step());
    }

    /// Blocks until the test sends a message, and returns `false` if it drops the sender instead.
    pub(super) fn step(&self) -> bool {
        self.began.fetch_add(1, Ordering::SeqCst);
        self.released.lock().unwrap().recv().is_ok()
    }

    pub(super) fn count(&self) -> u32 {
        self.began.load(Ordering::SeqCst)
    }

    pub(super) async fn begins(&self) {
        // A timer would not fire if the work blocks the thread that drives the timers.
        yield_until("the work begins", WITHIN, || self.count() > 0).await;
    }
}

/// Starts a child that leaves `work` behind. The child returns after a stop request, or at once unless it `awaits_stop`.
async fn start_leaving(work: &Work, is_isolated: bool, awaits_stop: bool) -> Fixture {
    let childs = work.clone();
    let code = move |_, cx: ChildContext<u32>| {
        let work = childs.clone();
        async move {
            // An async task must not shorten the time for the blocking work.
            cx.spawn(pending());
            let blocking = work.clone();
            if is_isolated {
                spawn_blocking(move || blocking.block());
            } else {
                drop(cx.spawn_blocking(move || blocking.block()));
            }

            work.begins().await;
            if awaits_stop {
                cx.stopping().await;
            }
            Ok(cx.hand_over(&1)?)
        }
    };

    let mut fixture = if is_isolated { Fixture::isolated(code) } else { Fixture::new(code) };
    fixture.start();
    work.begins().await;
    fixture
}

/// Waits until the child's future has ended, and handles the notices that the run has sent until then.
pub(super) async fn future_ends(fixture: &mut Fixture) {
    let run = Arc::clone(fixture.runs.run(RUN).unwrap());
    let has_ended = || async { if run.control().has_ended() { Ok(()) } else { Err("running") } };
    eventually("the future ends", WITHIN, has_ended).await;

    while let Ok(notice) = fixture.notices.try_recv() {
        assert!(!matches!(notice, Notice::Exited(..)), "the run has exited before its work");
        fixture.runs.notice(at(0), notice);
    }
}

pub(super) fn assert_is_stuck_at(millis: u64, fixture: &mut Fixture) {
    assert!(fixture.runs.fire_timers(at(millis - 1)).is_empty());
    let stuck = fixture.runs.fire_timers(at(millis));
    assert!(matches!(stuck.as_slice(), [Input::ChildStuck { run: RUN, .. }]), "{stuck:?}");
}

#[tokio::test]
async fn blocking_work_has_the_grace_period_and_is_then_stuck_until_it_returns() {
    for is_isolated in [false, true] {
        let (work, release) = Work::new();
        let mut fixture = start_leaving(&work, is_isolated, true).await;
        fixture.stop(GRACE);
        future_ends(&mut fixture).await;

        assert_eq!(fixture.runs.next_timer(), Some(at(5_000)));
        assert!(fixture.runs.fire_timers(at(5_000)).is_empty());
        assert_is_stuck_at(6_000, &mut fixture);

        drop(release);
        let end = fixture.end().await;
        assert_eq!((end.reason, end.state), (ExitReason::Normal, Some("1".into())));
        assert!(fixture.is_idle());
    }
}

#[tokio::test]
async fn blocking_work_of_a_run_that_ends_by_itself_is_stuck_after_a_second() {
    for is_isolated in [false, true] {
        let (work, release) = Work::new();
        let mut fixture = start_leaving(&work, is_isolated, false).await;
        future_ends(&mut fixture).await;
        assert_is_stuck_at(1_000, &mut fixture);

        drop(release);
        assert_eq!(fixture.end().await.reason, ExitReason::Normal);
    }
}

#[tokio::test]
async fn blocking_work_of_a_strict_run_is_stuck_by_its_deadline() {
    let (work, release) = Work::new();
    let childs = work.clone();
    let mut fixture = Fixture::isolated(move |_, cx| {
        let work = childs.clone();
        async move { Ok(cx.spawn_blocking(move || work.block()).await?) }
    });
    let (_clock, fence) = fence();
    fixture.start_strict(fence);
    work.begins().await;

    fixture.stop(Shutdown::Unbounded);
    assert!(fixture.runs.fire_timers(at(8_900)).is_empty());
    future_ends(&mut fixture).await;
    assert_is_stuck_at(9_000, &mut fixture);

    drop(release);
    assert_eq!(fixture.end().await.reason, ExitReason::Aborted);
}

#[tokio::test]
async fn run_outlasts_its_runtime_until_its_closure_returns() {
    let (work, release) = Work::new();
    let childs = work.clone();
    let runtime = Builder::new_multi_thread().worker_threads(1).build().unwrap();
    let mut fixture = Fixture::on(runtime.handle().clone(), move |_, cx| {
        let work = childs.clone();
        async move { Ok(cx.spawn_blocking(move || work.block()).await?) }
    });
    fixture.start();
    work.begins().await;

    runtime.shutdown_background();
    future_ends(&mut fixture).await;
    assert_is_stuck_at(1_000, &mut fixture);

    drop(release);
    assert_eq!(fixture.end().await.reason, ExitReason::Aborted);
}

#[tokio::test]
async fn closure_does_not_start_after_the_end_or_the_deadline_of_its_run() {
    for passes_deadline in [false, true] {
        let (work, release) = Work::new();
        let runtime = Builder::new_multi_thread().max_blocking_threads(1).build().unwrap();
        let (contexts, mut context) = tokio::sync::mpsc::unbounded_channel();
        let mut fixture = Fixture::on(runtime.handle().clone(), move |_, cx| {
            contexts.send(cx).unwrap();
            pending()
        });
        let (clock, fence) = fence();
        fixture.start_strict(fence);
        assert!(matches!(fixture.next_input().await, Input::ChildReady { .. }));
        let cx = context.recv().await.unwrap();

        let blocking = work.clone();
        let first = cx.spawn_blocking(move || blocking.block());
        let queued = cx.spawn_blocking(|| ());
        work.begins().await;
        if passes_deadline {
            clock.now.store(at(9_000).as_nanos(), Ordering::SeqCst);
        } else {
            fixture.stop(Shutdown::Immediate);
            future_ends(&mut fixture).await;
        }

        drop(release);
        assert_eq!((first.await, queued.await), (Ok(()), Err(BlockingError::NotStarted)));
        fixture.stop(Shutdown::Immediate);
        fixture.end().await;
        assert_eq!(cx.spawn_blocking(|| ()).await, Err(BlockingError::NotStarted));
        runtime.shutdown_background();
    }
}

#[tokio::test]
async fn panic_of_a_closure_is_returned_or_else_reported() {
    let (work, release) = Work::new();
    let childs = work.clone();
    let mut fixture = Fixture::new(move |_, cx| {
        let work = childs.clone();
        async move {
            let blocking = work.clone();
            drop(cx.spawn_blocking(move || {
                blocking.block();
                panic!("unobserved")
            }));
            work.begins().await;
            Ok(cx.spawn_blocking(|| panic!("awaited")).await?)
        }
    });
    fixture.start();
    future_ends(&mut fixture).await;

    drop(release);
    let notice = timeout(WITHIN, fixture.notices.recv()).await.unwrap().unwrap();
    assert!(matches!(&notice, Notice::Problem(problem) if problem.reason.contains("unobserved")));
    let reason = "the blocking work panicked: awaited".to_owned();
    assert_eq!(fixture.end().await.reason, ExitReason::Failed(reason));
}

#[tokio::test]
async fn simulated_run_uses_no_other_thread() {
    let own = thread::current().id();
    let mut fixture = Fixture::isolated(move |_, cx| async move {
        assert_eq!(thread::current().id(), own);
        assert_eq!(cx.spawn_blocking(|| thread::current().id()).await?, own);
        Ok(())
    });
    fixture.runs = fixture.runs.simulated(true);
    fixture.start();
    assert_eq!(fixture.end().await.reason, ExitReason::Normal);
}

#[tokio::test]
async fn isolated_run_drops_all_tasks_before_it_exits() {
    let token = Arc::new(());
    let weak = Arc::downgrade(&token);
    let mut fixture = Fixture::isolated(move |_, cx| {
        let token = weak.upgrade();
        async move {
            let own = thread::current().id();
            cx.spawn_linked(async move {
                assert_eq!(thread::current().id(), own);
                Ok(())
            });
            let task = tokio::spawn(async move {
                cx.set_status(&"spawned")?;
                pending::<()>().await;
                drop(token);
                Ok(())
            });
            task.await?
        }
    });
    fixture.start();
    while !matches!(fixture.next_input().await, Input::ChildSetsStatus { .. }) {}

    fixture.stop(Shutdown::Immediate);
    assert_eq!(fixture.end().await.reason, ExitReason::Aborted);
    assert_eq!(Arc::strong_count(&token), 1);
}

#[tokio::test]
async fn linked_task_fails_an_isolated_run() {
    let mut fixture = Fixture::isolated(|_, cx| {
        cx.spawn(pending());
        cx.spawn_linked(async { Err("no route".into()) });
        pending()
    });
    fixture.start();
    let ExitReason::Failed(reason) = fixture.end().await.reason else { panic!("not failed") };
    assert!(reason.starts_with("a linked task") && reason.contains("no route"), "{reason}");
}

#[tokio::test]
async fn block_in_place_panics_in_an_isolated_run() {
    let mut fixture = Fixture::isolated(|_, _| async { block_in_place(|| Ok(())) });
    fixture.start();
    assert!(matches!(fixture.end().await.reason, ExitReason::Panicked(_)));
}

#[tokio::test]
async fn watchdog_reports_an_isolated_run_that_blocks_its_thread() {
    let (work, release) = Work::new();
    let mut fixture = Fixture::isolated(move |_, cx| {
        let work = work.clone();
        async move {
            let _watchdog = cx.watchdog(Duration::from_millis(10));
            work.block();
            pending().await
        }
    });
    fixture.start();
    assert!(matches!(fixture.next_input().await, Input::ChildHealth { unhealthy: Some(_), .. }));
    assert_eq!(fixture.runs.being_polled().count(), 0, "it does not block the shared runtime");

    drop(release);
    let ExitReason::Failed(reason) = fixture.end().await.reason else { panic!("not failed") };
    assert!(reason.contains("the watchdog expired"), "{reason}");
}

/// The process is paused during a step of one task, and another task is ready. The driver does nothing.
#[tokio::test]
async fn isolated_run_polls_no_task_after_a_pause_past_its_deadline() {
    const LEFT: Duration = Duration::from_millis(5);
    let (work, release) = Work::new();
    let childs = work.clone();
    let mut fixture = Fixture::isolated(move |_, _| {
        for work in [childs.clone(), childs.clone()] {
            tokio::spawn(async move { work.block() });
        }
        pending()
    });
    let (clock, fence) = fence();
    clock.now.store(at(9_000).earlier_by(LEFT).as_nanos(), Ordering::SeqCst);
    fixture.start_strict(fence);
    work.begins().await;

    // Tokio's clock must pass the deadline too.
    timeout(LEFT * 2, pending::<()>()).await.unwrap_err();
    clock.now.store(at(9_000).as_nanos(), Ordering::SeqCst);
    drop(release);

    assert_eq!(fixture.end().await.reason, ExitReason::Aborted);
    assert_eq!(work.count(), 1);
}

/// The machine is suspended while the run is idle, so only the clock of the fence advances. The driver does nothing.
#[tokio::test]
async fn isolated_run_polls_no_task_after_a_suspension_past_its_deadline() {
    let input = Arc::<Notify>::default();
    let steps = Arc::<AtomicU32>::default();
    let shared = (Arc::clone(&input), Arc::clone(&steps));
    let (handles, mut handle) = tokio::sync::mpsc::unbounded_channel();
    let mut fixture = Fixture::isolated(move |_, _| {
        let (input, steps) = shared.clone();
        let handles = handles.clone();
        tokio::spawn(async move {
            yield_now().await;
            handles.send(Handle::current()).unwrap();
            input.notified().await;
            steps.fetch_add(1, Ordering::SeqCst);
        });
        pending()
    });
    let (clock, fence) = fence();
    fixture.start_strict(fence);
    let metrics = handle.recv().await.unwrap().metrics();
    let is_parked = || async {
        let count = metrics.worker_park_unpark_count(0);
        if count % 2 == 1 { Ok(()) } else { Err(count) }
    };
    eventually("the run is idle", WITHIN, is_parked).await;

    clock.now.store(at(9_000).as_nanos(), Ordering::SeqCst);
    input.notify_one();

    assert_eq!(fixture.end().await.reason, ExitReason::Aborted);
    assert_eq!(steps.load(Ordering::SeqCst), 0);
}
