//! Queues that every run has, and that rarely hold more than one item.

use std::collections::VecDeque;

/// Appends `item`. The first allocation is for one item, whereas that of [`VecDeque::push_back`] is for four.
pub(crate) fn push<T>(queue: &mut VecDeque<T>, item: T) {
    if queue.capacity() == 0 {
        queue.reserve_exact(1);
    }
    queue.push_back(item);
}

/// Removes the item at `index`. An empty queue frees its buffer, because most runs are idle most of the time.
pub(crate) fn remove<T>(queue: &mut VecDeque<T>, index: usize) -> Option<T> {
    let item = queue.remove(index);
    if queue.is_empty() {
        queue.shrink_to_fit();
    }
    item
}
