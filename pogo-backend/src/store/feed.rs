//! The event stream of a session with a store.
//!
//! `Synced` implies that anything missing from the snapshot was deleted. A write acknowledged after
//! the snapshot was read is also missing, so `Synced` is delayed until the watch has delivered that
//! write.

use std::{
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    task::{Context, Poll},
};

use futures_core::Stream;
use pogo_core::membership::{ChallengeRecords, Event};
use tokio::sync::{Notify, mpsc};

use super::{challenge_records, value_sizes::ValueSizes};
use crate::LOG;

/// The backpressure limit. With more unread items, the backend stops reading its watch, and the
/// server holds the backlog.
const MAX_UNREAD: usize = 4_096;

/// A message from the backend's watch task to the session's event stream.
#[derive(Debug)]
pub enum FeedItem {
    /// An event to deliver.
    Event(Event),
    /// All changes up to this revision have been sent.
    UpTo(i64),
}

/// The sending half of the event channel, used by the watch task.
#[derive(Debug, Clone)]
pub struct Sender {
    items: mpsc::UnboundedSender<FeedItem>,
    unread: Arc<Unread>,
    sizes: Arc<ValueSizes>,
    challenges: challenge_records::Records,
}

#[derive(Debug, Default)]
struct Unread {
    count: AtomicUsize,
    has_room: Notify,
}

impl Sender {
    /// Queues an item. It never waits, so cancelling the task cannot leave a change partly sent.
    pub fn send(&self, mut item: FeedItem) {
        if let FeedItem::Event(event) = &mut item {
            if challenge_records::divert(event, &self.challenges) {
                return;
            }
            self.sizes.observe(event);
        }

        self.unread.count.fetch_add(1, Ordering::AcqRel);
        if self.items.send(item).is_err() {
            tracing::debug!(target: LOG, "discarding an event: the session's event stream was dropped");
        }
    }

    /// Returns the sizes of the large values in the events, which stay up to date.
    pub fn value_sizes(&self) -> Arc<ValueSizes> {
        Arc::clone(&self.sizes)
    }

    /// Returns the challenge records, which [`send`](Self::send) takes out of the events.
    pub fn challenge_records(&self) -> ChallengeRecords {
        self.challenges.subscribe()
    }

    /// Waits until the number of unread items is within the backpressure limit.
    pub async fn has_room(&self) {
        while self.unread.count.load(Ordering::Acquire) > MAX_UNREAD {
            self.unread.has_room.notified().await;
        }
    }
}

/// The receiving half of the event channel. Pass it to [`Events::new`].
#[derive(Debug)]
pub struct Receiver {
    receiver: mpsc::UnboundedReceiver<FeedItem>,
    unread: Arc<Unread>,
}

/// Creates a session's event channel.
pub fn channel() -> (Sender, Receiver) {
    let (sender, receiver) = mpsc::unbounded_channel();
    let unread = Arc::<Unread>::default();

    let sender = Sender {
        items: sender,
        unread: Arc::clone(&unread),
        sizes: Arc::default(),
        challenges: challenge_records::Records::default(),
    };
    (sender, Receiver { receiver, unread })
}

/// A session that tracks the revision of its latest write.
pub trait Written {
    /// Returns the revision of the session's latest acknowledged write.
    fn written(&self) -> i64;
}

/// A session's event stream. It delays `Synced` until the session's own writes have been delivered.
#[derive(Debug)]
pub struct Events<S, P> {
    receiver: Receiver,
    session: Arc<S>,
    /// The latest revision delivered.
    delivered: i64,
    is_syncing: bool,
    _task: P,
}

impl<S, P> Events<S, P> {
    /// Creates the event stream of `session`. The last argument is kept alive as long as the
    /// stream.
    pub const fn new(receiver: Receiver, session: Arc<S>, parts: P) -> Self {
        Self { receiver, session, delivered: 0, is_syncing: false, _task: parts }
    }

    fn poll_item(&mut self, context: &mut Context<'_>) -> Poll<Option<FeedItem>> {
        let item = self.receiver.receiver.poll_recv(context);
        if matches!(item, Poll::Ready(Some(_))) {
            let unread = &self.receiver.unread;
            // Only the item that brings the count back to the limit wakes the sender.
            if unread.count.fetch_sub(1, Ordering::AcqRel) == MAX_UNREAD + 1 {
                unread.has_room.notify_one();
            }
        }
        item
    }
}

impl<S: Written, P: Unpin> Stream for Events<S, P> {
    type Item = Event;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Event>> {
        loop {
            if self.is_syncing && self.delivered >= self.session.written() {
                self.is_syncing = false;
                return Poll::Ready(Some(Event::Synced));
            }

            match self.poll_item(cx) {
                Poll::Ready(Some(FeedItem::Event(Event::Synced))) => self.is_syncing = true,
                Poll::Ready(Some(FeedItem::Event(Event::Reset { rolled_back }))) => {
                    self.is_syncing = false;
                    return Poll::Ready(Some(Event::Reset { rolled_back }));
                }
                Poll::Ready(Some(FeedItem::Event(event))) => return Poll::Ready(Some(event)),
                Poll::Ready(Some(FeedItem::UpTo(revision))) => {
                    self.delivered = self.delivered.max(revision);
                }
                Poll::Ready(None) => return Poll::Ready(None),
                Poll::Pending => return Poll::Pending,
            }
        }
    }
}
