//! Bounded event queues from the driver to its subscribers.
//!
//! Events are sent in shared batches, so a thousand starts wake a reader only a few times. A queue
//! that overflows is discarded, so a stalled reader does not hold on to memory.

use std::{
    collections::VecDeque,
    sync::{Arc, Mutex, MutexGuard, PoisonError, Weak},
};

use pogo_core::node::Event;
use tokio::{sync::watch, task::coop::consume_budget};

use super::filter::SharedFilter;

/// Minimum capacity of a reader's queue, in events.
const MIN_CAPACITY: usize = 4096;
/// Maximum number of events in a batch.
const BATCH: usize = 256;

/// The unread events of one reader.
#[derive(Debug, Default)]
struct Backlog {
    batches: VecDeque<Arc<Vec<Event>>>,
    events: usize,
    /// Whether the queue overflowed. Further events are counted but not stored.
    is_dropped: bool,
}

/// The sending half, owned by the driver.
#[derive(Debug, Default)]
pub(crate) struct Writer {
    unsent: Vec<Event>,
    readers: Vec<Subscriber>,
}

/// The writer's handle to one reader.
#[derive(Debug)]
struct Subscriber {
    backlog: Weak<Mutex<Backlog>>,
    filter: Option<SharedFilter>,
    sent: watch::Sender<()>,
}

/// The receiving half, owned by a subscriber.
#[derive(Debug)]
pub(crate) struct Reader {
    batch: Arc<Vec<Event>>,
    taken: usize,
    backlog: Arc<Mutex<Backlog>>,
    sent: watch::Receiver<()>,
}

/// The number of events lost to an overflow. The reader receives no further events.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Missed(pub(crate) u64);

impl Writer {
    /// Creates a reader that receives all unsent and future events.
    pub(crate) fn reader(&mut self, filter: Option<SharedFilter>) -> Reader {
        let backlog = Arc::default();
        let (sender, sent) = watch::channel(());
        self.readers.retain(Subscriber::is_alive);
        self.readers.push(Subscriber { backlog: Arc::downgrade(&backlog), filter, sent: sender });
        Reader { batch: Arc::default(), taken: 0, backlog, sent }
    }

    /// Buffers an event. Returns `true` if the batch is full.
    pub(crate) fn push(&mut self, event: Event) -> bool {
        if !self.readers.is_empty() {
            self.unsent.push(event);
        }
        self.unsent.len() >= BATCH
    }

    /// Sends the buffered events. The queue capacity grows with the number of `children`, because
    /// recovering from an overflow requires a snapshot of that size.
    pub(crate) fn send(&mut self, children: usize) {
        if self.unsent.is_empty() {
            return;
        }

        self.readers.retain(Subscriber::is_alive);
        for reader in &self.readers {
            let Some(mut filter) = reader.filter.as_deref().map(lock) else { continue };
            filter.see(&self.unsent);
            let passed: Vec<_> =
                self.unsent.iter().filter(|event| filter.passes(event)).cloned().collect();
            if !passed.is_empty() {
                reader.send(Arc::new(passed), children);
            }
        }

        let mut unfiltered =
            self.readers.iter().filter(|reader| reader.filter.is_none()).peekable();
        if unfiltered.peek().is_none() {
            return self.unsent.clear();
        }

        let next_batch = Vec::with_capacity(self.unsent.len());
        let batch = Arc::new(std::mem::replace(&mut self.unsent, next_batch));
        unfiltered.for_each(|reader| reader.send(Arc::clone(&batch), children));
    }
}

impl Subscriber {
    fn is_alive(&self) -> bool {
        self.backlog.strong_count() > 0
    }

    fn send(&self, batch: Arc<Vec<Event>>, children: usize) {
        let Some(backlog) = self.backlog.upgrade() else { return };
        let mut backlog = lock(&backlog);

        backlog.events = backlog.events.saturating_add(batch.len());
        backlog.is_dropped |= backlog.events > MIN_CAPACITY.max(children);
        if backlog.is_dropped {
            backlog.batches = VecDeque::new();
        } else {
            backlog.batches.push_back(batch);
        }
        drop(backlog);
        self.sent.send_replace(());
    }
}

