//! [`BusyGuard`], with which a child delays planned moves.

use std::{
    fmt,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use pogo_core::node::StopReason;

use super::run::Run;
use crate::messages::notice::Notice;

/// Keeps a child on its current member until it is dropped.
///
/// Created by [`ChildContext::busy`](crate::ChildContext::busy). A guard has no effect after the
/// run that created it has ended.
#[must_use = "the child can be moved again as soon as the guard is dropped"]
pub struct BusyGuard {
    run: Arc<Run>,
    guards: Arc<Guards>,
}

/// The guards of one run. They have their own lock, because a task that owns a guard may be dropped
/// while the run's lock is held.
#[derive(Debug, Default)]
pub(crate) struct Guards(Mutex<Counters>);

#[derive(Debug, Default)]
struct Counters {
    /// The number of guards that are held or awaited. Only the first and the last notify the node.
    guards: usize,
    /// The sequence number of the latest request.
    request: u64,
    is_granted: bool,
}

impl Guards {
    /// Records a grant. That of a cancelled request is ignored, because a move may have begun since.
    pub(crate) fn grant(&self, request: u64) {
        let mut counters = self.lock();
        counters.is_granted = counters.request == request;
    }

    /// Returns whether any guard is held or awaited.
    pub(super) fn is_held(&self) -> bool {
        self.lock().guards > 0
    }

    fn lock(&self) -> MutexGuard<'_, Counters> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl BusyGuard {
    pub(super) async fn acquire(run: &Arc<Run>) -> Result<Self, StopReason> {
        // Create the guard first, so that dropping this future withdraws the request.
        let guard = Self::request(run);
        run.until(|control| {
            let refusal = control.stop.clone().map(Err);
            refusal.or_else(|| guard.guards.lock().is_granted.then_some(Ok(())))
        })
        .await?;
        Ok(guard)
    }

    fn request(run: &Arc<Run>) -> Self {
        let guards = Arc::clone(run.control().guards.get_or_insert_default());

        let mut counters = guards.lock();
        counters.guards += 1;
        if counters.guards == 1 {
            counters.request += 1;
            counters.is_granted = false;
            // Send while holding the lock, so that requests and releases arrive in order.
            run.notify(Notice::Busy(run.start.run, counters.request));
        }
        drop(counters);

        Self { run: Arc::clone(run), guards }
    }
}

impl Drop for BusyGuard {
    fn drop(&mut self) {
        let mut counters = self.guards.lock();
        counters.guards -= 1;
        if counters.guards == 0 {
            self.run.notify(Notice::Idle(self.run.start.run));
        }
    }
}

impl fmt::Debug for BusyGuard {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("BusyGuard").field(&self.run.start.child).finish()
    }
}
