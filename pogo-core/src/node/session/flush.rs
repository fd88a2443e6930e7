//! Sends the requests that the send queue has queued.

use crate::{
    membership::MembershipRequest,
    node::{Node, Output, send_queue::Open},
};

/// The batch size in a small cluster. Other members process one batch while the next is sent.
const BATCH: usize = 256;

/// The batch size in a large cluster.
const LARGEST_BATCH: usize = 1_000;

/// The batch size per member, between these limits. Every member reports its starts to every other,
/// so each batch costs a quadratic number of messages regardless of its size.
const BATCH_PER_MEMBER: usize = 64;

impl Node {
    pub(in crate::node) fn send_request(&mut self, open: Open, request: MembershipRequest) {
        let id = self.send_queue.open(open);
        self.emit(Output::Membership(id, request));
    }

    /// Returns the maximum number of records per request.
    pub(in crate::node) fn batch_size(&self) -> usize {
        (BATCH_PER_MEMBER * self.members.len()).clamp(BATCH, LARGEST_BATCH)
    }

    /// Sends the operations that were queued while handling an input.
    pub(in crate::node) fn flush(&mut self) {
        if !self.session.is_live() {
            return;
        }
        let size = self.batch_size();
        let is_held = self.publisher.is_held;
        self.send_queue
            .flush(size, is_held, |id, it| self.outputs.push_back(Output::Membership(id, it)));
        self.publish();
    }
}
