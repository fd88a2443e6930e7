//! Queues that every run has, and that rarely hold more than one item.

use std::collections::VecDeque;

/// Appends `item`. The first allocation is for one item, whereas that of [`VecDeque::push_back`] is for four.
pub(in crate::runtime) fn push<T>(queue: &mut VecDeque<T>, item: T) {
    if queue.capacity() == 0 {
        queue.reserve_exact(1);
    }
    queue.push_back(item);
}
