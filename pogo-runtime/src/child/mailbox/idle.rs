//! Detects that a run is idle, and closes its mailbox before it stops (R32).

use std::{
    pin::Pin,
    sync::{Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use futures_util::{FutureExt, future::select};
use pogo_core::spec::Restart;
use tokio::{
    sync::futures::Notified,
    time::{Instant, sleep},
};

use crate::{
    child::{context::ChildContext, run::Run},
    host::is_hosted,
    messages::notice::Notice,
};

/// The minimum time that a run waits for its first request. Otherwise a child with a short timeout
/// could stop again before the call that woke it arrives.
const FIRST_REQUEST: Duration = Duration::from_secs(1);
/// The minimum delay before a child that could not stop is checked again.
const RECHECK: Duration = Duration::from_millis(100);

/// # Stop when idle
impl<S> ChildContext<S> {
    /// Makes this run stop once it has received no request for `timeout`. It waits at least one
    /// second for its first request. Call this before reading requests, and again to change the timeout.
    ///
    /// The child gets an ordinary stop request with [`StopReason::Idle`](pogo_core::node::StopReason::Idle), and should
    /// [hand over](Self::hand_over) its state. The next call or cast starts it again with that state.
    ///
    /// A child becomes idle only while it waits in [`next_request`](Self::next_request),
    /// and holds no [`ReplyTo`](crate::ReplyTo) or [busy guard](Self::busy).
    /// It keeps running if it is temporary, or while its state cannot be stored.
    ///
    /// # Costs
    ///
    /// An idle child has a spec record and a state record in the backend, and a table entry on every member. It has
    /// no task, timer, report or traffic, and the load bound ignores it. The member that last ran it keeps a copy of
    /// the state, within `Builder::idle_state_budget`. With gossip and libp2p, every member holds another.
    ///
    /// Going idle takes two writes: the state, then the spec. Waking takes one write of the spec and an ordinary
    /// start, and only the owner reads the state. A wake never undoes a concurrent stop, pause or replacement.
    #[doc(alias("passivate", "deactivate", "idle_timeout"))]
    pub fn stop_when_idle(&self, timeout: Duration) {
        if self.spec().restart != Restart::Temporary && self.supervisor().is_ok() {
            let activity = Activity { timeout, received: 0, since: Instant::now() };
            let timer = self.run.mailbox.idle.get_or_init(|| IdleTimer(Mutex::new(activity)));
            timer.lock().timeout = timeout;
        }
    }
}

/// The idle timeout of a run.
pub(super) struct IdleTimer(Mutex<Activity>);

struct Activity {
    timeout: Duration,
    /// The number of requests that the run had received at the last check.
    received: u64,
    /// When that number was first seen.
    since: Instant,
}

impl IdleTimer {
    /// Waits for `arrived`, and requests the stop of the run if the timeout expires first. The timer
    /// is boxed, so that it takes no space in children without a timeout.
    pub(super) fn wait(
        &self,
        run: &Run,
        arrived: Pin<&mut Notified<'_>>,
    ) -> impl Future<Output = ()> {
        let stop = Box::pin(async move {
            self.close_when_idle(run).await;
            run.notify(Notice::Suspends(run.start.run));
            std::future::pending::<()>().await;
        });
        select(arrived, stop).map(drop)
    }

    /// Returns in the same poll in which it closes the mailbox, so cancellation cannot leave a running child unreachable.
    async fn close_when_idle(&self, run: &Run) {
        loop {
            let received = run.mailbox.received();
            let mut left = self.time_left(received);
            if left.is_zero() {
                // The query is boxed, because every waiting run would pay for its size.
                if (is_hosted(run.start.run) || Box::pin(may_go_idle(run)).await)
                    && !holds_guard(run)
                    && run.mailbox.close_if_unused(received)
                {
                    return;
                }
                left = self.lock().timeout.max(RECHECK);
            }
            sleep(left).await;
        }
    }

    /// Returns the time until the timeout, which restarts if the number of requests has changed.
    fn time_left(&self, received: u64) -> Duration {
        let mut activity = self.lock();
        let now = Instant::now();
        if activity.received != received {
            activity.received = received;
            activity.since = now;
        }

        let timeout =
            if received == 0 { activity.timeout.max(FIRST_REQUEST) } else { activity.timeout };
        timeout.saturating_sub(now.saturating_duration_since(activity.since))
    }

    fn lock(&self) -> MutexGuard<'_, Activity> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Run {
    /// Closes the mailbox before the idle timeout, unless the run is in use. Returns whether it did.
    pub(crate) fn close_for_eviction(&self, awaits_request: bool) -> bool {
        let received = self.mailbox.received();
        (received > 0 || !awaits_request)
            && !holds_guard(self)
            && self.mailbox.close_if_unused(received)
    }
}

fn holds_guard(run: &Run) -> bool {
    let guards = run.control().guards.clone();
    guards.is_some_and(|guards| guards.is_held())
}

/// Asks the node whether a voluntary stop may begin (R30).
async fn may_go_idle(run: &Run) -> bool {
    let (Some(supervisor), id) = (&run.supervisor, run.start.child.clone()) else { return false };
    supervisor.read(move |node| node.may_go_idle(&id)).await.unwrap_or(false)
}
