//! An outbound connection that multiplexes calls to the children of one other member.

use std::{
    collections::BTreeMap,
    io,
    sync::{
        Arc, Mutex, MutexGuard, OnceLock, PoisonError,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use bytes::{Bytes, BytesMut};
use pogo_core::{id::BootId, membership::Stream};
use tokio::{
    io::{AsyncReadExt, ReadHalf},
    runtime::Handle,
    sync::{Notify, oneshot},
    task::AbortHandle,
    time::sleep,
};

use super::{
    frame_writer::{FrameWriter, WriteError},
    wire::{self, RequestHeader, ResponseHeader},
};
use crate::{messages::response::Outcome, primitives::fifo_watch};

/// Reserved request number for heartbeats. A response to it shows that the other member is alive, and has its boot id
/// as the body.
pub(super) const HEARTBEAT: u64 = u64::MAX;
/// Time between heartbeats, and the time allowed for a response.
pub(super) const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(15);

/// Reserved response number by which a leaving member asks the caller to send no new requests, and to close the
/// connection once the pending ones are answered.
pub(super) const GO_AWAY: u64 = u64::MAX - 1;

/// If more requests than this are pending, new ones are written in batches.
const BATCH_THRESHOLD: usize = 4;

type Waiting = BTreeMap<u64, oneshot::Sender<(Outcome, Bytes)>>;

/// A connection to another member. Dropping it closes the stream.
#[derive(Debug)]
pub(super) struct Outbound {
    shared: Arc<Shared>,
    task: AbortHandle,
}

#[derive(Debug)]
struct Shared {
    out: FrameWriter,
    last: AtomicU64,
    /// Number of successful reads, used to detect a silent peer.
    reads: AtomicU64,
    /// Pending requests by number, or `None` once the stream has closed.
    waiting: Mutex<Option<Waiting>>,
    phase: fifo_watch::Sender<Phase>,
    /// Notified when the connection is closing and no request is pending.
    drained: Notify,
    process: OnceLock<BootId>,
}

/// Life cycle of a connection. It only moves forward.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Phase {
    /// The other member has not answered the first heartbeat yet.
    Connecting,
    Established,
    /// The connection takes no new requests.
    Closing,
}

/// The reason why a request got no response.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum SendError {
    /// The connection closed before the request was sent.
    ClosedBeforeSend,
    /// The connection closed after the request was sent, so the child may have read it.
    ClosedAfterSend,
    /// The send buffer is full, so the request was not sent.
    Full,
}

impl Outbound {
    pub(super) fn new(stream: Stream, runtime: &Handle) -> Self {
        let (reader, writer) = tokio::io::split(stream);
        let shared = Arc::new(Shared {
            out: FrameWriter::new(writer),
            last: AtomicU64::new(0),
            reads: AtomicU64::new(0),
            waiting: Mutex::new(Some(Waiting::new())),
            phase: fifo_watch::Sender::new(Phase::Connecting),
            drained: Notify::new(),
            process: OnceLock::new(),
        });

        let task_shared = Arc::clone(&shared);
        let task = runtime.spawn(async move {
            tokio::select! {
                biased;
                _ = task_shared.out.flush_loop() => {}
                _ = task_shared.read(reader) => {}
                () = task_shared.send_heartbeats() => {}
                () = task_shared.drained.notified() => {}
            }
            task_shared.close();
        });

        Self { shared, task: task.abort_handle() }
    }

    /// Returns the process at the other end of the connection. A member does not name it before its first join.
    pub(super) fn process(&self) -> Option<BootId> {
        self.shared.process.get().copied()
    }

    /// Returns true if the connection takes no new requests.
    pub(super) fn is_over(&self) -> bool {
        self.shared.is_closing()
    }

    /// Waits until the other member serves this connection. Returns false if it closes first.
    ///
    /// A leaving member drops connections that it has not accepted yet. A request sent earlier would then have an
    /// unknown outcome and could not be retried.
    pub(super) async fn established(&self) -> bool {
        let mut phase = self.shared.phase.subscribe();
        let reached = phase.wait_for(|phase| *phase != Phase::Connecting).await;
        reached.is_ok() && *phase.borrow() == Phase::Established
    }

