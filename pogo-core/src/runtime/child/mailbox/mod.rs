//! The queue of unread requests of a run, and the handles used to reply to them.

mod backlog;
mod idle;
mod in_progress;
mod losses;
mod overload;
pub(super) mod responsiveness;

use std::{
    any::{Any, TypeId},
    collections::VecDeque,
    fmt,
    sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError, Weak},
    time::Duration,
};

use bytes::Bytes;
use serde::Serialize;
use tokio::{
    sync::{Notify, oneshot},
    time::{Instant, sleep, timeout_at},
};

use self::{
    backlog::BacklogBudget,
    idle::IdleTimer,
    in_progress::{InProgress, Progress},
    losses::Losses,
    overload::{Load, Timing},
    responsiveness::Responsiveness,
};
use super::{definition::Callable, reason::shorten, run::Run};
use crate::{
    id::FencingToken,
    node::{ALARM_OVERDUE, StopReason},
    runtime::messages::{
        notice::Notice,
        problem::Topic,
        response::{LocalResult, Outcome, Replied, Unread},
    },
    spec::limits,
};

/// A bounded FIFO queue of requests for one run.
#[derive(Default)]
pub(in crate::runtime) struct Mailbox {
    queue: Mutex<Queue>,
    arrived: Notify,
    /// Signalled while a stop waits for requests, whenever that wait may have changed.
    progressed: Notify,
    /// Set only if the child stops when it is idle.
    idle: OnceLock<IdleTimer>,
}

#[derive(Default)]
struct Queue {
    waiting: VecDeque<(u64, Envelope)>,
    /// Total size of the queued JSON requests in bytes.
    bytes: usize,
    last: u64,
    in_progress: InProgress,
    responsiveness: Responsiveness,
    load: Load,
    losses: Losses,
    is_closed: bool,
    /// Whether the run reads with `next_request`.
    closes_at_stop: bool,
    /// Set once the run has been asked to stop.
    stopping: Option<Box<BacklogBudget>>,
}

impl Queue {
    /// Returns whether the run has begun to read, and is not about to stop. Only then is a backlog its own fault.
    fn is_serving(&self) -> bool {
        self.responsiveness.has_begun()
            && !self.is_closed
            && self.stopping.is_none()
            && !self.in_progress.is_awaited()
    }

    /// Removes and returns the requests that `keeps` rejects. It is called in the order of the queue.
    fn retain(&mut self, mut keeps: impl FnMut(&Envelope) -> bool) -> Returned {
        let waiting = std::mem::take(&mut self.waiting).into_iter();
        let (kept, removed) = waiting.partition(|(_, envelope)| keeps(envelope));
        self.waiting = kept;
        self.bytes = self.waiting.iter().map(|(_, envelope)| envelope.bytes()).sum();
        Returned(removed)
    }

    /// Removes the calls that an overloaded run cannot answer in time.
    fn shed(&mut self, now: Instant) -> Returned {
        let timings = self.waiting.iter().map(|(_, envelope)| envelope.timing());
        match self.load.examine(now, timings) {
            Some(mut admission) => self.retain(|envelope| admission.admits(envelope.timing())),
            None => Returned::default(),
        }
    }

    /// Removes the next request and marks it as in progress, unless a stop forbids that.
    fn pop(&mut self, now: Instant) -> Option<(u64, Envelope)> {
        let may_read = self.in_progress.allows_read(|| now);
        let next = if may_read { self.waiting.pop_front() } else { None };
        let Some((number, envelope)) = next else {
            self.load = Load::default();
            return None;
        };
        let deadline = envelope.timing().map(|it| it.deadline);
        // An expired call is skipped, so it says nothing about the run's pace.
        if deadline.is_none_or(|it| it > now) {
            self.load.on_read(now);
        }
        self.in_progress.begin(number, deadline);
        self.bytes -= envelope.bytes();
        Some((number, envelope))
    }
}

/// A queued request and its caller's deadline.
pub(in crate::runtime) struct Envelope {
    queued: Instant,
    deadline: Instant,
    payload: Payload,
}

pub(in crate::runtime) enum Payload {
    /// A typed request from a local caller.
    Value(Box<dyn ErasedRequest>),
    /// A JSON request and the handle for its response.
    Json(Bytes, Responder),
}

