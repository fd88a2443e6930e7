//! Events on their way to their readers: in batches that all share, so that a thousand starts wake a reader a few
//! times, and bounded for each, so that one that does not read holds nothing.

use std::{
    collections::VecDeque,
    sync::{Arc, Mutex, MutexGuard, PoisonError, Weak},
};

use tokio::{sync::watch, task::coop::consume_budget};

use crate::node::Event;

/// Events that are kept for a reader at least.
const KEPT: usize = 4096;
/// Events in a batch at most.
const BATCH: usize = 256;

/// What one reader has not taken.
#[derive(Debug, Default)]
struct Backlog {
    batches: VecDeque<Arc<Vec<Event>>>,
    events: usize,
    /// They were too many, and are only counted.
    is_dropped: bool,
}

/// The driver's end.
#[derive(Debug, Default)]
pub(super) struct Writer {
    unsent: Vec<Event>,
    readers: Vec<Weak<Mutex<Backlog>>>,
    sent: watch::Sender<()>,
}

/// A reader's end.
#[derive(Debug)]
pub(super) struct Reader {
    batch: Arc<Vec<Event>>,
    taken: usize,
    backlog: Arc<Mutex<Backlog>>,
    sent: watch::Receiver<()>,
}

/// So many events were dropped; no other comes.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Missed(pub(super) u64);

impl Writer {
    /// A reader of what is not sent yet, and of all that follows.
    pub(super) fn reader(&mut self) -> Reader {
        let backlog = Arc::default();
        self.readers.retain(|reader| reader.strong_count() > 0);
        self.readers.push(Arc::downgrade(&backlog));
        Reader { batch: Arc::default(), taken: 0, backlog, sent: self.sent.subscribe() }
    }

    /// Adds an event; answers whether a batch is full.
    pub(super) fn push(&mut self, event: Event) -> bool {
        if self.sent.receiver_count() > 0 {
            self.unsent.push(event);
        }
        self.unsent.len() >= BATCH
    }

    /// Sends what has gathered. A reader may be behind by as many events as a snapshot has `children`: to drop
    /// fewer for one would make it slower still.
    pub(super) fn send(&mut self, children: usize) {
        if self.unsent.is_empty() {
            return;
        }
        let room = Vec::with_capacity(self.unsent.len());
        let batch = Arc::new(std::mem::replace(&mut self.unsent, room));
        for reader in self.readers.iter().filter_map(Weak::upgrade) {
            let mut backlog = lock(&reader);
            backlog.events = backlog.events.saturating_add(batch.len());
            backlog.is_dropped |= backlog.events > KEPT.max(children);
            if backlog.is_dropped {
                backlog.batches = VecDeque::new();
            } else {
                backlog.batches.push_back(Arc::clone(&batch));
            }
        }
        self.sent.send_replace(());
    }
}

impl Reader {
    /// The next event whose place `pick` names among those that it is shown; `None` after the last of a writer that is
    /// gone. Cancel safe.
    pub(super) async fn pick(
        &mut self,
        mut pick: impl FnMut(&[Event]) -> Option<usize>,
    ) -> Result<Option<Event>, Missed> {
        loop {
            consume_budget().await;
            if let Some(rest @ [_, ..]) = self.batch.get(self.taken..)
                && let Some(place) = pick(rest)
                && let Some(event) = rest.get(place)
            {
                self.taken += place + 1;
                return Ok(Some(event.clone()));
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

/// Nothing panics under it.
fn lock(backlog: &Mutex<Backlog>) -> MutexGuard<'_, Backlog> {
    backlog.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn event(number: usize) -> Event {
        Event::Bug { what: number.to_string() }
    }

    fn reader_behind(events: usize, children: usize) -> Reader {
        let mut writer = Writer::default();
        let reader = writer.reader();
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
                assert_eq!(reader.pick(|_| Some(0)).await, Ok(Some(event(number))));
            }
            assert_eq!(reader.pick(|_| Some(0)).await, Ok(None));
        }
    }

    #[tokio::test]
    async fn reader_is_shown_each_event_once_and_given_those_that_it_means() {
        let (mut reader, mut shown) = (reader_behind(1_000, 0), 0);
        for meant in [Some(event(300)), Some(event(301)), None] {
            let found = reader.pick(|events| {
                events.iter().inspect(|_| shown += 1).position(|it| Some(it) == meant.as_ref())
            });
            assert_eq!(found.await, Ok(meant));
        }
        assert_eq!(shown, 1_000);
    }

    #[tokio::test]
    async fn place_beyond_what_is_shown_passes_over_that() {
        let (mut reader, mut places) = (reader_behind(1_000, 0), [usize::MAX, 1].into_iter());
        assert_eq!(reader.pick(|_| places.next()).await, Ok(Some(event(BATCH + 1))));
    }

    #[tokio::test]
    async fn reader_beyond_the_bound_holds_nothing_and_is_told_the_count() {
        let mut reader = reader_behind(5_000, 10);
        assert!(lock(&reader.backlog).batches.is_empty());
        assert_eq!(reader.pick(|_| Some(0)).await, Err(Missed(5_000)));
    }
}
