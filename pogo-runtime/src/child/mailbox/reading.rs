//! Passes queued requests to the child, and refuses those that it cannot answer in time (R29).

use std::{pin::pin, sync::Arc};

use tokio::time::Instant;

use super::{Mailbox, Queue, Returned, envelope::Envelope, overload::Load, reply::ReplyTo};
use crate::{
    child::{definition::Callable, run::Run},
    messages::response::Unread,
    primitives::short_queue,
};

impl Mailbox {
    /// Waits for the next valid request. Invalid and expired requests are rejected and skipped.
    ///
    /// Returns `None` once a stopping run has finished its backlog.
    pub(crate) async fn next_until_stopped<C: Callable>(
        &self,
        run: &Arc<Run>,
    ) -> Option<(C::Request, ReplyTo<C::Reply>)> {
        loop {
            // Created before the check, so that a concurrent stop request is not missed.
            let arrived = pin!(self.arrived.notified());
            let is_stopping = {
                let queue = &mut *self.lock();
                queue.closes_at_stop = true;
                if let Some(budget) = &mut queue.stopping {
                    queue.is_closed = true;
                    if !budget.allows_read(Instant::now()) {
                        return None;
                    }
                }
                queue.stopping.is_some()
            };

            match self.take(run).map(|(ticket, envelope)| envelope.decode::<C>(ticket)) {
                Some(Some(read)) => return Some(read),
                Some(None) => continue,
                None if is_stopping => return None,
                None => {}
            }

            match self.idle.get() {
                Some(idle) => idle.wait(run, arrived).await,
                None => arrived.await,
            }
        }
    }

    fn take(&self, run: &Arc<Run>) -> Option<(Ticket, Envelope)> {
        let mut queue = self.lock();
        if queue.in_progress.on_read() {
            self.progressed.notify_waiters();
        }

        let now = Instant::now();
        let refused = if queue.is_serving() { queue.shed(now) } else { Returned::default() };
        let unfinished = queue.in_progress.len();
        let next = queue.pop(now);
        let has_recovered = queue.responsiveness.on_read(unfinished, next.is_some().then_some(now));
        if next.is_some() && !queue.waiting.is_empty() {
            // `Notify` stores only one permit, so pass the wake-up on in case several tasks are
            // reading.
            self.arrived.notify_one();
        }
        drop(queue);

        self.count_losses(run, refused.0.len());
        refused.reject(&Unread::Busy);
        if has_recovered {
            run.publish_health();
        }

        next.map(|(number, envelope)| (Ticket { run: Arc::clone(run), number }, envelope))
    }
}

impl Queue {
    /// Removes the calls that an overloaded run cannot answer in time.
    fn shed(&mut self, now: Instant) -> Returned {
        let timings = self.waiting.iter().map(|(_, envelope)| envelope.timing());
        match self.load.examine(now, timings) {
            Some(mut admission) => self.retain(|envelope| admission.admits(envelope.timing())),
            None => Returned::default(),
        }
    }

    /// Removes the next request and marks it as in progress, unless a stop forbids that.
    fn pop(&mut self, now: Instant) -> Option<(u64, Envelope)> {
        let may_read = self.in_progress.allows_read(|| now);
        let next = if may_read { short_queue::remove(&mut self.waiting, 0) } else { None };
        let Some((number, envelope)) = next else {
            self.load = Load::default();
            return None;
        };

        let deadline = envelope.timing().map(|timing| timing.deadline);
        // An expired call is skipped, so it says nothing about the run's pace.
        if deadline.is_none_or(|deadline| deadline > now) {
            self.load.on_read(now);
        }

        self.in_progress.begin(number, deadline);
        self.bytes -= envelope.bytes();
        Some((number, envelope))
    }
}

/// Marks a request as in progress until it is dropped.
pub(super) struct Ticket {
    pub(super) run: Arc<Run>,
    number: u64,
}

impl Ticket {
    pub(super) fn end(&self) {
        let mut queue = self.run.mailbox.lock();
        queue.in_progress.end(self.number);
        self.run.mailbox.unlock(queue);
    }
}

impl Drop for Ticket {
    fn drop(&mut self) {
        self.end();
    }
}
