//! Bounds the batches of a store in items and bytes, and shrinks them after a timeout.
//!
//! A batch that needs more time than the server or the client allows would fail on every retry. The limit therefore falls after a
//! timeout, and doubles again while the responses are fast enough.

use std::time::Duration;

/// A request that fails sooner has not timed out. Later failures all count, because a proxy or a lock can hide the cause.
const SHORTEST_TIMEOUT: Duration = Duration::from_millis(50);
/// A timeout divides the size by this.
const SHRINK: usize = 8;
/// The limit doubles only if a response has taken less than the latest timeout, divided by this.
const MARGIN: u32 = 3;
/// Each slower response raises the assumed timeout by this fraction of it, in case its cause has gone.
const FADE: u32 = 64;

/// The size of a batch.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct BatchSize {
    /// The number of rows, records or keys.
    pub items: usize,
    /// The size of their values.
    pub bytes: usize,
}

impl BatchSize {
    /// Returns the size of a batch with items of these sizes.
    pub fn of(sizes: impl IntoIterator<Item = usize>) -> Self {
        sizes.into_iter().fold(Self::default(), Self::with)
    }

    /// Returns the size of a batch whose bytes are negligible or unknown.
    pub const fn items(items: usize) -> Self {
        Self { items, bytes: 0 }
    }

    /// Returns the size with one more item.
    #[must_use]
    pub const fn with(self, bytes: usize) -> Self {
        Self { items: self.items + 1, bytes: self.bytes + bytes }
    }

    /// Returns whether a batch of this size may be sent. A single item always may.
    pub const fn is_within(self, limit: Self) -> bool {
        self.items <= 1 || (self.items <= limit.items && self.bytes <= limit.bytes)
    }

    /// Returns how many of the first items fit into a batch of this size. The result is at least 1.
    pub fn fitting(self, sizes: impl Iterator<Item = usize>) -> usize {
        let mut batch = Self::default();
        let fits = |bytes: &usize| {
            batch = batch.with(*bytes);
            batch.is_within(self)
        };
        sizes.take_while(fits).count().max(1)
    }
}

/// The size that the next batch of one kind of request may have.
#[derive(Debug, Clone, Copy)]
pub struct BatchLimit {
    max: BatchSize,
    current: BatchSize,
    /// How long the latest request that timed out has taken.
    timeout: Duration,
}

impl BatchLimit {
    /// Starts at `max`, and never exceeds it.
    pub const fn up_to(max: BatchSize) -> Self {
        Self { max, current: max, timeout: Duration::MAX }
    }

    /// Returns the limit, which allows at least one item.
    pub const fn get(&self) -> BatchSize {
        self.current
    }

    /// Adapts to a batch that has succeeded after `elapsed`.
    pub fn on_success(&mut self, sent: BatchSize, elapsed: Duration) {
        if elapsed >= self.timeout / MARGIN {
            self.timeout = self.timeout.saturating_add(self.timeout / FADE);
            return;
        }

        let Self { max, current, .. } = self;
        current.items = sent.items.saturating_mul(2).clamp(current.items, max.items);
        current.bytes = sent.bytes.saturating_mul(2).clamp(current.bytes, max.bytes);
    }

    /// Adapts to a batch that has failed after `elapsed`.
    pub fn on_failure(&mut self, sent: BatchSize, elapsed: Duration) {
        // The failure of a single item says nothing about batches.
        if elapsed < SHORTEST_TIMEOUT || sent.items <= 1 {
            return;
        }

        self.timeout = elapsed;
        self.current.items = (sent.items / SHRINK).clamp(1, self.current.items);
        self.current.bytes = (sent.bytes / SHRINK).min(self.current.bytes);
    }
}

/// A [`BatchLimit`] that concurrent requests share, and that times them.
#[derive(Debug)]
pub struct SharedLimit(std::sync::Mutex<BatchLimit>);

impl SharedLimit {
    /// Starts at `max`, and never exceeds it.
    pub const fn up_to(max: BatchSize) -> Self {
        Self(std::sync::Mutex::new(BatchLimit::up_to(max)))
    }

    /// Returns the limit, which allows at least one item.
    pub fn get(&self) -> BatchSize {
        super::lock(&self.0).get()
    }

    /// Awaits the request for a batch of the size `sent`, and adapts to its outcome.
    ///
    /// # Errors
    /// Returns the request's error.
    pub async fn measure<T, E>(
        &self,
        sent: BatchSize,
        request: impl Future<Output = Result<T, E>>,
    ) -> Result<T, E> {
        let began = tokio::time::Instant::now();
        let result = request.await;

        let mut limit = super::lock(&self.0);
        match result {
            Ok(_) => limit.on_success(sent, began.elapsed()),
            Err(_) => limit.on_failure(sent, began.elapsed()),
        }
        result
    }
}

#[cfg(test)]
mod tests {
    use std::iter::repeat_n;

    use super::*;

    const MAX: BatchSize = BatchSize { items: 256, bytes: 1 << 20 };
    const MS: Duration = Duration::from_millis(1);
    const TIMEOUT: Duration = Duration::from_secs(1);

    /// Sends a full batch of small items, and returns their number unless it has timed out.
    fn send(limit: &mut BatchLimit, round_trip: Duration, per_item: Duration) -> Option<usize> {
        let items = limit.get().fitting(repeat_n(100, 1_000));
        let sent = BatchSize::of(repeat_n(100, items));
        let elapsed = round_trip + per_item * u32::try_from(items).unwrap();

        if elapsed < TIMEOUT {
            limit.on_success(sent, elapsed);
        } else {
            limit.on_failure(sent, TIMEOUT);
        }
        (elapsed < TIMEOUT).then_some(items)
    }

    #[test]
    fn batch_ends_before_either_limit_and_includes_an_oversized_first_item() {
        assert_eq!(MAX.fitting(repeat_n(10, 1_000)), 256);
        assert_eq!(MAX.fitting(repeat_n(500_000, 9)), 2);
        assert_eq!(MAX.fitting([5_000_000, 10].into_iter()), 1);
    }

    #[test]
    fn few_batches_time_out_on_a_slow_server() {
        for per_item in [5, 30, 200, 900] {
            let mut limit = BatchLimit::up_to(MAX);
            let sent: Vec<_> = (0..1_000).map(|_| send(&mut limit, MS, MS * per_item)).collect();

            assert!(sent.iter().take(4).any(Option::is_some), "{per_item} ms");
            assert!(sent.iter().flatten().count() > 970, "{per_item} ms");
        }
    }

    #[test]
    fn limit_recovers_after_an_outage_even_with_a_distant_server() {
        for (round_trip, requests) in [(MS, 10), (MS * 600, 60)] {
            let mut limit = BatchLimit::up_to(MAX);
            (0..5).for_each(|_| _ = send(&mut limit, TIMEOUT, Duration::ZERO));
            assert_eq!(limit.get().items, 1);

            let last = (0..requests).map(|_| send(&mut limit, round_trip, Duration::ZERO));
            assert_eq!(last.max(), Some(Some(MAX.items)));
        }
    }

    #[test]
    fn refusal_and_timeout_of_a_single_item_change_nothing() {
        let mut limit = BatchLimit::up_to(MAX);
        limit.on_failure(MAX, MS);
        limit.on_failure(BatchSize::of([1_000]), TIMEOUT);
        assert_eq!(limit.get(), MAX);
    }
}
