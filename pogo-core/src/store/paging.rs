//! Sizes the pages of a long read, and tracks its progress.

use std::{sync::Mutex, time::Duration};

use tokio::time::Instant;

use super::connection::lock;

/// The size in bytes that a page should not exceed.
const PAGE_BYTES: usize = 1024 * 1024;
const FIRST_PAGE: usize = 64;
const GROWTH: usize = 4;
const SHRINK: usize = 8;
/// A join counts as progressing for this long after a page. It exceeds the timeout of a request.
const STALLED_AFTER: Duration = Duration::from_secs(5);

/// The number of items to request next. A store cannot limit a response by bytes, so this follows the earlier responses.
#[derive(Debug, Clone, Copy)]
pub struct PageSize {
    items: usize,
    max: usize,
}

impl PageSize {
    /// Starts with a small page, which grows up to `max` items.
    pub fn up_to(max: usize) -> Self {
        Self { items: FIRST_PAGE.min(max), max }
    }

    /// Returns the number of items, which is at least 1.
    pub const fn get(self) -> usize {
        self.items
    }

    /// Adapts to a page of `items` items that had `bytes` bytes.
    pub fn adapt(&mut self, items: usize, bytes: usize) {
        if items > 0 {
            let limit = self.items.max(items.saturating_mul(GROWTH)).min(self.max);
            self.items = (items.saturating_mul(PAGE_BYTES) / bytes.max(1)).clamp(1, limit);
        }
    }

    /// Lowers the maximum after a timeout. Returns `false` if a page already has only one item.
    pub fn shrink(&mut self) -> bool {
        let could_shrink = self.items > 1;
        self.items = (self.items / SHRINK).max(1);
        self.max = self.items;
        could_shrink
    }
}

/// Lets a join exceed its timeout while data is arriving.
#[derive(Debug, Default)]
pub struct JoinProgress(Mutex<Option<Instant>>);

impl JoinProgress {
    /// Creates a tracker that has seen no progress.
    pub const fn new() -> Self {
        Self(Mutex::new(None))
    }

    /// Records that a page has arrived.
    pub fn note(&self) {
        *lock(&self.0) = Some(Instant::now());
    }

    /// Returns whether a page has arrived recently.
    pub fn is_progressing(&self) -> bool {
        lock(&self.0).is_some_and(|at| at.elapsed() < STALLED_AFTER)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn page_follows_the_size_of_the_items_and_stays_small_after_a_timeout() {
        let mut page = PageSize::up_to(2_000);
        let mut read = |item_bytes: usize| {
            page.adapt(page.get(), page.get() * item_bytes);
            page.get()
        };
        assert_eq!(
            [100, 100, 100, 100_000, 2_000_000, 100].map(&mut read),
            [256, 1_024, 2_000, 10, 1, 4]
        );
        assert!(page.shrink());
        page.adapt(1, 100);
        assert_eq!((page.get(), page.shrink()), (1, false));
    }
}
