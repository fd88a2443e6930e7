//! Detects that a run is idle, and closes its mailbox before it stops (R32).

use std::{
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use tokio::time::{Instant, sleep};

use crate::{
    node::{Feature, StopReason},
    runtime::{
        ChildContext,
        driver::Command,
        run::{Notice, Run},
    },
    spec::Restart,
};

/// The minimum time that a run waits for its first request. Otherwise a child with a short timeout
/// could stop again before the call that woke it arrives.
const FIRST_REQUEST: Duration = Duration::from_secs(1);
/// The minimum delay before a child that could not stop is checked again.
const RECHECK: Duration = Duration::from_millis(100);

/// The number of requests that a run had received at the last check, and when that number was first seen.
///
/// Every unanswered request holds a reference, so the reference count shows whether there are any.
pub(super) struct IdleTimer(Mutex<(u64, Instant)>);

impl IdleTimer {
    /// Returns for how long the number of requests has been `received`.
    fn unchanged_for(&self, received: u64) -> Duration {
        let mut seen = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let now = Instant::now();
        if seen.0 != received {
            *seen = (received, now);
        }
        now.saturating_duration_since(seen.1)
    }
}

impl<S> ChildContext<S> {
    /// Like [`stopping`](Self::stopping), but also returns [`StopReason::Idle`] once the child has
    /// received no request for `timeout`. A run waits at least one second for its first request.
    ///
    /// The child must then [hand over](Self::hand_over) its state and return, as for any other stop.
    /// The next call or cast starts it again with that state. Use this method in the same
    /// `select!` as [`called`](Self::called), so that it cannot return while a request is being handled.
    ///
    /// A child does not become idle while it holds a [`ReplyTo`](super::ReplyTo) or a
    /// [busy guard](Self::busy), if it is temporary, or while any member runs release 0.1.0.
    ///
    /// # Cancel safety
    /// This method is cancel safe. Calling it again does not restart the timeout.
    #[doc(alias("passivate", "deactivate", "idle_timeout"))]
    pub fn stopping_or_idle(&self, timeout: Duration) -> impl Future<Output = StopReason> + Send {
        // This precedes the first poll, because `select!` may read a request without polling this future.
        let timer = self
            .run
            .mailbox
            .idle
            .get_or_init(|| Arc::new(IdleTimer(Mutex::new((0, Instant::now())))));
        async move {
            tokio::select! {
                biased;
                reason = self.stopping() => reason,
                reason = stop_when_idle(&self.run, timer, timeout) => reason,
            }
        }
    }
}

async fn stop_when_idle(run: &Run, timer: &Arc<IdleTimer>, timeout: Duration) -> StopReason {
    loop {
        let received = run.mailbox.received();
        let limit = if received == 0 { timeout.max(FIRST_REQUEST) } else { timeout };
        let left = limit.saturating_sub(timer.unchanged_for(received));
        if !left.is_zero() {
            sleep(left).await;
        } else if is_supported(run).await
            && !has_work(run, timer)
            && run.mailbox.close_if_unused(received)
        {
            // Nothing is awaited from here on, so a closed mailbox always leads to a stop.
            run.notify(Notice::Suspends(run.start.run));
            let mut reason = StopReason::Idle;
            run.update(|control| reason = control.stop.get_or_insert(StopReason::Idle).clone());
            return reason;
        } else {
            sleep(timeout.max(RECHECK)).await;
        }
    }
}

fn has_work(run: &Run, timer: &Arc<IdleTimer>) -> bool {
    let guards = run.control().guards.clone();
    Arc::strong_count(timer) > 1 || guards.is_some_and(|it| it.is_held())
}

/// Returns whether every member could wake the child. A simulated cluster has no driver that could.
async fn is_supported(run: &Run) -> bool {
    if run.start.spec.restart == Restart::Temporary {
        return false;
    }
    let response = run.supervisor.as_ref().map(|supervisor| {
        supervisor.inner.ask::<bool>(|reply| {
            Command::Read(Box::new(move |node| {
                let _is_awaited = reply.send(node.all_support(Feature::Suspension));
            }))
        })
    });
    let Some(response) = response else { return false };
    response.await.unwrap_or(false)
}
