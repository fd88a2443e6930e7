//! What a job spawns through tokio ends before its last run exits, and is not polled after its deadline (R24).

use std::{
    future::pending,
    sync::{
        Arc, Weak,
        atomic::{AtomicU32, Ordering},
    },
    time::Duration,
};

use pogo_core::{
    id::RunId,
    node::{ExitReason, Input, StopReason},
    spec::Shutdown,
};
use pogo_test_support::wait::yield_until;
use tokio::{
    runtime::Handle,
    sync::{Notify, mpsc},
    task::{block_in_place, spawn_blocking, yield_now},
    time::timeout,
};

use super::{
    deadlines::fence,
    run_table::{Fixture, WITHIN, at},
    spawned_work::{Work, assert_is_stuck_at, future_ends},
};
use crate::child::fence::Fence;

/// Spawns an endless task that holds `token`.
fn leak(token: Option<Arc<()>>) {
    tokio::spawn(async move {
        pending::<()>().await;
        drop(token);
    });
}

#[tokio::test]
async fn tasks_of_the_function_its_subtasks_and_its_closures_end_before_the_exit() {
    for fails in [false, true] {
        let token = Arc::new(());
        let weak = Arc::downgrade(&token);
        let mut fixture = Fixture::job(move |_, cx| {
            let weak = Weak::clone(&weak);
            async move {
                leak(weak.upgrade());
                let token = weak.upgrade();
                cx.spawn(async { leak(token) });
                let token = weak.upgrade();
                cx.spawn_blocking(|| leak(token)).await?;
                yield_now().await;

                cx.set_status(&"spawned")?;
                if fails { Err("reset".into()) } else { pending().await }
            }
        });
        fixture.start();
        while !matches!(fixture.next_input().await, Input::ChildSetsStatus { .. }) {}

        if !fails {
            assert_eq!(Arc::strong_count(&token), 4);
            fixture.stop(Shutdown::Immediate);
        }
        fixture.end().await;
        assert_eq!(Arc::strong_count(&token), 1);
    }
}

#[tokio::test]
async fn task_of_a_shared_future_outlives_the_job() {
    let token = Arc::new(());
    let weak = Arc::downgrade(&token);
    let mut fixture = Fixture::job(move |_, cx| {
        let [own, shared] = [weak.upgrade(), weak.upgrade()];
        async move {
            cx.shared(async { leak(shared) }).await;
            leak(own);
            Ok(())
        }
    });
    fixture.start();
    fixture.end().await;
    assert_eq!(Arc::strong_count(&token), 2);
}

