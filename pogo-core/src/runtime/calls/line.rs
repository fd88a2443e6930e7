//! A stream over which this member asks for children of another.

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

/// The number of a question that nobody asks: its answer shows that the other end lives.
pub(super) const PULSE: u64 = u64::MAX;
/// How often that is looked at.
pub(super) const PULSE_EVERY: Duration = Duration::from_secs(15);

/// Reserved response number by which a leaving member asks the caller to send no new requests, and to close the
/// connection once the pending ones are answered. Older releases ignore it.
pub(super) const GO_AWAY: u64 = u64::MAX - 1;

/// From so many on that wait, questions go out together.
const MANY: usize = 4;

type Waiting = BTreeMap<u64, oneshot::Sender<(Outcome, Bytes)>>;

/// A stream to another member; it closes when this is dropped.
#[derive(Debug)]
pub(super) struct Line {
    shared: Arc<Shared>,
    task: AbortHandle,
}

#[derive(Debug)]
struct Shared {
    out: Out,
    last: AtomicU64,
    /// How often something has come.
    heard: AtomicU64,
    /// `None` once the stream has ended.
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

/// Why a question has no answer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Broken {
    /// The stream has ended, before anything was sent.
    Before,
    /// After that: the question may have been read.
    After,
    /// So much waits to be sent that this was not.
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

    /// Asks, and waits for the answer.
    ///
    /// Dropping the future tells the other member that nobody waits.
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
                    // Who asked may have gone.
                    drop(asker.send((outcome, body)));
                }
            }
        }
        Ok(())
    }

    /// Returns once the other end says nothing any more, as after a power cut.
    async fn listen(&self) {
        loop {
            let heard = self.heard.load(Ordering::Relaxed);
            // Where the stream has ended the others return.
            drop(self.out.send(&Question::Cancel { number: PULSE }, &[], true));
            sleep(PULSE_EVERY).await;
            if self.heard.load(Ordering::Relaxed) == heard {
                return;
            }
        }
    }

    /// Whoever waits learns that no answer will come.
    fn close(&self) {
        self.advance(Phase::Closing);
        self.out.close();
        let waiting = self.lock().take();
        drop(waiting);
    }

    /// What a panic left behind is still whole: all is changed in single steps.
    fn lock(&self) -> MutexGuard<'_, Option<Waiting>> {
        self.waiting.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A question without its answer.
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
            // Where the stream has ended there is nobody to tell.
            drop(self.shared.out.send(&Question::Cancel { number: self.number }, &[], true));
        }
    }
}
