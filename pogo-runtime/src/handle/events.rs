//! The cluster event stream and per-child watches (R27).
//!
//! The stream starts with a consistent snapshot. A reader that lags is notified and receives a new
//! snapshot. Applying the events to the latest snapshot therefore always yields the node's current
//! state (invariant L8).

use std::sync::{Arc, Mutex};

use futures_core::Stream;
use futures_util::stream;
use pogo_core::node::{ChildInfo, Event};
use tokio::sync::{mpsc, oneshot};

use crate::{
    messages::{
        command::Command,
        events::{
            Snapshot, Subscription,
            filter::{EventFilter, SharedFilter},
            queue::{Missed, Reader},
        },
    },
    primitives::fifo_watch,
};

/// An item of the [`Events`] stream.
#[derive(Debug, Clone)]
#[non_exhaustive]
#[cfg_attr(
    target_pointer_width = "64",
    expect(clippy::large_enum_variant, reason = "nearly every item is an event")
)]
pub enum EventItem {
    /// The full current state, which replaces any state built from earlier items. Sent first, and
    /// after each `Lagged`.
    Snapshot(Snapshot),
    /// An event that happened after the latest snapshot.
    Event(Event),
    /// The reader fell too far behind and missed events. A snapshot follows. The limit is 4,096
    /// events or the number of children, whichever is greater.
    Lagged {
        /// The number of missed events.
        missed: u64,
    },
}

/// A supervisor's event stream. It does not keep the supervisor alive.
///
/// # Examples
/// ```
/// # use pogo_runtime::{EventItem, Events};
/// async fn print_events(mut events: Events) {
///     while let Some(item) = events.next().await {
///         match item {
///             EventItem::Snapshot(state) => println!("{} children", state.children.len()),
///             EventItem::Event(event) => println!("{event:?}"),
///             _ => {}
///         }
///     }
/// }
/// ```
#[derive(Debug)]
pub struct Events {
    commands: mpsc::WeakUnboundedSender<Command>,
    filter: Option<SharedFilter>,
    state: State,
}

#[derive(Debug)]
enum State {
    Idle,
    Asked(oneshot::Receiver<Subscription>),
    Live(Reader),
}

impl Events {
    pub(super) const fn new(commands: mpsc::WeakUnboundedSender<Command>) -> Self {
        Self { commands, filter: None, state: State::Idle }
    }

    /// Waits for the next item. Returns `None` once the supervisor has stopped.
    ///
    /// # Cancel safety
    /// This method is cancel safe.
    pub async fn next(&mut self) -> Option<EventItem> {
        self.find(|_| true).await
    }

    /// Like [`next`](Self::next), but skips events that do not match the predicate, without cloning
    /// them. The predicate sees each event once, in order. Snapshots and `Lagged` are never
    /// skipped.
    ///
    /// # Cancel safety
    /// This method is cancel safe: no matching event is lost.
    pub async fn find(&mut self, mut predicate: impl FnMut(&Event) -> bool) -> Option<EventItem> {
        loop {
            match &mut self.state {
                State::Idle => {
                    let (reply, asked) = oneshot::channel();
                    self.commands
                        .upgrade()?
                        .send(Command::Subscribe(self.filter.clone(), reply))
                        .ok()?;
                    self.state = State::Asked(asked);
                }
                State::Asked(asked) => {
                    let Subscription { snapshot, events } = asked.await.ok()?;
                    self.state = State::Live(events);
                    return Some(EventItem::Snapshot(snapshot));
                }
                State::Live(events) => match events.find(&mut predicate).await {
                    Ok(event) => return event.map(EventItem::Event),
                    Err(Missed(missed)) => {
                        self.state = State::Idle;
                        return Some(EventItem::Lagged { missed });
                    }
                },
            }
        }
    }

    /// Converts this into a `Stream`.
    pub fn into_stream(self) -> impl Stream<Item = EventItem> + Send + 'static {
        stream::unfold(self, |mut events| async move {
            let item = events.next().await?;
            Some((item, events))
        })
    }
}

/// Watches the status of one child, starting with its current status. It does not keep the
/// supervisor alive.
#[derive(Debug)]
pub struct ChildWatch {
    values: fifo_watch::Receiver<Option<ChildInfo>>,
}

impl ChildWatch {
    pub(super) fn new(mut values: fifo_watch::Receiver<Option<ChildInfo>>) -> Self {
        values.mark_changed();
        Self { values }
    }

    /// Waits until [`latest`](Self::latest) has an unseen value. Intermediate values may be
    /// skipped. Returns `false` once the supervisor has stopped.
    ///
    /// # Cancel safety
    /// This method is cancel safe.
    pub async fn changed(&mut self) -> bool {
        self.values.changed().await.is_ok()
    }

    /// Returns the child's current status, or `None` if the child does not exist.
    pub fn latest(&self) -> Option<ChildInfo> {
        self.values.borrow().clone()
    }

    /// Converts this into a `Stream` that ends when the supervisor stops.
    pub fn into_stream(self) -> impl Stream<Item = Option<ChildInfo>> + Send + 'static {
        stream::unfold(self, |mut watch| async move {
            watch.changed().await.then(|| {
                let value = watch.values.borrow_and_update().clone();
                (value, watch)
            })
        })
    }
}

/// Restarts the stream with a filter that runs on the driver thread. Rejected events neither
/// wake the reader nor count towards its lag.
#[must_use]
pub fn filter_events(events: Events, filter: impl EventFilter) -> Events {
    Events { filter: Some(Arc::new(Mutex::new(filter))), ..Events::new(events.commands) }
}