/// A type-erased [`TypedRequest`].
pub(in crate::runtime) trait ErasedRequest: Send {
    /// Returns true if the request is for this child type. The kind name is not enough, because two
    /// types can share it.
    fn is_for(&self, kind: TypeId) -> bool;
    fn is_cast(&self) -> bool;
    fn into_any(self: Box<Self>) -> Box<dyn Any + Send>;
    fn reject(self: Box<Self>, why: Unread);
}

/// A typed request and its reply channel. A cast has no channel.
pub(in crate::runtime) struct TypedRequest<C: Callable> {
    pub(in crate::runtime) request: C::Request,
    pub(in crate::runtime) responder: Option<oneshot::Sender<LocalResult<C::Reply>>>,
}

impl<C: Callable> ErasedRequest for TypedRequest<C> {
    fn is_for(&self, kind: TypeId) -> bool {
        kind == TypeId::of::<C>()
    }

    fn is_cast(&self) -> bool {
        self.responder.is_none()
    }

    fn into_any(self: Box<Self>) -> Box<dyn Any + Send> {
        self
    }

    fn reject(self: Box<Self>, why: Unread) {
        if let Some(responder) = self.responder {
            // The caller may have stopped waiting.
            drop(responder.send(Err(why)));
        }
    }
}

impl Mailbox {
    /// Appends a request and returns the sequence number with which it can be withdrawn.
    pub(in crate::runtime) fn put(
        &self,
        run: &Arc<Run>,
        envelope: Envelope,
    ) -> Result<u64, Unread> {
        let bytes = envelope.bytes();
        let refusal = {
            let mut queue = self.lock();
            if queue.is_closed {
                Unread::NotHere
            } else if queue.waiting.len() >= limits::CALLS_WAITING
                || queue.bytes + bytes > limits::CALL_BYTES_WAITING
            {
                Unread::Busy
            } else {
                queue.last += 1;
                queue.bytes += bytes;
                queue.responsiveness.on_arrival(|| envelope.queued);
                let number = queue.last;
                queue.waiting.push_back((number, envelope));
                self.unlock(queue);
                self.arrived.notify_one();
                return Ok(number);
            }
        };
        envelope.reject(refusal.clone());
        self.count_losses(run, usize::from(refusal == Unread::Busy));
        Err(refusal)
    }

    /// Returns the number of requests that have been queued so far.
    fn received(&self) -> u64 {
        self.lock().last
    }

    pub(super) fn is_hung(&self) -> bool {
        self.lock().responsiveness.is_hung
    }

    pub(super) fn has_sustained_losses(&self) -> bool {
        self.lock().losses.are_sustained()
    }

    pub(super) fn has_served(&self) -> bool {
        self.lock().responsiveness.has_served
    }

    /// Closes the mailbox if it has received exactly `received` requests, and all are answered. Returns whether it did.
    fn close_if_unused(&self, received: u64) -> bool {
        let mut queue = self.lock();
        let is_unused =
            queue.last == received && queue.waiting.is_empty() && queue.in_progress.is_empty();
        queue.is_closed |= is_unused;
        is_unused
    }

    /// Removes a request whose caller has stopped waiting. Returns false if it is no longer queued.
    pub(in crate::runtime) fn withdraw(&self, run: &Arc<Run>, number: u64) -> bool {
        let now = Instant::now();
        let (taken, deadline, is_hung) = {
            let mut queue = self.lock();
            let at = queue.waiting.binary_search_by_key(&number, |(number, _)| *number);
            let taken = at.ok().and_then(|at| queue.waiting.remove(at));
            queue.bytes -= taken.as_ref().map_or(0, |(_, envelope)| envelope.bytes());
            let unread_until = taken.as_ref().map(|(_, envelope)| envelope.deadline);
            let deadline = queue.in_progress.abandon(number).or(unread_until);
            let is_hung = !queue.is_closed && queue.responsiveness.on_withdrawal(now);
            self.unlock(queue);
            (taken, deadline, is_hung)
        };
        if is_hung {
            run.report_hang();
        }
        self.count_losses(run, usize::from(deadline.is_some_and(|it| losses::is_timeout(now, it))));
        // Dropping a request sends a response, so it must happen outside the lock.
        taken.is_some()
    }

