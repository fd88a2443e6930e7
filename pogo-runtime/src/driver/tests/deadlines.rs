//! Strict runs that do not end by their deadline (R16).

use std::{
    assert_matches,
    sync::{Arc, Mutex, atomic::Ordering, mpsc},
    time::Duration,
};

use pogo_core::{
    node::{ExitReason, Input},
    spec::Shutdown,
    time::Timestamp,
};
use tokio::time::timeout;

use super::run_table::{Fixture, RUN, WITHIN, at};
use crate::{
    child::fence::Fence,
    driver::process_abort::{AbortPolicy, LEAD, Verdict, Watched},
    messages::notice::Notice,
    primitives::manual_clock::ManualClock,
};

/// A lease TTL that gives a safety margin of one second.
const TTL: Duration = Duration::from_secs(10);

/// Returns a manual clock and lease, and a fence that expires after 9 s.
pub(super) fn fence() -> (Arc<ManualClock>, Fence) {
    let manual_clock = Arc::<ManualClock>::default();
    renew(&manual_clock, at(0));
    let presence = Arc::<ManualClock>::clone(&manual_clock);
    let clock = Arc::<ManualClock>::clone(&manual_clock);
    (manual_clock, Fence::new(Some(presence), None, clock, TTL))
}

fn renew(manual_clock: &ManualClock, sent: Timestamp) {
    manual_clock.lease.store((sent + TTL).as_nanos(), Ordering::SeqCst);
}

/// Returns a channel for blocking a run until the test releases it.
fn hold() -> (mpsc::Sender<()>, Arc<Mutex<mpsc::Receiver<()>>>) {
    let (let_go, held) = mpsc::channel();
    (let_go, Arc::new(Mutex::new(held)))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn stuck_run_is_watched_until_its_renewed_deadline() {
    let (let_go, held) = hold();
    let mut fixture = Fixture::new(move |_, cx| {
        let held = Arc::clone(&held);
        async move {
            cx.ready();
            held.lock().unwrap().recv()?;
            std::future::pending().await
        }
    });
    let (manual_clock, fence) = fence();
    fixture.start_strict(fence);
    let mut watched = Watched::new(fixture.runs.run(RUN).unwrap(), AbortPolicy::BlockingCode);
    assert!(matches!(fixture.next_input().await, Input::ChildReady { .. }));
    fixture.stop(Shutdown::Immediate);
    let stuck = fixture.runs.fire_timers(at(1_000));
    assert!(matches!(stuck.as_slice(), [Input::ChildStuck { run: RUN, .. }]), "{stuck:?}");
    assert_eq!(watched.check(), Verdict::CheckIn(at(9_000).earlier_by(LEAD).since(at(0))));

    fixture.stop(Shutdown::Grace(Duration::from_secs(1)));
    assert_eq!(fixture.runs.next_timer(), None, "the run was already aborted");

    renew(&manual_clock, at(5_000));
    manual_clock.now.store(at(9_000).as_nanos(), Ordering::SeqCst);
    assert!(fixture.runs.fire_timers(at(9_000)).is_empty(), "a stuck run is reported only once");
    assert_eq!(watched.check(), Verdict::CheckIn(at(14_000).earlier_by(LEAD).since(at(9_000))));

    let_go.send(()).unwrap();
    assert_eq!(fixture.end().await.reason, ExitReason::Aborted);
    assert!(fixture.is_idle());
}

/// Waiting for the full grace period could overlap with a successor that starts when the lease
/// expires.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn stopping_strict_run_is_aborted_by_its_deadline_regardless_of_grace_period() {
    for shutdown in [Shutdown::Grace(Duration::from_secs(30)), Shutdown::Unbounded] {
        let mut fixture = Fixture::new(|_, cx| async move {
            cx.ready();
            std::future::pending().await
        });
        let (manual_clock, fence) = fence();
        fixture.start_strict(fence);
        assert!(matches!(fixture.next_input().await, Input::ChildReady { .. }));
        fixture.stop(shutdown);
        assert_eq!(fixture.runs.next_timer(), Some(at(8_900)));
        renew(&manual_clock, at(5_000));
        assert!(fixture.runs.fire_timers(at(8_900)).is_empty());
        assert_eq!(fixture.runs.next_timer(), Some(at(13_900)), "a renewal extends the deadline");
        assert!(fixture.runs.fire_timers(at(13_900)).is_empty());
        assert_eq!(fixture.end().await.reason, ExitReason::Aborted);
    }
}

/// A delayed driver must not abort the process for a run that has already exited.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn exited_run_with_a_pending_notice_is_not_stuck() {
    let mut fixture = Fixture::new(|_, _| std::future::pending());
    let (manual_clock, fence) = fence();
    fixture.start_strict(fence);
    let mut watched = Watched::new(fixture.runs.run(RUN).unwrap(), AbortPolicy::AnyWork);
    fixture.stop(Shutdown::Immediate);
    let exited = loop {
        let notice = timeout(WITHIN, fixture.notices.recv()).await.expect("no notice").unwrap();
        if matches!(notice, Notice::Exited(..)) {
            break notice;
        }
    };
    manual_clock.now.store(at(20_000).as_nanos(), Ordering::SeqCst);
    assert!(fixture.runs.fire_timers(at(20_000)).is_empty());
    assert_eq!(watched.check(), Verdict::Exited);
    let next_input = fixture.runs.notice(at(20_000), exited);
    assert_matches!(next_input, Some(Input::ChildExited { .. }));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn blocked_task_of_a_strict_run_is_reported_stuck_by_its_deadline() {
    let (let_go, held) = hold();
    let mut fixture = Fixture::new(move |_, cx| {
        let held = Arc::clone(&held);
        async move {
            let (began, seen) = tokio::sync::oneshot::channel();
            cx.spawn(async move {
                // Send from another thread, or tokio would queue the child behind this blocked
                // task.
                std::thread::spawn(move || began.send(()));
                held.lock().unwrap().recv().unwrap();
            });
            Ok(seen.await?)
        }
    });
    let (_hands, fence) = fence();
    fixture.start_strict(fence);
    while fixture.runs.next_timer().is_none() {
        let notice = timeout(WITHIN, fixture.notices.recv()).await.expect("no notice").unwrap();
        fixture.runs.notice(at(8_500), notice);
    }
    assert_eq!(fixture.runs.next_timer(), Some(at(9_000)));
    let stuck = fixture.runs.fire_timers(at(9_000));
    assert!(matches!(stuck.as_slice(), [Input::ChildStuck { run: RUN, .. }]), "{stuck:?}");
    let_go.send(()).unwrap();
    assert_eq!(fixture.end().await.reason, ExitReason::Normal);
}
