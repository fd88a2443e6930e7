//! Estimates the state that stopping runs will hand over, so that children do not stop faster than it can be stored.

use std::collections::BTreeMap;

use crate::id::ChildId;

/// No further run with state stops while this many bytes are expected or unacknowledged.
const LIMIT: usize = 4 * 1024 * 1024;
/// The estimate for a run that has stored no state, until this member has seen a handover.
const FIRST_ESTIMATE: usize = 128 * 1024;

/// The bytes that each stopping run is expected to hand over.
#[derive(Debug, Clone, Default)]
pub(in crate::node) struct Reservations {
    by_child: BTreeMap<ChildId, usize>,
    total: usize,
    /// The size of the latest handover on this member.
    latest: Option<usize>,
}

impl Reservations {
    pub(in crate::node) fn contains(&self, id: &ChildId) -> bool {
        self.by_child.contains_key(id)
    }

    /// Returns whether another run may stop, given the bytes of state that wait for the backend.
    pub(in crate::node) const fn has_capacity(&self, unacknowledged: usize) -> bool {
        self.total + unacknowledged < LIMIT
    }

    /// Reserves capacity for a run whose last stored state had `known` bytes.
    pub(in crate::node) fn reserve(&mut self, id: &ChildId, known: usize) {
        let bytes = known.max(self.latest.unwrap_or(FIRST_ESTIMATE));
        if !self.contains(id) {
            self.by_child.insert(id.clone(), bytes);
            self.total += bytes;
        }
    }

    /// Ends a reservation. `handed_over` is the actual size, if the run has exited.
    pub(in crate::node) fn release(&mut self, id: &ChildId, handed_over: Option<usize>) {
        if let Some(bytes) = self.by_child.remove(id) {
            self.total -= bytes;
            self.latest = handed_over.or(self.latest);
        }
    }
}
