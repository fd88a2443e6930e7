//! Renews this member's hold, through its guardian or through the store.

use std::{collections::VecDeque, future::pending, io, pin::pin, sync::Arc, time::Duration};

use futures_util::{
    FutureExt, StreamExt,
    future::BoxFuture,
    stream::{FuturesUnordered, unfold},
};
use pogo_backend::{
    guardian::{Holder, Ping, Write},
    store::lock,
};
use pogo_core::{
    membership::{MembershipError, Stream},
    time::Timestamp,
};
use tokio::{
    io::{ReadHalf, split},
    sync::mpsc,
};

use super::{Context, Obstacle, search::Search, wire};
use crate::calls::{LOG, watch::view::Target};

/// Further writes are dropped, so that they cannot pile up in a stalled store. This many take one `failover` to send.
const MAX_PENDING_WRITES: usize = 8;

/// Begins the hold at once, so that no strict run relies on the whole lease. The future renews it until the session ends.
pub(super) fn hold<L, D, F>(
    context: Arc<Context>,
    failover: Duration,
    lease: L,
    dial: D,
) -> impl Future<Output = ()>
where
    L: Fn() -> Option<Timestamp>,
    D: Fn(Target) -> F,
    F: Future<Output = io::Result<Stream>>,
{
    let holder = Holder::new(context.now(), failover, context.view.borrow().ttl);
    context.store.deadline().set(holder.deadline());
    context.report(Some(Obstacle::NoPeer));

    let member = Member { context, failover, holder, link: None, has_lapsed: false };
    member.run(lease, Search::new(failover, dial))
}

struct Member {
    context: Arc<Context>,
    failover: Duration,
    holder: Holder,
    link: Option<Link>,
    /// Whether the current lapse of the hold has been logged.
    has_lapsed: bool,
}

enum Input {
    Answer(io::Result<(Timestamp, Option<Obstacle>)>),
    Written(Write, Result<(), MembershipError>),
    Opened(Stream),
    Timer,
}

impl Member {
    async fn run<D: Fn(Target) -> F, F: Future<Output = io::Result<Stream>>>(
        mut self,
        lease: impl Fn() -> Option<Timestamp>,
        search: Search<D>,
    ) {
        let shared = Arc::clone(&self.context);
        let context = &*shared;
        let mut writes = FuturesUnordered::new();
        let mut guardians = pin!(unfold(search, move |mut search| async move {
            Some((search.find(context).await, search))
        }));

        loop {
            if let Some(write) = self.poll().filter(|_| writes.len() < MAX_PENDING_WRITES) {
                let raising = context.store.raise(write.counter);
                writes.push(raising.map(move |result| Input::Written(write, result)));
            }

            // The link comes first, so that the guardian usually learns a counter before the store does.
            let next_poll = self.holder.next_poll();
            let input = tokio::select! {
                biased;
                answer = next_answer(self.link.as_mut()) => Input::Answer(answer),
                Some(written) = writes.next() => written,
                Some(stream) = guardians.next(), if self.holder.needs_guardian() => Input::Opened(stream),
                () = context.sleep_until(next_poll.unwrap_or_default()), if next_poll.is_some() => Input::Timer,
            };

            let now = context.now();
            self.log_lapse(now);
            match input {
                Input::Answer(Ok((sent, obstacle))) => self.on_answer(now, sent, obstacle),
                Input::Answer(Err(_)) => self.holder.on_closed(now),
                Input::Written(_, Err(MembershipError::SessionEnded)) => return,
                Input::Written(write, result) => self.on_written(now, write, &result),
                Input::Opened(stream) => {
                    // The lease is renewed on this thread, so it cannot advance before `poll` has set the deadline.
                    let Some(lease) = lease() else { return };
                    self.holder.on_opened(now, lease);
                    self.link = Some(Link::new(stream));
                }
                Input::Timer => {}
            }
        }
    }

    /// Publishes the deadline and sends a ping that is due. Returns a write that is due.
    fn poll(&mut self) -> Option<Write> {
        let now = self.context.now();
        let requests = self.holder.poll(now);
        self.context.store.deadline().set(self.holder.deadline());

        if !self.holder.has_stream() && self.link.take().is_some() {
            lock(&self.context.status).obstacle.get_or_insert(Obstacle::Unreachable.describe());
        }
        if let Some((link, ping)) = self.link.as_mut().zip(requests.ping) {
            link.send(now, ping);
        }
        requests.write
    }

    fn on_answer(&mut self, now: Timestamp, sent: Timestamp, obstacle: Option<Obstacle>) {
        let age = self.holder.on_answer(now, sent, obstacle.is_none());
        self.record(age);

        let is_long = self.holder.deadline() > now + self.failover;
        self.context.report(obstacle.or_else(|| is_long.then_some(Obstacle::LongHold)));
    }

    fn on_written(&mut self, now: Timestamp, write: Write, result: &Result<(), MembershipError>) {
        match result {
            Ok(()) => {
                let age = self.holder.on_confirmed(now, write);
                self.record(age);
            }
            Err(_) if self.holder.has_stream() => {}
            Err(MembershipError::Unsupported { .. }) => {
                self.context.report(Some(Obstacle::NoCounters));
            }
            Err(_) => self.context.report(Some(Obstacle::StoreError)),
        }
    }

    fn record(&self, age: Option<Duration>) {
        if let Some(age) = age {
            lock(&self.context.status).ages.take(age);
        }
    }

    /// Strict children begin to stop a fifth of `failover` before the deadline.
    fn log_lapse(&mut self, now: Timestamp) {
        let has_lapsed = now + self.failover / 5 >= self.holder.deadline();
        if has_lapsed && !self.has_lapsed {
            tracing::warn!(
                target: LOG, failover = ?self.failover,
                "this member's hold is lapsing, so its singletons stop: it has stalled, or neither its guardian nor the store \
                 has answered; if this recurs, raise `failover`"
            );
        }
        self.has_lapsed = has_lapsed;
    }
}

/// The member's end of a stream.
struct Link {
    reader: ReadHalf<Stream>,
    pings: mpsc::UnboundedSender<Ping>,
    /// Sends the pings, so that a full socket blocks nothing else.
    writer: BoxFuture<'static, io::Error>,
    /// When each unanswered ping was sent.
    unanswered: VecDeque<Timestamp>,
}

impl Link {
    fn new(stream: Stream) -> Self {
        let (reader, mut write_half) = split(stream);
        let (pings, mut queue) = mpsc::unbounded_channel();

        let writer = async move {
            while let Some(ping) = queue.recv().await {
                if let Err(error) = wire::send_ping(&mut write_half, ping).await {
                    return error;
                }
            }
            io::ErrorKind::BrokenPipe.into()
        };
        Self { reader, pings, writer: writer.boxed(), unanswered: VecDeque::new() }
    }

    fn send(&mut self, now: Timestamp, ping: Ping) {
        if self.pings.send(ping).is_ok() {
            self.unanswered.push_back(now);
        }
    }
}

/// Returns the next answer, and when its ping was sent. After an error, the link must be dropped.
///
/// # Cancel safety
/// This function is cancel safe.
async fn next_answer(link: Option<&mut Link>) -> io::Result<(Timestamp, Option<Obstacle>)> {
    let Some(link) = link else { return pending().await };

    let obstacle = tokio::select! {
        biased;
        error = &mut link.writer => return Err(error),
        answer = wire::read_answer(&mut link.reader) => answer?,
    };
    Ok((link.unanswered.pop_front().ok_or(io::ErrorKind::InvalidData)?, obstacle))
}