impl Reader {
    /// Waits for the next event that matches the predicate. Returns `None` once the writer is
    /// dropped and the queue is empty. Cancel safe.
    pub(crate) async fn find(
        &mut self,
        mut predicate: impl FnMut(&Event) -> bool,
    ) -> Result<Option<Event>, Missed> {
        loop {
            consume_budget().await;
            while let Some(event) = self.batch.get(self.taken) {
                self.taken += 1;
                if predicate(event) {
                    return Ok(Some(event.clone()));
                }
            }

            self.batch = self.take()?;
            self.taken = 0;
            if self.batch.is_empty() && self.sent.changed().await.is_err() {
                return Ok(None);
            }
        }
    }

    fn take(&self) -> Result<Arc<Vec<Event>>, Missed> {
        let mut backlog = lock(&self.backlog);
        if backlog.is_dropped {
            return Err(Missed(backlog.events as u64));
        }
        let batch = backlog.batches.pop_front().unwrap_or_default();
        backlog.events -= batch.len();
        Ok(batch)
    }
}

/// Locks the mutex, ignoring poisoning. No code panics while holding it.
pub(crate) fn lock<T: ?Sized>(shared: &Mutex<T>) -> MutexGuard<'_, T> {
    shared.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::messages::events::filter::EventFilter;

    fn event(number: usize) -> Event {
        Event::Bug { what: number.to_string() }
    }

    fn reader_behind(events: usize, children: usize) -> Reader {
        let mut writer = Writer::default();
        let reader = writer.reader(None);
        for number in 0..events {
            if writer.push(event(number)) {
                writer.send(children);
            }
        }
        writer.send(children);
        reader
    }

    #[tokio::test]
    async fn reader_within_capacity_gets_all_events_in_order_after_the_writer_is_dropped() {
        for (events, children) in [(MIN_CAPACITY, 0), (10_000, 10_000)] {
            let mut reader = reader_behind(events, children);
            for number in 0..events {
                assert_eq!(reader.find(|_| true).await, Ok(Some(event(number))));
            }
            assert_eq!(reader.find(|_| true).await, Ok(None));
        }
    }

    #[tokio::test]
    async fn predicate_sees_each_event_once() {
        let mut reader = reader_behind(1_000, 0);
        let mut shown = 0;
        for meant in [Some(event(300)), Some(event(301)), None] {
            let found = reader.find(|it| {
                shown += 1;
                Some(it) == meant.as_ref()
            });
            assert_eq!(found.await, Ok(meant));
        }
        assert_eq!(shown, 1_000);
    }

    /// A filter that passes one specific event and counts all events.
    #[derive(Debug)]
    struct Only(Event, usize);

    impl EventFilter for Only {
        fn see(&mut self, events: &[Event]) {
            self.1 += events.len();
        }

        fn passes(&mut self, event: &Event) -> bool {
            *event == self.0
        }
    }

    #[tokio::test]
    async fn filtered_events_wake_only_other_readers() {
        let mut writer = Writer::default();
        let last = 2 * MIN_CAPACITY;
        let filter = Arc::new(Mutex::new(Only(event(last), 0)));
        let mut whole = writer.reader(None);
        let mut filtered = writer.reader(Some(Arc::<Mutex<Only>>::clone(&filter)));
        for number in 0..=last {
            writer.push(event(number));
            writer.send(0);
            assert_eq!(filtered.sent.has_changed().unwrap(), number == last);
            assert_eq!(whole.find(|_| true).await, Ok(Some(event(number))));
        }
        assert_eq!(filtered.find(|_| true).await, Ok(Some(event(last))));

        drop(filtered);
        writer.push(event(0));
        writer.send(0);
        assert_eq!(
            Arc::into_inner(filter).map(|it| lock(&it).1),
            Some(last + 1),
            "the filter is dropped with its reader"
        );
    }

    #[tokio::test]
    async fn overflow_frees_the_queue_and_reports_the_count() {
        let mut reader = reader_behind(5_000, 10);
        assert!(lock(&reader.backlog).batches.is_empty());
        assert_eq!(reader.find(|_| true).await, Err(Missed(5_000)));
    }
}
