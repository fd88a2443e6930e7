//! Bounded event queues from the driver to its subscribers.
//!
//! Events are sent in shared batches, so a thousand starts wake a reader only a few times. A queue
//! that overflows is discarded, so a stalled reader does not hold on to memory.

use std::{
    collections::VecDeque,
    sync::{Arc, Mutex, MutexGuard, PoisonError, Weak},
};

use tokio::{sync::watch, task::coop::consume_budget};

use super::sieve::SharedSieve;
use crate::node::Event;

/// Minimum capacity of a reader's queue, in events.
const KEPT: usize = 4096;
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
pub(super) struct Writer {
    unsent: Vec<Event>,
    readers: Vec<Tap>,
}

/// The writer's handle to one reader.
#[derive(Debug)]
struct Tap {
    backlog: Weak<Mutex<Backlog>>,
    sieve: Option<SharedSieve>,
    sent: watch::Sender<()>,
}

/// The receiving half, owned by a subscriber.
#[derive(Debug)]
pub(super) struct Reader {
    batch: Arc<Vec<Event>>,
    taken: usize,
    backlog: Arc<Mutex<Backlog>>,
    sent: watch::Receiver<()>,
}

/// The number of events lost to an overflow. The reader receives no further events.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Missed(pub(super) u64);

impl Writer {
    /// Creates a reader that receives all unsent and future events.
    pub(super) fn reader(&mut self, sieve: Option<SharedSieve>) -> Reader {
        let (backlog, (sender, sent)) = (Arc::default(), watch::channel(()));
        self.readers.retain(Tap::is_read);
        self.readers.push(Tap { backlog: Arc::downgrade(&backlog), sieve, sent: sender });
        Reader { batch: Arc::default(), taken: 0, backlog, sent }
    }

    /// Buffers an event. Returns `true` if the batch is full.
    pub(super) fn push(&mut self, event: Event) -> bool {
        if !self.readers.is_empty() {
            self.unsent.push(event);
        }
        self.unsent.len() >= BATCH
    }

    /// Sends the buffered events. The queue capacity grows with the number of `children`, because
    /// recovering from an overflow requires a snapshot of that size.
    pub(super) fn send(&mut self, children: usize) {
        if self.unsent.is_empty() {
            return;
        }
        self.readers.retain(Tap::is_read);
        for reader in &self.readers {
            let Some(mut sieve) = reader.sieve.as_deref().map(lock) else { continue };
            sieve.see(&self.unsent);
            let passed: Vec<_> =
                self.unsent.iter().filter(|it| sieve.passes(it)).cloned().collect();
            if !passed.is_empty() {
                reader.send(Arc::new(passed), children);
            }
        }
        let mut of_all = self.readers.iter().filter(|reader| reader.sieve.is_none()).peekable();
        if of_all.peek().is_none() {
            return self.unsent.clear();
        }
        let room = Vec::with_capacity(self.unsent.len());
        let batch = Arc::new(std::mem::replace(&mut self.unsent, room));
        of_all.for_each(|reader| reader.send(Arc::clone(&batch), children));
    }
}

impl Tap {
    fn is_read(&self) -> bool {
        self.backlog.strong_count() > 0
    }

    fn send(&self, batch: Arc<Vec<Event>>, children: usize) {
        let Some(backlog) = self.backlog.upgrade() else { return };
        let mut backlog = lock(&backlog);
        backlog.events = backlog.events.saturating_add(batch.len());
        backlog.is_dropped |= backlog.events > KEPT.max(children);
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
    pub(super) async fn find(
        &mut self,
        mut is_meant: impl FnMut(&Event) -> bool,
    ) -> Result<Option<Event>, Missed> {
        loop {
            consume_budget().await;
            while let Some(event) = self.batch.get(self.taken) {
                self.taken += 1;
                if is_meant(event) {
                    return Ok(Some(event.clone()));
                }
            }
            (self.batch, self.taken) = (self.take()?, 0);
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
pub(super) fn lock<T: ?Sized>(shared: &Mutex<T>) -> MutexGuard<'_, T> {
    shared.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::runtime::Sieve;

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
    async fn reader_within_the_bound_gets_all_in_order_after_the_writer_is_gone() {
        for (events, children) in [(KEPT, 0), (10_000, 10_000)] {
            let mut reader = reader_behind(events, children);
            for number in 0..events {
                assert_eq!(reader.find(|_| true).await, Ok(Some(event(number))));
            }
            assert_eq!(reader.find(|_| true).await, Ok(None));
        }
    }

    #[tokio::test]
    async fn reader_is_shown_each_event_once_and_given_those_that_it_means() {
        let (mut reader, mut shown) = (reader_behind(1_000, 0), 0);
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

    impl Sieve for Only {
        fn see(&mut self, events: &[Event]) {
            self.1 += events.len();
        }

        fn passes(&mut self, event: &Event) -> bool {
            *event == self.0
        }
    }

    #[tokio::test]
    async fn what_a_sieve_holds_back_neither_wakes_its_reader_nor_is_taken_from_others() {
        let (mut writer, last) = (Writer::default(), 2 * KEPT);
        let sieve = Arc::new(Mutex::new(Only(event(last), 0)));
        let mut whole = writer.reader(None);
        let mut sifted = writer.reader(Some(Arc::<Mutex<Only>>::clone(&sieve)));
        for number in 0..=last {
            writer.push(event(number));
            writer.send(0);
            assert_eq!(sifted.sent.has_changed().unwrap(), number == last);
            assert_eq!(whole.find(|_| true).await, Ok(Some(event(number))));
        }
        assert_eq!(sifted.find(|_| true).await, Ok(Some(event(last))));

        drop(sifted);
        writer.push(event(0));
        writer.send(0);
        assert_eq!(
            Arc::into_inner(sieve).map(|it| lock(&it).1),
            Some(last + 1),
            "it goes with its reader"
        );
    }

    #[tokio::test]
    async fn reader_beyond_the_bound_holds_nothing_and_is_told_the_count() {
        let mut reader = reader_behind(5_000, 10);
        assert!(lock(&reader.backlog).batches.is_empty());
        assert_eq!(reader.find(|_| true).await, Err(Missed(5_000)));
    }
}