#[tokio::test]
async fn blocking_work_of_tokio_has_the_grace_period_and_is_then_stuck_until_it_returns() {
    for has_task in [false, true] {
        let (work, release) = Work::new();
        let childs = work.clone();
        let mut fixture = Fixture::job(move |_, cx| {
            let work = childs.clone();
            async move {
                if has_task {
                    leak(None);
                }
                spawn_blocking(move || work.block());
                cx.stopping().await;
                Ok(())
            }
        });
        fixture.start();
        work.begins().await;
        fixture.stop(Shutdown::Grace(Duration::from_secs(5)));
        future_ends(&mut fixture).await;

        assert!(fixture.runs.fire_timers(at(5_000)).is_empty());
        assert_is_stuck_at(6_000, &mut fixture);

        drop(release);
        assert_eq!(fixture.end().await.reason, ExitReason::Normal);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn function_that_blocks_in_place_exits() {
    for has_task in [false, true] {
        let mut fixture = Fixture::job(move |_, cx| async move {
            if has_task {
                leak(None);
            }

            // The task runs only after a thread of the job's runtime has taken over the only worker.
            let task = cx.shared(async { tokio::spawn(async {}).await });
            Ok(block_in_place(|| Handle::current().block_on(task))?)
        });
        fixture.start();
        assert_eq!(fixture.end().await.reason, ExitReason::Normal);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn function_that_blocks_in_place_exits_among_idle_workers() {
    let mut fixture = Fixture::job(|_, _| async {
        // Each call gives a thread of the job's runtime the time to take over a worker.
        for _ in 0..10 {
            block_in_place(|| Handle::current().block_on(spawn_blocking(|| ())))?;
            yield_now().await;
        }
        Ok(())
    });
    fixture.start();
    assert_eq!(fixture.end().await.reason, ExitReason::Normal);
}

/// Starts one worker for each fence, numbered from 1. Each leaks a task that holds its token.
async fn start_workers(fences: [Option<Fence>; 2]) -> (Fixture, [Arc<()>; 2]) {
    let tokens = [(); 2].map(Arc::new);
    let weak = tokens.each_ref().map(Arc::downgrade);
    let mut fixture = Fixture::job(move |number, _| {
        leak(weak[number as usize - 1].upgrade());
        pending()
    });

    for (number, fence) in (1..).zip(fences) {
        fixture.start_worker(number, fence);
        fixture.next_input().await;
    }
    (fixture, tokens)
}

async fn stop_worker(fixture: &mut Fixture, number: u64) {
    fixture.runs.stop(at(0), RunId::new(number), StopReason::Terminated, Shutdown::Immediate);
    fixture.end().await;
}

#[tokio::test]
async fn tasks_of_workers_end_with_the_last_one() {
    let (clock, first) = fence();
    let presence = Arc::clone(&clock);
    let second = Fence::new(Some(presence), None, clock, Duration::from_secs(10));

    for fences in [[None, None], [Some(first), Some(second)]] {
        let (mut fixture, tokens) = start_workers(fences).await;
        stop_worker(&mut fixture, 1).await;
        assert_eq!(tokens.each_ref().map(Arc::strong_count), [2, 2]);

        stop_worker(&mut fixture, 2).await;
        assert_eq!(tokens.each_ref().map(Arc::strong_count), [1, 1]);
    }
}

/// The other worker has no deadline, or belongs to a later session.
#[tokio::test]
async fn deadline_of_one_worker_spares_a_worker_with_another_deadline() {
    for other in [None, Some(fence().1)] {
        let (clock, fence) = fence();
        let (mut fixture, tokens) = start_workers([Some(fence), other]).await;

        clock.now.store(at(9_000).as_nanos(), Ordering::SeqCst);
        fixture.runs.run(RunId::new(1)).unwrap().probe_task_thread();
        assert_eq!(fixture.end().await.reason, ExitReason::Aborted);
        assert_eq!(tokens.each_ref().map(Arc::strong_count), [1, 2]);

        stop_worker(&mut fixture, 2).await;
    }
}

/// The process is paused during a step of one task, and another task is ready. The driver does nothing.
#[tokio::test]
async fn no_task_is_polled_after_a_pause_past_the_deadline() {
    const LEFT: Duration = Duration::from_millis(5);
    let (work, release) = Work::new();
    let childs = work.clone();
    let mut fixture = Fixture::job(move |_, _| {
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

/// The machine is suspended while the job is idle, so only the clock of the fence advances. A renewal then arrives before the
/// function is polled, which must not continue without its task.
#[tokio::test]
async fn no_task_is_polled_after_a_suspension_past_the_deadline() {
    let input = Arc::<Notify>::default();
    let steps = Arc::<AtomicU32>::default();
    let shared = (Arc::clone(&input), Arc::clone(&steps));
    let (handles, mut handle) = mpsc::unbounded_channel();
    let mut fixture = Fixture::job(move |_, _| {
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
    yield_until("the job is idle", WITHIN, || metrics.worker_park_unpark_count(0) % 2 == 1).await;

    fixture.runs.gate().close();
    clock.now.store(at(9_000).as_nanos(), Ordering::SeqCst);
    input.notify_one();
    yield_until("the task has ended", WITHIN, || metrics.num_alive_tasks() == 0).await;
    clock.lease.store(at(20_000).as_nanos(), Ordering::SeqCst);
    fixture.runs.gate().open();

    assert_eq!(fixture.end().await.reason, ExitReason::Aborted);
    assert_eq!(steps.load(Ordering::SeqCst), 0);
}