    /// Counts requests that were refused or have timed out.
    fn count_losses(&self, run: &Arc<Run>, lost: usize) {
        if lost == 0 {
            return;
        }
        let begins_series = {
            let queue = &mut *self.lock();
            queue.is_serving() && queue.losses.record(lost, queue.last)
        };
        if begins_series {
            run.runtime.spawn(watch_losses(Arc::downgrade(run)));
        }
    }

    /// Waits for the next valid request. Invalid and expired requests are rejected and skipped.
    pub(super) async fn next<C: Callable>(
        &self,
        run: &Arc<Run>,
    ) -> (C::Request, ReplyTo<C::Reply>) {
        loop {
            match self.take(run) {
                Some((ticket, envelope)) => {
                    if let Some(read) = envelope.decode::<C>(ticket) {
                        return read;
                    }
                }
                None => match self.idle.get() {
                    Some(idle) => idle.wait(run, self.arrived.notified()).await,
                    None => self.arrived.notified().await,
                },
            }
        }
    }

    /// Like [`next`](Self::next), but returns `None` once a stopping run has finished its backlog.
    pub(super) async fn next_until_stopped<C: Callable>(
        &self,
        run: &Arc<Run>,
    ) -> Option<(C::Request, ReplyTo<C::Reply>)> {
        loop {
            // Created before the check, so that a concurrent stop request is not missed.
            let arrived = self.arrived.notified();
            let is_stopping = {
                let queue = &mut *self.lock();
                queue.closes_at_stop = true;
                if let Some(budget) = &mut queue.stopping {
                    queue.is_closed = true;
                    if !budget.allows_read(Instant::now()) {
                        return None;
                    }
                }
                queue.stopping.is_some()
            };
            match self.take(run).map(|(ticket, envelope)| envelope.decode::<C>(ticket)) {
                Some(Some(read)) => return Some(read),
                Some(None) => continue,
                None if is_stopping => return None,
                None => {}
            }
            match self.idle.get() {
                Some(idle) => idle.wait(run, arrived).await,
                None => arrived.await,
            }
        }
    }

    /// Records that the run must stop within `grace`. A terminated run accepts no more requests, because its state is
    /// being deleted. Neither does a run that only finishes its backlog, which may be terminated meanwhile.
    pub(in crate::runtime) fn begin_stop(&self, grace: Duration, reason: &StopReason) -> Returned {
        let mut queue = self.lock();
        queue.stopping.get_or_insert_default().limit(Instant::now(), grace);
        queue.is_closed |= *reason == StopReason::Terminated || queue.closes_at_stop;
        // The successor has time for a slow call, and the grace period may not.
        let mut calls = Returned::default();
        if queue.in_progress.end_wait() && matches!(reason, StopReason::Moving { .. }) {
            calls = queue.retain(Envelope::is_cast);
        }
        drop(queue);
        self.wake_all();
        calls
    }

    /// Makes the run finish its requests before a voluntary stop, and notifies the driver of the progress.
    pub(in crate::runtime) fn await_requests(&self, run: &Arc<Run>, number: u64) {
        self.lock().in_progress.begin_wait(number);
        let are_open = matches!(self.progress(number), Some(Progress::Until(_)));
        run.notify(Notice::Requests { run: run.start.run, number, are_open });
        if !are_open {
            return;
        }
        let waiting = Arc::clone(run);
        run.runtime.spawn(async move {
            loop {
                // Created before the check, so that a concurrent change is not missed.
                let progressed = waiting.mailbox.progressed.notified();
                match waiting.mailbox.progress(number) {
                    None => return,
                    Some(Progress::Over) => break,
                    Some(Progress::Until(until)) => drop(timeout_at(until, progressed).await),
                }
            }
            waiting.notify(Notice::Requests { run: waiting.start.run, number, are_open: false });
        });
    }

