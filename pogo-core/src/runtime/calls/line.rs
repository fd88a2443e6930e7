//! An outbound connection that multiplexes calls to the children of one other member.

use std::{
    collections::BTreeMap,
    io,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use bytes::{Bytes, BytesMut};
use tokio::{
    io::{AsyncReadExt, ReadHalf},
    runtime::Handle,
    sync::{Notify, oneshot, watch},
    task::AbortHandle,
    time::sleep,
};

use super::{
    out::{Out, Unsent},
    wire::{self, Answer, Outcome, Question},
};
use crate::membership::Stream;

/// Reserved request number for heartbeats. A response to it shows that the other member is alive.
pub(super) const PULSE: u64 = u64::MAX;
/// Time between heartbeats, and the time allowed for a response.
pub(super) const PULSE_EVERY: Duration = Duration::from_secs(15);

/// Reserved response number by which a leaving member asks the caller to send no new requests, and to close the
/// connection once the pending ones are answered. Older releases ignore it.
pub(super) const GO_AWAY: u64 = u64::MAX - 1;

/// If more requests than this are pending, new ones are written in batches.
const MANY: usize = 4;

type Waiting = BTreeMap<u64, oneshot::Sender<(Outcome, Bytes)>>;

/// A connection to another member. Dropping it closes the stream.
#[derive(Debug)]
pub(super) struct Line {
    shared: Arc<Shared>,
    task: AbortHandle,
}

#[derive(Debug)]
struct Shared {
    out: Out,
    last: AtomicU64,
    /// Number of successful reads, used to detect a silent peer.
    heard: AtomicU64,
    /// Pending requests by number, or `None` once the stream has closed.
    waiting: Mutex<Option<Waiting>>,
    phase: watch::Sender<Phase>,
    /// Notified when the connection is closing and no request is pending.
    drained: Notify,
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
pub(super) enum Broken {
    /// The connection closed before the request was sent.
    Before,
    /// The connection closed after the request was sent, so the child may have read it.
    After,
    /// The send buffer is full, so the request was not sent.
    Full,
}

impl Line {
    pub(super) fn new(stream: Stream, runtime: &Handle) -> Self {
        let (reader, writer) = tokio::io::split(stream);
        let shared = Arc::new(Shared {
            out: Out::new(writer),
            last: AtomicU64::new(0),
            heard: AtomicU64::new(0),
            waiting: Mutex::new(Some(Waiting::new())),
            phase: watch::Sender::new(Phase::Connecting),
            drained: Notify::new(),
        });
        let both = Arc::clone(&shared);
        let task = runtime.spawn(async move {
            tokio::select! {
                _ = both.out.write_rest() => {}
                _ = both.read(reader) => {}
                () = both.listen() => {}
                () = both.drained.notified() => {}
            }
            both.close();
        });
        Self { shared, task: task.abort_handle() }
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
        reached.is_ok_and(|phase| *phase == Phase::Established)
    }

    /// Sends a request and waits for its response.
    ///
    /// Dropping the future sends a cancellation to the other member.
    pub(super) async fn ask(
        &self,
        question: impl FnOnce(u64) -> Question,
        body: &[u8],
    ) -> Result<(Outcome, Bytes), Broken> {
        let number = self.shared.last.fetch_add(1, Ordering::Relaxed);
        let (sender, answer) = oneshot::channel();
        let many = {
            let mut waiting = self.shared.lock();
            let waiting = waiting.as_mut().filter(|_| !self.is_over()).ok_or(Broken::Before)?;
            waiting.insert(number, sender);
            waiting.len() > MANY
        };
        let mut open = Open { shared: &self.shared, number, is_answered: false };
        if let Err(unsent) = self.shared.out.send(&question(number), body, !many) {
            open.is_answered = true;
            drop(self.shared.remove(number));
            return Err(match unsent {
                Unsent::Full => Broken::Full,
                Unsent::Closed => Broken::Before,
            });
        }
        let answer = answer.await;
        open.is_answered = true;
        answer.map_err(|_closed| Broken::After)
    }
}

impl Drop for Line {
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
        self.phase.send_modify(|phase| *phase = to.max(*phase));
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
        let mut came = BytesMut::with_capacity(8 * 1024);
        while reader.read_buf(&mut came).await? > 0 {
            self.heard.fetch_add(1, Ordering::Relaxed);
            while let Some((answer, body)) = wire::take(&mut came).map_err(io::Error::other)? {
                let Answer { number, outcome } = answer;
                match number {
                    PULSE => self.advance(Phase::Established),
                    GO_AWAY => self.advance(Phase::Closing),
                    _ => {}
                }
                if let Some(asker) = self.remove(number) {
                    // The caller may have stopped waiting.
                    drop(asker.send((outcome, body)));
                }
            }
        }
        Ok(())
    }

    /// Sends heartbeats, and returns if nothing is received for a whole interval, for example after
    /// a power failure.
    async fn listen(&self) {
        loop {
            let heard = self.heard.load(Ordering::Relaxed);
            // The read and write loops detect a closed stream.
            drop(self.out.send(&Question::Cancel { number: PULSE }, &[], true));
            sleep(PULSE_EVERY).await;
            if self.heard.load(Ordering::Relaxed) == heard {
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
struct Open<'a> {
    shared: &'a Shared,
    number: u64,
    is_answered: bool,
}

impl Drop for Open<'_> {
    fn drop(&mut self) {
        if self.is_answered {
            return;
        }
        if self.shared.remove(self.number).is_some() {
            // If the stream has closed, the request is already cancelled.
            drop(self.shared.out.send(&Question::Cancel { number: self.number }, &[], true));
        }
    }
}
