//! The event queue of the discrete-event simulation.

use std::{cmp::Reverse, collections::BinaryHeap};

use pogo_core::time::Timestamp;
use slab::Slab;

/// A queue of scheduled events, ordered by time and then by insertion order.
#[derive(Debug, Clone)]
pub(crate) struct Queue<T> {
    /// A heap of (time, sequence number, slab key). Events are large, so they stay in the slab.
    order: BinaryHeap<Reverse<(Timestamp, u64, usize)>>,
    waiting: Slab<T>,
    sequence: u64,
}

impl<T> Default for Queue<T> {
    fn default() -> Self {
        Self { order: BinaryHeap::new(), waiting: Slab::new(), sequence: 0 }
    }
}

impl<T> Queue<T> {
    pub(crate) fn add(&mut self, at: Timestamp, what: T) {
        self.order.push(Reverse((at, self.sequence, self.waiting.insert(what))));
        self.sequence += 1;
    }

    /// Returns the time of the earliest event.
    pub(crate) fn next_at(&self) -> Option<Timestamp> {
        self.order.peek().map(|Reverse((at, ..))| *at)
    }

    /// Removes and returns the earliest event.
    pub(crate) fn take_next(&mut self) -> Option<(Timestamp, T)> {
        let Reverse((at, _, place)) = self.order.pop()?;
        Some((at, self.waiting.try_remove(place)?))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn simultaneous_events_keep_insertion_order() {
        let at = Timestamp::from_nanos;
        let mut queue = Queue::default();
        for (time, what) in [(7, "c"), (5, "a"), (7, "d"), (5, "b")] {
            queue.add(at(time), what);
        }
        assert_eq!(queue.next_at(), Some(at(5)));
        let order: Vec<_> = std::iter::from_fn(|| queue.take_next()).collect();
        assert_eq!(order, [(at(5), "a"), (at(5), "b"), (at(7), "c"), (at(7), "d")]);
        assert_eq!(queue.next_at(), None);
    }
}
