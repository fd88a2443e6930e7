//! Backpressure: limits the number and size of changes in flight (R3).
//!
//! Changes begin in request order as the window frees up. A large request therefore overflows no
//! backend queue, and its first children run while the rest wait. Its timeout counts from its last
//! progress.

use std::{collections::VecDeque, sync::Arc};

use super::{in_flight::Change, outcome::timed_out};
use crate::{
    id::RequestId,
    node::{Node, Reply, RequestError, StartChildError, StartMode, send_queue::ChangeId},
    spec::ChildSpec,
    time::Timestamp,
};

/// The window's size in bytes: 2,048 typical changes, or 32 of the maximum size.
const BYTES: usize = 2 * 1024 * 1024;
/// The minimum number of bytes charged for a change.
const MIN_CHANGE_BYTES: usize = 1024;
/// The maximum number of batches in flight. More would not raise throughput, and the allocator
/// would retain their memory.
const BATCHES: usize = 4;

/// The changes in flight, and the requests that wait for capacity.
#[derive(Debug, Clone, Default)]
pub(super) struct Window {
    bytes: usize,
    changes: usize,
    /// Requests with changes that have not begun. Some may have timed out already.
    queue: VecDeque<RequestId>,
    /// When a change last finished without timing out.
    progress: Timestamp,
}

impl Window {
    /// Reserves capacity for a change.
    pub(super) fn take(&mut self, change: &Change) {
        self.bytes += bytes_of(change);
        self.changes += 1;
    }

    /// Releases the capacity of a finished change.
    pub(super) fn free(&mut self, change: &Change) {
        self.bytes = self.bytes.saturating_sub(bytes_of(change));
        self.changes = self.changes.saturating_sub(1);
    }
}

fn bytes_of(change: &Change) -> usize {
    match change {
        Change::Start { spec, .. } | Change::Check { spec, .. } | Change::Declare { spec, .. } => {
            spec.args.as_json().len().max(MIN_CHANGE_BYTES)
        }
        Change::Terminate
        | Change::Prune(_)
        | Change::Restart
        | Change::SwitchMode(_)
        | Change::Transition(_) => MIN_CHANGE_BYTES,
    }
}

impl Node {
    fn window_has_capacity(&self) -> bool {
        let window = &self.requests.window;
        window.bytes < BYTES && window.changes < BATCHES * self.batch_size()
    }

    /// Begins a change, or queues it if the window is full.
    pub(super) fn enqueue(&mut self, id: ChangeId, change: Change) {
        if self.requests.window.queue.is_empty() && self.window_has_capacity() {
            return self.begin_change(id, change);
        }
        let Some(open) = self.requests.open.get_mut(&id.request) else { return };
        if open.waiting.is_empty() {
            self.requests.window.queue.push_back(id.request);
        }
        open.is_timed_by_progress = true;
        open.waiting.push_back((id.slot, change));
    }

    /// Queues an all-or-nothing batch. Every spec is checked before the first is written, so that a conflict
    /// starts no child.
    pub(super) fn enqueue_with_checks(
        &mut self,
        request: RequestId,
        specs: &[Arc<ChildSpec>],
        mode: StartMode,
    ) {
        let Some(open) = self.requests.open.get_mut(&request) else { return };
        let slots = || specs.iter().cloned().enumerate();
        open.waiting.extend(slots().map(|(slot, spec)| (slot, Change::Check { spec, mode })));
        open.waiting.extend(slots().map(|(slot, spec)| (slot, Change::Start { spec, mode })));
        open.unchecked = specs.len();
        open.is_timed_by_progress = true;
        self.requests.window.queue.push_back(request);
    }

    /// Returns whether all checks of a request have begun and some have not finished.
    fn awaits_checks(&self, request: RequestId) -> bool {
        self.requests.open.get(&request).is_some_and(|open| {
            open.unchecked > 0 && matches!(open.waiting.front(), Some((_, Change::Start { .. })))
        })
    }

    /// Begins queued changes while the window has capacity.
    pub(in crate::node) fn fill_window(&mut self) {
        while let Some(&request) = self.requests.window.queue.front()
            && self.window_has_capacity()
            && !self.awaits_checks(request)
        {
            if let Some((id, change)) = self.dequeue_change(request) {
                self.begin_change(id, change);
            } else {
                self.requests.window.queue.pop_front();
            }
        }
    }

    /// Dequeues a request's next change. Fails its queued changes instead if the request cannot
    /// succeed.
    fn dequeue_change(&mut self, request: RequestId) -> Option<(ChangeId, Change)> {
        let stalled = self.now.mono.since(self.stalled_since(request)?);
        let open = self.requests.open.get_mut(&request)?;
        if open.unchecked == 0
            && let Some(reason) = open.refusal.take()
        {
            let refused = StartChildError::RefusedTogether { reason };
            self.answer_waiting(request, |_| Reply::Started(vec![Err(refused.clone())]));
            return None;
        }
        // The backend seems to hang, and this request is about to time out too. Not sending it
        // gives a definite "not applied" instead of an unknown outcome.
        if stalled > self.config.request_timeout / 2 {
            if open.unchecked > 0 {
                // Also cancels the checks in flight.
                self.on_request_overdue(request);
            } else {
                let error = timed_out(false, open.failure.clone(), stalled);
                self.refuse_waiting(request, &error);
            }
            return None;
        }
        let (slot, change) = open.waiting.pop_front()?;
        open.since = open.since.max(self.requests.window.progress);
        Some((ChangeId { child: open.children.get(slot)?.clone(), request, slot }, change))
    }

    /// Records that a change of this request has finished.
    pub(super) fn note_progress(&mut self, request: RequestId) {
        self.requests.window.progress = self.now.mono;
        if let Some(open) =
            self.requests.open.get_mut(&request).filter(|open| open.is_timed_by_progress)
        {
            open.since = self.now.mono;
            // The backend responds again, so its earlier error is obsolete.
            open.failure = None;
        }
    }

    /// Returns when the request, or the queue ahead of it, last made progress.
    pub(super) fn stalled_since(&self, request: RequestId) -> Option<Timestamp> {
        let open = self.requests.open.get(&request)?;
        let ahead = (!open.waiting.is_empty()).then_some(self.requests.window.progress);
        Some(open.since).max(ahead)
    }

    /// Fails the changes of a request that have not begun.
    pub(super) fn refuse_waiting(&mut self, request: RequestId, error: &RequestError) {
        self.answer_waiting(request, |change| change.failed(error.clone()));
    }

    fn answer_waiting(&mut self, request: RequestId, reply: impl Fn(&Change) -> Reply) {
        let Some(open) = self.requests.open.get_mut(&request) else { return };
        for (slot, change) in std::mem::take(&mut open.waiting) {
            self.finish(request, slot, reply(&change));
        }
    }

    /// Fails all queued changes, because this member is leaving and could not finish them.
    pub(super) fn refuse_queued(&mut self) {
        for request in std::mem::take(&mut self.requests.window.queue) {
            self.refuse_waiting(request, &RequestError::Stopping);
        }
    }
}
