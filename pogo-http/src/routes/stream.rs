//! Server-sent event streams, with a bounded queue per client.
//!
//! Each stream starts with a snapshot. A client that falls behind receives a lag notice and a new
//! snapshot, which replaces its state. Slow clients therefore never block the supervisor (R27).

use std::{collections::BTreeSet, future::pending, time::Duration};

use axum::{
    body::{Body, Bytes},
    http::{
        StatusCode,
        header::{CACHE_CONTROL, CONTENT_TYPE},
    },
    response::{IntoResponse, Response},
};
use futures_util::stream;
use pogo_core::{
    id::Kind,
    node::{Ending, Event},
};
use pogo_runtime::{EventItem, Events, Snapshot, Supervisor, internal};
use tokio::{
    sync::{OwnedSemaphorePermit, mpsc},
    time::{Instant, sleep_until, timeout},
};

use crate::{
    Interface, LOG,
    error::ApiError,
    limits,
    server::{concurrency::Limiter, connection::with_guard},
};

/// Keep-alive interval. It stops proxies from closing an idle stream and detects disconnects.
const KEEP_ALIVE: Duration = Duration::from_secs(15);

/// The separator between two server-sent events in one chunk.
pub(crate) const SEPARATOR: &[u8] = b"\n\ndata: ";

/// Encodes the messages of a stream. Methods return the JSON for one message, or an empty vector to
/// send nothing.
pub(crate) trait Encoder: Send + Sync + 'static {
    /// Whether the stream includes the final outcomes of removed children.
    const ENDINGS: bool;

    /// Receives the kinds of entities before each snapshot, and before each event about a member.
    fn set_entity_kinds(&mut self, kinds: BTreeSet<Kind>);

    /// Encodes a snapshot as one message, or as several separated by [`SEPARATOR`].
    fn begin(&mut self, snapshot: Snapshot) -> Vec<u8>;

    /// Encodes an event, or buffers it until [`due`](Self::due).
    fn take(&mut self, event: &Event, ending: Option<Ending>) -> Vec<u8>;

    /// Encodes a notice that the client missed `missed` events.
    fn lag(&mut self, missed: u64) -> Vec<u8>;

    /// Returns when the buffered events should be flushed.
    fn due(&self) -> Option<Instant> {
        None
    }

    /// Encodes and clears the buffered events.
    fn flush(&mut self) -> Vec<u8> {
        Vec::new()
    }
}

/// A chunk queued for a client.
#[derive(Debug)]
struct Chunk {
    text: Bytes,
    /// The concurrency permit, held only for large snapshots.
    permit: Option<OwnedSemaphorePermit>,
}

/// Returns a streaming response that ends when the client disconnects or the supervisor stops.
pub(crate) fn respond(api: &Interface, encoder: impl Encoder) -> Result<Response, ApiError> {
    let supervisor = api.supervisor()?.clone();
    let Some(permit) = api.streams().try_acquire() else {
        let max = limits::EVENT_STREAMS;
        let error =
            format!("too many open log and event streams (limit {max}): close one and retry");
        return Err(ApiError::new(StatusCode::SERVICE_UNAVAILABLE, "too_many_streams", error));
    };
    let (reader, waiting) = mpsc::channel(limits::EVENT_QUEUE);
    tokio::spawn(
        Forwarder { supervisor, snapshots: api.snapshots().clone(), reader, encoder }.run(),
    );
    Ok(body(waiting, permit))
}

fn body(waiting: mpsc::Receiver<Chunk>, permit: OwnedSemaphorePermit) -> Response {
    // Release the previous chunk's permit on the next poll, when that chunk has been written.
    let chunk = stream::unfold((waiting, None), |(mut waiting, last)| async move {
        let next = timeout(KEEP_ALIVE, waiting.recv()).await;
        drop::<Option<OwnedSemaphorePermit>>(last);
        let Chunk { text, permit } = match next {
            Ok(chunk) => chunk?,
            Err(_quiet) => Chunk { text: Bytes::from_static(b":\n\n"), permit: None },
        };
        Some((Ok::<_, !>(text), (waiting, permit)))
    });
    let headers = [(CONTENT_TYPE, "text/event-stream"), (CACHE_CONTROL, "no-cache")];
    (headers, with_guard(Body::from_stream(chunk), permit)).into_response()
}