    /// Counts the handler of an alarm as a request in progress. Returns `false` if the run is about to stop.
    pub(super) fn begin_alarm(&self) -> bool {
        let mut queue = self.lock();
        let may_begin = !queue.is_closed
            && queue.stopping.is_none()
            && queue.in_progress.allows_read(Instant::now);
        if may_begin {
            queue.in_progress.begin_alarm(Instant::now() + ALARM_OVERDUE);
        }
        may_begin
    }

    pub(super) fn on_alarm_changed(&self) {
        self.lock().in_progress.on_alarm_changed();
    }

    pub(super) fn end_alarm(&self) {
        let mut queue = self.lock();
        queue.in_progress.end_alarm();
        self.unlock(queue);
    }

    fn progress(&self, number: u64) -> Option<Progress> {
        let Queue { waiting, in_progress, .. } = &mut *self.lock();
        in_progress.poll(number, Instant::now(), waiting.iter().map(|(_, it)| it.deadline))
    }

    /// Lets the run read requests again, because it does not stop after all.
    pub(in crate::runtime) fn resume(&self) {
        self.lock().in_progress.end_wait();
        self.wake_all();
    }

    fn wake_all(&self) {
        self.arrived.notify_waiters();
        // A reader that is about to wait gets this permit.
        self.arrived.notify_one();
        self.progressed.notify_waiters();
    }

    /// Releases the lock after a change that may end the wait of a stop.
    fn unlock(&self, queue: MutexGuard<'_, Queue>) {
        let is_awaited = queue.in_progress.is_awaited();
        drop(queue);
        if is_awaited {
            self.progressed.notify_waiters();
        }
    }

    /// Rejects all queued and future requests, so that their callers retry with the child's next
    /// run. Queued casts have no caller any more, and are reported as dropped.
    pub(super) fn close(&self, run: &Run) {
        let unread = {
            let mut queue = self.lock();
            queue.is_closed = true;
            queue.bytes = 0;
            queue.in_progress.end_wait();
            std::mem::take(&mut queue.waiting)
        };
        self.progressed.notify_waiters();
        let casts = unread.iter().filter(|(_, envelope)| envelope.is_cast()).count();
        if casts > 0 {
            let reason = if run.control().stop.is_some() {
                "the child stopped before it read them; use `next_request` and allow enough grace time"
            } else {
                "the run ended before it read them"
            };
            run.report(Topic::CastsDropped, casts as u64, reason.to_owned());
        }
        Returned(unread).send_back();
    }

    fn take(&self, run: &Arc<Run>) -> Option<(Ticket, Envelope)> {
        let mut queue = self.lock();
        if queue.in_progress.on_read() {
            self.progressed.notify_waiters();
        }
        let now = Instant::now();
        let refused = if queue.is_serving() { queue.shed(now) } else { Returned::default() };
        let unfinished = queue.in_progress.len();
        let next = queue.pop(now);
        let has_recovered = queue.responsiveness.on_read(unfinished, next.is_some().then_some(now));
        if next.is_some() && !queue.waiting.is_empty() {
            // `Notify` stores only one permit, so pass the wake-up on in case several tasks are
            // reading.
            self.arrived.notify_one();
        }
        drop(queue);
        self.count_losses(run, refused.0.len());
        refused.reject(&Unread::Busy);
        if has_recovered {
            run.publish_health();
        }
        next.map(|(number, envelope)| (Ticket { run: Arc::clone(run), number }, envelope))
    }

    /// Locks the state and ignores poisoning, because no update can be left half done.
    fn lock(&self) -> MutexGuard<'_, Queue> {
        self.queue.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Ends each period of a series of losses, and publishes the changes of the run's health.
async fn watch_losses(run: Weak<Run>) {
    loop {
        sleep(losses::PERIOD).await;
        let Some(run) = run.upgrade().filter(|it| !it.is_over()) else { return };
        let mut queue = run.mailbox.lock();
        let were_sustained = queue.losses.are_sustained();
        let received = queue.last;
        queue.losses.end_period(received);
        let are_sustained = queue.losses.are_sustained();
        let is_over = !queue.losses.is_in_series();
        drop(queue);
        match (were_sustained, are_sustained) {
            (false, true) => run.report_losses(),
            (true, false) => run.publish_health(),
            (false, false) | (true, true) => {}
        }
        if is_over {
            return;
        }
    }
}

/// Unread requests that have been removed from the mailbox.
#[derive(Default)]
#[must_use = "dropping a request fails its call"]
pub(in crate::runtime) struct Returned(VecDeque<(u64, Envelope)>);

impl Returned {
    /// Makes the callers retry with the child's next run.
    pub(in crate::runtime) fn send_back(self) {
        self.reject(&Unread::NotHere);
    }

