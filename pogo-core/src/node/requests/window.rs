//! How much is asked of the backend at once (R3).
//!
//! Changes begin in the order in which they were asked for, as far as the window has room. So a request of any size
//! fills no queue below, its first children run while its last ones wait, and its time counts from the last progress.

use std::{collections::VecDeque, sync::Arc};

use super::{
    open::{Change, ChangeId},
    outcome::timed_out,
};
use crate::{
    id::RequestId,
    node::{Node, Reply, RequestError, StartChildError, StartMode},
    spec::ChildSpec,
    time::Timestamp,
};

/// What may be under way, in bytes: 2,048 common changes, or 32 of the largest.
const BYTES: usize = 2 * 1024 * 1024;
/// What a change counts for at least.
const LEAST_BYTES: usize = 1024;
/// So many batches under way keep everybody busy. More take room that the allocator keeps long after.
const BATCHES: usize = 4;

/// What is under way, and who waits for room.
#[derive(Debug, Clone, Default)]
pub(super) struct Window {
    bytes: usize,
    changes: usize,
    /// Requests with changes that have not begun; some may be answered by now.
    line: VecDeque<RequestId>,
    /// When a change last came to its end, other than by a time-out.
    progress: Timestamp,
}

impl Window {
    /// A change is under way.
    pub(super) fn take(&mut self, change: &Change) {
        self.bytes += bytes_of(change);
        self.changes += 1;
    }

    /// A change is under way no more.
    pub(super) fn free(&mut self, change: &Change) {
        self.bytes = self.bytes.saturating_sub(bytes_of(change));
        self.changes = self.changes.saturating_sub(1);
    }
}

fn bytes_of(change: &Change) -> usize {
    match change {
        Change::Start { spec, .. } | Change::Check { spec, .. } => {
            spec.args.as_json().len().max(LEAST_BYTES)
        }
        Change::Terminate | Change::Restart => LEAST_BYTES,
    }
}

impl Node {
    fn window_has_room(&self) -> bool {
        let window = &self.requests.window;
        window.bytes < BYTES && window.changes < BATCHES * self.batch_size()
    }

    /// Begins a change, or puts it in line.
    pub(super) fn enqueue(&mut self, id: ChangeId, change: Change) {
        if self.requests.window.line.is_empty() && self.window_has_room() {
            return self.begin_change(id, change);
        }
        let Some(open) = self.requests.open.get_mut(&id.request) else { return };
        if open.waiting.is_empty() {
            self.requests.window.line.push_back(id.request);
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
        self.requests.window.line.push_back(request);
    }

    /// Returns whether all checks of a request have begun and some have not finished.
    fn awaits_checks(&self, request: RequestId) -> bool {
        self.requests.open.get(&request).is_some_and(|open| {
            open.unchecked > 0 && matches!(open.waiting.front(), Some((_, Change::Start { .. })))
        })
    }

    /// Begins what there is room for.
    pub(in crate::node) fn fill_window(&mut self) {
        while let Some(&request) = self.requests.window.line.front()
            && self.window_has_room()
            && !self.awaits_checks(request)
        {
            if let Some((id, change)) = self.next_in_line(request) {
                self.begin_change(id, change);
            } else {
                self.requests.window.line.pop_front();
            }
        }
    }

    /// The next change of a request, where one waits and is still worth beginning.
    fn next_in_line(&mut self, request: RequestId) -> Option<(ChangeId, Change)> {
        let stalled = self.now.mono.since(self.stalled_since(request)?);
        let open = self.requests.open.get_mut(&request)?;
        if open.unchecked == 0
            && let Some(reason) = open.refusal.take()
        {
            let refused = StartChildError::RefusedTogether { reason };
            self.answer_waiting(request, |_| Reply::Started(vec![Err(refused.clone())]));
            return None;
        }
        // Room that a time-out has made is of no use to one that has waited nearly as long: unsent, its answer is certain.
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

    /// A change of this request has its answer.
    pub(super) fn note_progress(&mut self, request: RequestId) {
        self.requests.window.progress = self.now.mono;
        if let Some(open) =
            self.requests.open.get_mut(&request).filter(|open| open.is_timed_by_progress)
        {
            open.since = self.now.mono;
            // That the backend was away says nothing of what is sent from now on.
            open.failure = None;
        }
    }

    /// Since when nothing has brought a request nearer to its answer.
    pub(super) fn stalled_since(&self, request: RequestId) -> Option<Timestamp> {
        let open = self.requests.open.get(&request)?;
        let ahead = (!open.waiting.is_empty()).then_some(self.requests.window.progress);
        Some(open.since).max(ahead)
    }

    /// The changes of a request that have not begun never will.
    pub(super) fn refuse_waiting(&mut self, request: RequestId, error: &RequestError) {
        self.answer_waiting(request, |change| change.failed(error.clone()));
    }

    fn answer_waiting(&mut self, request: RequestId, reply: impl Fn(&Change) -> Reply) {
        let Some(open) = self.requests.open.get_mut(&request) else { return };
        for (slot, change) in std::mem::take(&mut open.waiting) {
            self.finish(request, slot, reply(&change));
        }
    }

    /// This member stops: nothing begins that it could not see to its end.
    pub(super) fn refuse_line(&mut self) {
        for request in std::mem::take(&mut self.requests.window.line) {
            self.refuse_waiting(request, &RequestError::Stopping);
        }
    }
}