/// Forwards supervisor events to one client's queue.
#[derive(Debug)]
struct Forwarder<F> {
    supervisor: Supervisor<()>,
    snapshots: Limiter,
    reader: mpsc::Sender<Chunk>,
    encoder: F,
}

/// The reason why forwarding stopped.
#[derive(Debug)]
enum Pause {
    /// The client disconnected or the supervisor stopped.
    End,
    /// The client fell behind and missed events.
    Behind { missed: u64 },
}

impl<F: Encoder> Forwarder<F> {
    async fn run(mut self) {
        loop {
            // If no snapshot permit becomes free in time, keep waiting.
            let Ok(permit) = self.snapshots.acquire().await else { continue };
            let mut events = self.supervisor.events();
            let Pause::Behind { missed } = self.forward(&mut events, permit).await else { return };
            let Some(missed) = self.catch_up(&mut events, missed).await else { return };
            let lagged = chunk(&self.encoder.lag(missed), None);
            if self.reader.send(lagged).await.is_err() {
                return;
            }
        }
    }

    /// Forwards a snapshot and the events after it, until the client lags or the stream ends.
    async fn forward(&mut self, events: &mut Events, permit: OwnedSemaphorePermit) -> Pause {
        let mut permit = Some(permit);
        loop {
            let item = tokio::select! {
                item = events.next() => item,
                () = self.reader.closed() => None,
                () = until(self.encoder.due()) => {
                    let encoded = self.encoder.flush();
                    if let Some(pause) = self.send(&encoded, None) {
                        return pause;
                    }
                    continue;
                }
            };
            if matches!(item, Some(EventItem::Snapshot(_) | EventItem::Event(Event::Member(_))))
                && let Ok(kinds) =
                    internal::inspect(&self.supervisor, |node| node.entity_kinds()).await
            {
                self.encoder.set_entity_kinds(kinds);
            }
            let encoded = match item {
                None => return Pause::End,
                Some(EventItem::Lagged { missed }) => return Pause::Behind { missed },
                Some(EventItem::Snapshot(snapshot)) => self.encoder.begin(snapshot),
                Some(EventItem::Event(event)) => {
                    let ending = if let Event::ChildGone { id } = &event
                        && F::ENDINGS
                    {
                        self.supervisor.ending(id).await.ok().flatten()
                    } else {
                        None
                    };
                    self.encoder.take(&event, ending)
                }
                Some(_) => continue,
            };
            if let Some(pause) = self.send(&encoded, permit.take()) {
                return pause;
            }
        }
    }

    fn send(&self, encoded: &[u8], permit: Option<OwnedSemaphorePermit>) -> Option<Pause> {
        if encoded.is_empty() {
            return None;
        }
        match self.reader.try_send(chunk(encoded, permit)) {
            Ok(()) => None,
            Err(mpsc::error::TrySendError::Full(_)) => Some(Pause::Behind { missed: 1 }),
            Err(mpsc::error::TrySendError::Closed(_)) => Some(Pause::End),
        }
    }

    /// Waits until the client has emptied its queue and returns the number of missed events.
    /// Returns `None` if the client disconnected or the supervisor stopped.
    async fn catch_up(&self, events: &mut Events, mut missed: u64) -> Option<u64> {
        loop {
            tokio::select! {
                room = self.reader.reserve_many(limits::EVENT_QUEUE) => {
                    return room.is_ok().then_some(missed);
                }
                item = events.next() => {
                    missed += if let EventItem::Lagged { missed } = item? { missed } else { 1 };
                }
            }
        }
    }
}

async fn until(due: Option<Instant>) {
    match due {
        Some(due) => sleep_until(due).await,
        None => pending().await,
    }
}

fn chunk(encoded: &[u8], permit: Option<OwnedSemaphorePermit>) -> Chunk {
    let text: Bytes = [b"data: ".as_slice(), encoded, b"\n\n"].concat().into();
    let permit = permit.filter(|_| text.len() as u64 > limits::SMALL_RESPONSE_BYTES);
    Chunk { text, permit }
}

/// Serializes `value` as JSON. On failure, logs an error and returns an empty vector.
pub(crate) fn json(value: &impl serde::Serialize) -> Vec<u8> {
    serde_json::to_vec(value).unwrap_or_else(|error| {
        tracing::error!(target: LOG, %error, "failed to serialize an event as JSON");
        Vec::new()
    })
}
