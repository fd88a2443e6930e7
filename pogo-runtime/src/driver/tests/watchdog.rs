//! The detection of a blocked runtime. The tests choose the time of each check.

use std::sync::{Arc, Barrier};

use pogo_core::{id::MemberName, node::Input, time::Timestamp};
use tokio::runtime::{Builder, Runtime};

use super::run_table::Fixture;
use crate::{
    child::context::ChildContext,
    driver::monitoring::watchdog::{CHECK_INTERVAL, MISSED_CHECKS, Watchdog},
    messages::notice::Notice,
};

/// Makes the next check, and returns whether it has raised or lowered the signal.
fn check(watchdog: &mut Watchdog, test: &Fixture) -> Option<bool> {
    let now = watchdog.next_check(&test.runs).unwrap();
    check_at(now, watchdog, test)
}

fn check_at(now: Timestamp, watchdog: &mut Watchdog, test: &Fixture) -> Option<bool> {
    let input = watchdog.check(now, &MemberName::new("m").unwrap(), &test.runs)?;
    let Input::Signal { is_raised, .. } = input else { panic!("{input:?}") };
    Some(is_raised)
}

fn assert_is_detected(watchdog: &mut Watchdog, test: &Fixture) {
    for _ in 0..MISSED_CHECKS {
        assert_eq!(check(watchdog, test), None);
    }
    assert_eq!(check(watchdog, test), Some(true));
    assert_eq!(check(watchdog, test), None);
}

/// Returns whether the child was unhealthy, for each change that it has published since the last call.
fn health_changes(test: &mut Fixture) -> Vec<bool> {
    let notices = std::iter::from_fn(|| test.notices.try_recv().ok());
    let changes = notices.filter_map(|notice| {
        let Notice::Health(_, unhealthy) = notice else { return None };
        Some(unhealthy.is_some())
    });
    changes.collect()
}

fn one_worker() -> Runtime {
    Builder::new_multi_thread().worker_threads(1).build().unwrap()
}

/// Waits until the worker has run the tasks that were spawned before.
fn catch_up(runtime: &Runtime) {
    runtime.block_on(runtime.spawn(async {})).unwrap();
}

fn waiting_child(runtime: &Runtime) -> Fixture {
    Fixture::on(runtime.handle().clone(), |_, cx: ChildContext<u32>| async move {
        cx.stopping().await;
        Ok(())
    })
}

#[test]
fn child_is_unhealthy_while_it_or_its_task_blocks_the_runtime() {
    for is_in_task in [false, true] {
        let runtime = one_worker();
        let barrier = Arc::new(Barrier::new(2));
        let childs = Arc::clone(&barrier);
        let mut test = Fixture::on(runtime.handle().clone(), move |_, cx: ChildContext<u32>| {
            let barrier = Arc::clone(&childs);
            let block = async move {
                barrier.wait();
                barrier.wait();
            };
            async move {
                if is_in_task {
                    cx.spawn(block);
                } else {
                    block.await;
                }
                cx.stopping().await;
                Ok(())
            }
        });
        test.start();
        barrier.wait();
        let mut watchdog = Watchdog::default();
        let signals: Vec<_> =
            (0..MISSED_CHECKS * 2).filter_map(|_| check(&mut watchdog, &test)).collect();
        let changes = health_changes(&mut test);
        // A failed assertion would wait for the worker, so it is released first.
        barrier.wait();
        assert_eq!(signals, [true]);
        assert_eq!(changes, [true]);

        catch_up(&runtime);
        assert_eq!(check(&mut watchdog, &test), Some(false));
        assert_eq!(health_changes(&mut test), [false]);
    }
}

#[test]
fn no_child_is_blamed_for_other_code() {
    // Without `block_on`, this runtime runs no task.
    let runtime = Builder::new_current_thread().build().unwrap();
    let mut test = waiting_child(&runtime);
    test.start();
    catch_up(&runtime);
    assert_is_detected(&mut Watchdog::default(), &test);
    assert!(health_changes(&mut test).is_empty());
}

#[test]
fn neither_a_working_runtime_nor_a_suspended_process_is_blocked() {
    let runtime = one_worker();
    let mut test = waiting_child(&runtime);
    let mut watchdog = Watchdog::default();
    assert_eq!(watchdog.next_check(&test.runs), None);
    test.start();
    for _ in 0..MISSED_CHECKS * 2 {
        assert_eq!(check(&mut watchdog, &test), None);
        catch_up(&runtime);
    }

    let suspended = Builder::new_current_thread().build().unwrap();
    let mut test = waiting_child(&suspended);
    test.start();
    let mut watchdog = Watchdog::default();
    assert_eq!(check(&mut watchdog, &test), None);
    assert_eq!(check_at(Timestamp::ZERO + CHECK_INTERVAL * 1_000, &mut watchdog, &test), None);
}
