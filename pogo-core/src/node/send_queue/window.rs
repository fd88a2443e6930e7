//! Flow control: bounds the requests and bytes in flight, and batches the operations that wait.

use std::collections::VecDeque;

/// The most requests in flight per window. Operations that arrive meanwhile share the next request.
pub(super) const REQUESTS: usize = 16;
/// No further request is sent while this many bytes are in flight.
const BYTES: usize = 4 * 1024 * 1024;
/// The most bytes in one request, unless a single operation is larger.
const REQUEST_BYTES: usize = 1024 * 1024;
/// An empty queue keeps room for this many operations, so that steady traffic does not reallocate it.
const SPARE_CAPACITY: usize = 64;

/// A queue of operations, each with its size in bytes.
#[derive(Debug, Clone)]
pub(super) struct Window<T> {
    waiting: VecDeque<(T, usize)>,
    waiting_bytes: usize,
    requests: usize,
    bytes: usize,
}

impl<T> Default for Window<T> {
    fn default() -> Self {
        Self { waiting: VecDeque::new(), waiting_bytes: 0, requests: 0, bytes: 0 }
    }
}

impl<T> Window<T> {
    pub(super) fn push(&mut self, operation: T, bytes: usize) {
        self.waiting_bytes += bytes;
        self.waiting.push_back((operation, bytes));
    }

    /// Returns the next request with at most `len` operations and its size, if fewer than `requests` are in flight and
    /// the window has capacity.
    pub(super) fn next_request(&mut self, len: usize, requests: usize) -> Option<(Vec<T>, usize)> {
        if self.waiting.is_empty() || self.requests >= requests || self.bytes >= BYTES {
            return None;
        }
        let mut count = 0;
        let mut bytes = 0;
        for (_, size) in self.waiting.iter().take(len) {
            if count > 0 && bytes + size > REQUEST_BYTES {
                break;
            }
            count += 1;
            bytes += size;
        }
        let request = self.waiting.drain(..count).map(|(operation, _)| operation).collect();
        if self.waiting.is_empty() {
            // A burst must not leave its memory behind.
            self.waiting.shrink_to(SPARE_CAPACITY);
        }
        self.waiting_bytes -= bytes;
        self.requests += 1;
        self.bytes += bytes;
        Some((request, bytes))
    }

    /// Frees the capacity of a request that has a response.
    pub(super) const fn finish(&mut self, bytes: usize) {
        self.requests -= 1;
        self.bytes -= bytes;
    }

    /// Returns the bytes that are waiting or in flight.
    pub(super) const fn total_bytes(&self) -> usize {
        self.waiting_bytes + self.bytes
    }

    pub(super) fn waiting(&self) -> impl DoubleEndedIterator<Item = &T> {
        self.waiting.iter().map(|(operation, _)| operation)
    }

    /// Removes the waiting operations that do not match.
    pub(super) fn retain(&mut self, matches: impl Fn(&T) -> bool) {
        self.waiting.retain(|(operation, _)| matches(operation));
        self.waiting_bytes = self.waiting.iter().map(|(_, bytes)| bytes).sum();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn operations_behind_a_full_window_share_one_request() {
        let mut window = Window::default();
        let mut sizes = Vec::new();
        for number in 0..100 {
            window.push(number, 10);
            sizes.extend(window.next_request(256, REQUESTS).map(|(request, _)| request.len()));
        }
        assert_eq!(sizes, [1; REQUESTS]);
        window.finish(10);
        assert_eq!(
            window.next_request(256, REQUESTS).unwrap().0,
            (REQUESTS..100).collect::<Vec<_>>()
        );
    }

    #[test]
    fn bytes_are_bounded_and_an_oversized_operation_is_sent_alone() {
        let mut window = Window::default();
        window.push((), 2 * REQUEST_BYTES);
        (0..600).for_each(|_| window.push((), 200_000));
        let sent: Vec<_> = std::iter::from_fn(|| window.next_request(256, REQUESTS)).collect();
        assert_eq!(sent.iter().map(|(it, _)| it.len()).collect::<Vec<_>>(), [1, 5, 5, 5]);
        assert_eq!(window.total_bytes(), 2 * REQUEST_BYTES + 600 * 200_000);
    }
}
