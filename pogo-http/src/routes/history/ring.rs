//! A ring buffer of recent status changes, shared by all children.
//!
//! Each entry links to the previous entry of the same child instead of storing the child id. This
//! keeps entries small, and reading one child's history needs no scan.

use std::{
    collections::VecDeque,
    num::{NonZeroU32, NonZeroU64},
    sync::Arc,
    time::{Instant, SystemTime},
};

use super::{ChildState, MAX_CHANGES};

/// The sequence number of a change.
pub(super) type Sequence = NonZeroU64;

#[derive(Debug)]
pub(super) struct Timestamp {
    pub(super) wall: SystemTime,
    pub(super) instant: Instant,
}

#[derive(Debug)]
pub(super) struct Change {
    pub(super) at: Arc<Timestamp>,
    pub(super) to: Arc<ChildState>,
    /// Whether the child was running before this change.
    pub(super) ran: bool,
    /// Distance to the previous change of the same child.
    back: Option<NonZeroU32>,
}

#[derive(Debug)]
pub(super) struct Ring {
    changes: VecDeque<Change>,
    /// Sequence number of the oldest entry.
    first: Sequence,
    /// Timestamp of the current batch, set by its first change.
    timestamp: Option<Arc<Timestamp>>,
}

impl Default for Ring {
    fn default() -> Self {
        // Untouched capacity uses no physical memory, whereas growing would leave dirty pages
        // behind.
        Self {
            changes: VecDeque::with_capacity(MAX_CHANGES),
            first: Sequence::MIN,
            timestamp: None,
        }
    }
}

impl Ring {
    /// Appends a change, linked to the child's previous change `former`. Returns its sequence
    /// number.
    pub(super) fn add(
        &mut self,
        former: Option<Sequence>,
        to: Arc<ChildState>,
        ran: bool,
    ) -> Sequence {
        if self.changes.len() == MAX_CHANGES {
            self.changes.pop_front();
            self.first = self.first.saturating_add(1);
        }
        let number = self.first.saturating_add(self.changes.len() as u64);
        let back = former.and_then(|former| u32::try_from(number.get() - former.get()).ok());
        let now = || Arc::new(Timestamp { wall: SystemTime::now(), instant: Instant::now() });
        let at = Arc::clone(self.timestamp.get_or_insert_with(now));
        self.changes.push_back(Change { at, to, ran, back: back.and_then(NonZeroU32::new) });
        number
    }

    /// Starts a new batch of changes that share one timestamp.
    pub(super) fn next_batch(&mut self) {
        self.timestamp = None;
    }

    pub(super) fn has(&self, number: Sequence) -> bool {
        number >= self.first
    }

    /// Returns the retained changes of the child whose latest change is `last`, oldest first.
    pub(super) fn up_to(&self, last: Sequence) -> Vec<&Change> {
        let change = |index: u64| Some((index, self.changes.get(usize::try_from(index).ok()?)?));
        let last = last.get().checked_sub(self.first.get()).and_then(change);
        let chain = std::iter::successors(last, |(index, later)| {
            change(index.checked_sub(later.back?.get().into())?)
        });
        let mut changes: Vec<_> = chain.map(|(_, change)| change).collect();
        changes.reverse();
        changes
    }
}
