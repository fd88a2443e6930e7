//! The queue of unread requests of a run.
//!
//! Callers put and withdraw requests from their own tasks. The child uses [`reading`] and [`reply`], and the driver thread
//! begins a stop through [`stopping`]. One lock protects the queue and its counters.

mod backlog;
pub(crate) mod envelope;
mod health;
mod idle;
mod in_progress;
mod losses;
mod overload;
mod reading;
pub(crate) mod reply;
pub(crate) mod responder;
pub(super) mod responsiveness;
mod stopping;

use std::{
    collections::VecDeque,
    fmt,
    sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError},
};

use pogo_core::spec::limits;
use tokio::{sync::Notify, time::Instant};

use self::{
    backlog::BacklogBudget, envelope::Envelope, idle::IdleTimer, in_progress::InProgress,
    losses::Losses, overload::Load, responsiveness::Responsiveness,
};
use super::run::Run;
use crate::{messages::response::Unread, primitives::short_queue};

/// A bounded FIFO queue of requests for one run.
#[derive(Default)]
pub(crate) struct Mailbox {
    queue: Mutex<Queue>,
    arrived: Notify,
    /// Signalled while a stop waits for requests, whenever that wait may have changed.
    progressed: Notify,
    /// Set only if the child stops when it is idle.
    idle: OnceLock<IdleTimer>,
    /// Set once the run has asked for a request. It counts the run among the callable ones of its member.
    pub(super) callable: OnceLock<Arc<()>>,
}

#[derive(Default)]
struct Queue {
    waiting: VecDeque<(u64, Envelope)>,
    /// Total size of the queued JSON requests in bytes.
    bytes: usize,
    last: u64,
    in_progress: InProgress,
    responsiveness: Responsiveness,
    load: Load,
    losses: Losses,
    is_closed: bool,
    /// Whether the run reads with `next_request`.
    closes_at_stop: bool,
    /// Set once the run has been asked to stop.
    stopping: Option<Box<BacklogBudget>>,
}

impl Queue {
    /// Returns whether the run has begun to read, and is not about to stop. Only then is a backlog its own fault.
    fn is_serving(&self) -> bool {
        self.responsiveness.has_begun()
            && !self.is_closed
            && self.stopping.is_none()
            && !self.in_progress.is_awaited()
    }

    /// Removes and returns the requests that `keeps` rejects. It is called in the order of the queue.
    fn retain(&mut self, mut keeps: impl FnMut(&Envelope) -> bool) -> Returned {
        let waiting = std::mem::take(&mut self.waiting).into_iter();
        let (kept, removed) = waiting.partition(|(_, envelope)| keeps(envelope));
        self.waiting = kept;
        self.bytes = self.waiting.iter().map(|(_, envelope)| envelope.bytes()).sum();
        Returned(removed)
    }
}

impl Mailbox {
    /// Appends a request and returns the sequence number with which it can be withdrawn.
    pub(crate) fn put(&self, run: &Arc<Run>, envelope: Envelope) -> Result<u64, Unread> {
        let bytes = envelope.bytes();
        let refusal = {
            let mut queue = self.lock();
            if queue.is_closed {
                Unread::NotHere
            } else if queue.waiting.len() >= limits::CALLS_WAITING
                || queue.bytes + bytes > limits::CALL_BYTES_WAITING
            {
                Unread::Busy
            } else {
                queue.last += 1;
                queue.bytes += bytes;
                queue.responsiveness.on_arrival(|| envelope.queued);
                let number = queue.last;
                short_queue::push(&mut queue.waiting, (number, envelope));
                self.unlock(queue);
                self.arrived.notify_one();
                return Ok(number);
            }
        };

        envelope.reject(refusal.clone());
        self.count_losses(run, usize::from(refusal == Unread::Busy));
        Err(refusal)
    }

    /// Returns the number of requests that have been queued so far.
    fn received(&self) -> u64 {
        self.lock().last
    }

    /// Closes the mailbox if it has received exactly `received` requests, and all are answered. Returns whether it did.
    fn close_if_unused(&self, received: u64) -> bool {
        let mut queue = self.lock();
        let is_unused =
            queue.last == received && queue.waiting.is_empty() && queue.in_progress.is_empty();
        queue.is_closed |= is_unused;
        is_unused
    }

    /// Removes a request whose caller has stopped waiting. Returns false if it is no longer queued.
    pub(crate) fn withdraw(&self, run: &Arc<Run>, number: u64) -> bool {
        let now = Instant::now();
        let (taken, deadline, is_hung) = {
            let mut queue = self.lock();
            let at = queue.waiting.binary_search_by_key(&number, |(number, _)| *number);
            let taken = at.ok().and_then(|at| queue.waiting.remove(at));
            queue.bytes -= taken.as_ref().map_or(0, |(_, envelope)| envelope.bytes());
            let unread_until = taken.as_ref().map(|(_, envelope)| envelope.deadline);
            let deadline = queue.in_progress.abandon(number).or(unread_until);

            let is_hung = !queue.is_closed && queue.responsiveness.on_withdrawal(now);
            self.unlock(queue);
            (taken, deadline, is_hung)
        };

        if is_hung {
            run.report_hang();
        }
        let has_timed_out = deadline.is_some_and(|deadline| losses::is_timeout(now, deadline));
        self.count_losses(run, usize::from(has_timed_out));

        // Dropping a request sends a response, so it must happen outside the lock.
        taken.is_some()
    }

    /// Releases the lock after a change that may end the wait of a stop.
    fn unlock(&self, queue: MutexGuard<'_, Queue>) {
        let is_awaited = queue.in_progress.is_awaited();
        drop(queue);
        if is_awaited {
            self.progressed.notify_waiters();
        }
    }

    /// Locks the state and ignores poisoning, because no update can be left half done.
    fn lock(&self) -> MutexGuard<'_, Queue> {
        self.queue.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Unread requests that have been removed from the mailbox.
#[derive(Default)]
#[must_use = "dropping a request fails its call"]
pub(crate) struct Returned(VecDeque<(u64, Envelope)>);

impl Returned {
    /// Makes the callers retry with the child's next run.
    pub(crate) fn send_back(self) {
        self.reject(&Unread::NotHere);
    }

    fn reject(self, why: &Unread) {
        for (_, envelope) in self.0 {
            envelope.reject(why.clone());
        }
    }
}

impl fmt::Debug for Mailbox {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Mailbox").field("waiting", &self.lock().waiting.len()).finish()
    }
}