    fn reject(self, why: &Unread) {
        for (_, envelope) in self.0 {
            envelope.reject(why.clone());
        }
    }
}

/// Marks a request as in progress until it is dropped.
struct Ticket {
    run: Arc<Run>,
    number: u64,
}

impl Drop for Ticket {
    fn drop(&mut self) {
        let mut queue = self.run.mailbox.lock();
        queue.in_progress.end(self.number);
        self.run.mailbox.unlock(queue);
    }
}

impl fmt::Debug for Mailbox {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Mailbox").field("waiting", &self.lock().waiting.len()).finish()
    }
}

impl Envelope {
    pub(in crate::runtime) fn new(deadline: Instant, payload: Payload) -> Self {
        Self { queued: Instant::now(), deadline, payload }
    }

    /// Returns `None` for a cast, whose sender no longer waits.
    fn timing(&self) -> Option<Timing> {
        (!self.is_cast()).then_some(Timing { queued: self.queued, deadline: self.deadline })
    }

    const fn bytes(&self) -> usize {
        match &self.payload {
            Payload::Value(_) => 0,
            Payload::Json(request, _) => request.len(),
        }
    }

    fn is_cast(&self) -> bool {
        match &self.payload {
            Payload::Value(request) => request.is_cast(),
            Payload::Json(_, responder) => responder.0.is_none(),
        }
    }

    fn reject(self, why: Unread) {
        match self.payload {
            Payload::Value(asked) => asked.reject(why),
            Payload::Json(_, responder) => responder.answer(Outcome::Unread(why), &[]),
        }
    }

    /// Decodes the request for the child. If it is invalid or has expired, notifies the caller and
    /// returns `None`.
    fn decode<C: Callable>(self, ticket: Ticket) -> Option<(C::Request, ReplyTo<C::Reply>)> {
        let (deadline, run) = (self.deadline, &ticket.run);
        let (request, responder) = match self.payload {
            Payload::Value(asked) if !asked.is_for(TypeId::of::<C>()) => {
                if asked.is_cast() {
                    let reason = "the request is for another Rust type with the same kind name";
                    run.report(Topic::CastsDropped, 1, reason.to_owned());
                }
                asked.reject(Unread::OtherKind);
                return None;
            }
            Payload::Value(asked) => {
                let TypedRequest { request, responder } =
                    *asked.into_any().downcast::<TypedRequest<C>>().ok()?;
                (request, responder.map_or(ReplyChannel::Discard, ReplyChannel::Value))
            }
            Payload::Json(_, responder) if responder.0.is_some() && deadline <= Instant::now() => {
                responder.answer(Outcome::Unread(Unread::Expired), &[]);
                return None;
            }
            Payload::Json(request, responder) => match serde_json::from_slice(&request) {
                Ok(request) => (request, ReplyChannel::Json(responder)),
                Err(error) => {
                    if responder.0.is_none() {
                        let reason = shorten(format!("the request cannot be decoded: {error}"));
                        run.report(Topic::CastsDropped, 1, reason);
                    }
                    let why = Unread::Illegible(shorten(error.to_string()));
                    responder.answer(Outcome::Unread(why), &[]);
                    return None;
                }
            },
        };
        Some((request, ReplyTo { to: responder, ticket, deadline }))
    }
}

/// A handle for replying to one request. Dropping it fails the call with
/// [`CallError::Lost`](crate::runtime::CallError::Lost), or with [`CallError::Panicked`](crate::runtime::CallError::Panicked) if the run panics.
pub struct ReplyTo<R> {
    to: ReplyChannel<R>,
    ticket: Ticket,
    deadline: Instant,
}

enum ReplyChannel<R> {
    Discard,
    Value(oneshot::Sender<LocalResult<R>>),
    Json(Responder),
}