    /// Sends a request and waits for its response.
    ///
    /// Dropping the future sends a cancellation to the other member.
    pub(super) async fn send(
        &self,
        header: impl FnOnce(u64) -> RequestHeader,
        body: &[u8],
    ) -> Result<(Outcome, Bytes), SendError> {
        let number = self.shared.last.fetch_add(1, Ordering::Relaxed);
        let (sender, answer) = oneshot::channel();
        let many = {
            let mut waiting = self.shared.lock();
            let waiting =
                waiting.as_mut().filter(|_| !self.is_over()).ok_or(SendError::ClosedBeforeSend)?;
            waiting.insert(number, sender);
            waiting.len() > BATCH_THRESHOLD
        };

        let mut guard = CancelGuard { shared: &self.shared, number, is_answered: false };
        if let Err(unsent) = self.shared.out.send(&header(number), body, !many) {
            guard.is_answered = true;
            drop(self.shared.remove(number));
            return Err(match unsent {
                WriteError::Full => SendError::Full,
                WriteError::Closed => SendError::ClosedBeforeSend,
            });
        }

        let answer = answer.await;
        guard.is_answered = true;
        answer.map_err(|_closed| SendError::ClosedAfterSend)
    }
}

impl Drop for Outbound {
    fn drop(&mut self) {
        self.task.abort();
        self.shared.close();
    }
}

impl Shared {
    fn is_closing(&self) -> bool {
        *self.phase.borrow() == Phase::Closing
    }

    fn advance(&self, to: Phase) {
        self.phase.send_if_modified(|phase| std::mem::replace(phase, to.max(*phase)) < to);
    }

    fn on_heartbeat(&self, body: &[u8]) {
        if let Ok(bits) = body.try_into() {
            self.process.get_or_init(|| BootId::from_random(u128::from_le_bytes(bits)));
        }
        self.advance(Phase::Established);
    }

    /// Removes a pending request, and ends a closing connection if none remains.
    fn remove(&self, number: u64) -> Option<oneshot::Sender<(Outcome, Bytes)>> {
        let mut waiting = self.lock();
        let waiting = waiting.as_mut()?;
        let caller = waiting.remove(&number);
        if waiting.is_empty() && self.is_closing() {
            self.drained.notify_one();
        }
        caller
    }

    async fn read(&self, mut reader: ReadHalf<Stream>) -> io::Result<()> {
        let mut buffer = BytesMut::with_capacity(8 * 1024);
        while reader.read_buf(&mut buffer).await? > 0 {
            self.reads.fetch_add(1, Ordering::Relaxed);
            while let Some((answer, body)) = wire::take(&mut buffer).map_err(io::Error::other)? {
                let ResponseHeader { number, outcome } = answer;
                match number {
                    HEARTBEAT => self.on_heartbeat(&body),
                    GO_AWAY => self.advance(Phase::Closing),
                    _ => {}
                }

                if let Some(caller) = self.remove(number) {
                    // The caller may have stopped waiting.
                    drop(caller.send((outcome, body)));
                }
            }
        }
        Ok(())
    }

    /// Sends heartbeats, and returns if nothing is received for a whole interval, for example after
    /// a power failure.
    async fn send_heartbeats(&self) {
        loop {
            let reads = self.reads.load(Ordering::Relaxed);
            // The read and write loops detect a closed stream.
            drop(self.out.send(&RequestHeader::Cancel { number: HEARTBEAT }, &[], true));
            sleep(HEARTBEAT_INTERVAL).await;
            if self.reads.load(Ordering::Relaxed) == reads {
                return;
            }
        }
    }

    /// Closes the connection and fails all pending requests.
    fn close(&self) {
        self.advance(Phase::Closing);
        self.out.close();
        let waiting = self.lock().take();
        drop(waiting);
    }

    /// Locks the state and ignores poisoning, because no update can be left half done.
    fn lock(&self) -> MutexGuard<'_, Option<Waiting>> {
        self.waiting.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A guard that cancels a pending request when it is dropped.
struct CancelGuard<'a> {
    shared: &'a Shared,
    number: u64,
    is_answered: bool,
}

impl Drop for CancelGuard<'_> {
    fn drop(&mut self) {
        if self.is_answered {
            return;
        }
        if self.shared.remove(self.number).is_some() {
            // If the stream has closed, the request is already cancelled.
            drop(self.shared.out.send(&RequestHeader::Cancel { number: self.number }, &[], true));
        }
    }
}
