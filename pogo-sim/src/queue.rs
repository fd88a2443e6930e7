//! What will happen, by time and then in the order in which it was decided.

use std::{cmp::Ordering, collections::BinaryHeap};

use pogo_core::time::Timestamp;

/// All that will happen.
#[derive(Debug, Clone)]
pub(crate) struct Queue<T> {
    entries: BinaryHeap<Entry<T>>,
    decided: u64,
}

/// Entries are moved about, and what they hold is large: it is there by pointer.
#[derive(Debug, Clone)]
struct Entry<T> {
    at: Timestamp,
    number: u64,
    what: Box<T>,
}

impl<T> Default for Queue<T> {
    fn default() -> Self {
        Self { entries: BinaryHeap::new(), decided: 0 }
    }
}

impl<T> Queue<T> {
    pub(crate) fn add(&mut self, at: Timestamp, what: T) {
        self.entries.push(Entry { at, number: self.decided, what: Box::new(what) });
        self.decided += 1;
    }

    /// When the first comes due.
    pub(crate) fn next_at(&self) -> Option<Timestamp> {
        self.entries.peek().map(|entry| entry.at)
    }

    /// Takes the first out.
    pub(crate) fn take_next(&mut self) -> Option<(Timestamp, T)> {
        self.entries.pop().map(|entry| (entry.at, *entry.what))
    }
}

/// The greatest is the first to happen.
impl<T> Ord for Entry<T> {
    fn cmp(&self, other: &Self) -> Ordering {
        (other.at, other.number).cmp(&(self.at, self.number))
    }
}

impl<T> PartialOrd for Entry<T> {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl<T> PartialEq for Entry<T> {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other).is_eq()
    }
}

impl<T> Eq for Entry<T> {}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_comes_due_at_one_moment_happens_as_it_was_decided() {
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