impl<R> ReplyTo<R> {
    /// Returns true if the caller is still waiting. Returns false for a cast or a cancelled call.
    pub fn is_wanted(&self) -> bool {
        match &self.to {
            ReplyChannel::Discard => false,
            ReplyChannel::Value(responder) => !responder.is_closed(),
            ReplyChannel::Json(responder) => responder.is_wanted(),
        }
    }

    /// Returns the time until the call times out.
    pub fn time_left(&self) -> Duration {
        self.deadline.saturating_duration_since(Instant::now())
    }
}

impl<R: Serialize> ReplyTo<R> {
    /// Sends the reply.
    ///
    /// The reply is discarded if the caller has stopped waiting. It is also discarded if the run
    /// has ended or is past its strict or quorum deadline, because a successor may already be running.
    pub fn send(self, reply: R) {
        if !self.ticket.run.may_reply() {
            return;
        }
        let token = self.ticket.run.start.token;
        match self.to {
            ReplyChannel::Discard => {}
            ReplyChannel::Value(responder) => drop(responder.send(Ok(Replied { reply, token }))),
            ReplyChannel::Json(responder) => {
                let outcome = Outcome::Replied { token: token.map(FencingToken::get) };
                match serde_json::to_vec(&reply) {
                    Ok(reply) if reply.len() <= limits::CALL_BYTES => {
                        responder.answer(outcome, &reply);
                    }
                    Ok(reply) => {
                        let (len, max) = (reply.len(), limits::CALL_BYTES);
                        let why = format!("it is {len} bytes as JSON, but the limit is {max}");
                        responder.answer(Outcome::Unsaid(why), &[]);
                    }
                    Err(error) => {
                        responder.answer(Outcome::Unsaid(shorten(error.to_string())), &[]);
                    }
                }
            }
        }
    }
}

impl<R> fmt::Debug for ReplyTo<R> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ReplyTo").field("is_wanted", &self.is_wanted()).finish_non_exhaustive()
    }
}

/// The connection over which another member has sent requests, each with its own number.
pub(in crate::runtime) trait RemoteCaller: Send + Sync {
    /// Sends the response to a request, unless it was already answered or cancelled.
    fn answer(&self, number: u64, outcome: Outcome, body: &[u8]);

    /// Responds to a request that its run has dropped, with the run's panic if that is the cause.
    fn answer_lost(self: Arc<Self>, number: u64);

    /// Returns true if the caller is still waiting for this request's response.
    fn is_open(&self, number: u64) -> bool;
}

/// Sends exactly one response to a JSON request. If dropped unused, it responds with
/// [`Outcome::Lost`].
pub(in crate::runtime) struct Responder(Option<Destination>);

enum Destination {
    /// A remote caller's connection and request number.
    Remote(Arc<dyn RemoteCaller>, u64),
    /// A local caller that sent raw JSON.
    Local(oneshot::Sender<(Outcome, Bytes)>),
}

impl Responder {
    /// Returns a responder that discards the response, for casts.
    pub(in crate::runtime) const fn discard() -> Self {
        Self(None)
    }

    pub(in crate::runtime) const fn remote(caller: Arc<dyn RemoteCaller>, number: u64) -> Self {
        Self(Some(Destination::Remote(caller, number)))
    }

    pub(in crate::runtime) const fn local(caller: oneshot::Sender<(Outcome, Bytes)>) -> Self {
        Self(Some(Destination::Local(caller)))
    }

    fn is_wanted(&self) -> bool {
        match &self.0 {
            None => false,
            Some(Destination::Remote(caller, number)) => caller.is_open(*number),
            Some(Destination::Local(caller)) => !caller.is_closed(),
        }
    }

    pub(super) fn answer(mut self, outcome: Outcome, body: &[u8]) {
        match self.0.take() {
            None => {}
            Some(Destination::Remote(caller, number)) => caller.answer(number, outcome, body),
            Some(Destination::Local(caller)) => {
                drop(caller.send((outcome, Bytes::copy_from_slice(body))));
            }
        }
    }
}

impl Drop for Responder {
    fn drop(&mut self) {
        // A local caller looks for the cause itself, once its channel has closed.
        if let Some(Destination::Remote(caller, number)) = self.0.take() {
            caller.answer_lost(number);
        }
    }
}
