//! The queue of unread requests of a run, and the handles used to reply to them.

use std::{
    any::{Any, TypeId},
    collections::VecDeque,
    fmt,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use bytes::Bytes;
use serde::Serialize;
use tokio::{
    sync::{Notify, oneshot},
    time::Instant,
};

use super::{Callable, Heard, Replied, Unread, served::Served, wire::Outcome};
use crate::{
    id::FencingToken,
    runtime::run::{Run, shorten},
    spec::limits,
};

/// A bounded FIFO queue of requests for one run.
#[derive(Default)]
pub(in crate::runtime) struct Mailbox {
    letters: Mutex<Letters>,
    came: Notify,
}

#[derive(Default)]
struct Letters {
    waiting: VecDeque<(u64, Letter)>,
    /// Total size of the queued JSON requests in bytes.
    bytes: usize,
    last: u64,
    is_closed: bool,
}

/// A queued request and its caller's deadline.
pub(super) struct Letter {
    pub(super) until: Instant,
    pub(super) what: What,
}

pub(super) enum What {
    /// A typed request from a local caller.
    Value(Box<dyn Asked>),
    /// A JSON request and the handle for its response.
    Json(Bytes, Back),
}

/// A type-erased [`Ask`].
pub(super) trait Asked: Send {
    /// Returns true if the request is for this child type. The kind name is not enough, because two
    /// types can share it.
    fn is_for(&self, kind: TypeId) -> bool;
    fn into_any(self: Box<Self>) -> Box<dyn Any + Send>;
    fn give_back(self: Box<Self>, why: Unread);
}

/// A typed request and its reply channel. A cast has no channel.
pub(super) struct Ask<C: Callable> {
    pub(super) request: C::Request,
    pub(super) back: Option<oneshot::Sender<Heard<C::Reply>>>,
}

impl<C: Callable> Asked for Ask<C> {
    fn is_for(&self, kind: TypeId) -> bool {
        kind == TypeId::of::<C>()
    }

    fn into_any(self: Box<Self>) -> Box<dyn Any + Send> {
        self
    }

    fn give_back(self: Box<Self>, why: Unread) {
        if let Some(back) = self.back {
            // The caller may have stopped waiting.
            drop(back.send(Err(why)));
        }
    }
}

impl Mailbox {
    /// Appends a request and returns the sequence number with which it can be withdrawn.
    pub(super) fn put(&self, letter: Letter) -> Result<u64, Unread> {
        let bytes = letter.bytes();
        let refusal = {
            let mut letters = self.lock();
            if letters.is_closed {
                Unread::NotHere
            } else if letters.waiting.len() >= limits::CALLS_WAITING
                || letters.bytes + bytes > limits::CALL_BYTES_WAITING
            {
                Unread::Busy
            } else {
                letters.last += 1;
                letters.bytes += bytes;
                let number = letters.last;
                letters.waiting.push_back((number, letter));
                drop(letters);
                self.came.notify_one();
                return Ok(number);
            }
        };
        letter.give_back(refusal.clone());
        Err(refusal)
    }

    /// Removes an unread request. Returns false if it is no longer queued.
    pub(super) fn withdraw(&self, number: u64) -> bool {
        let taken = {
            let mut letters = self.lock();
            let at = letters.waiting.binary_search_by_key(&number, |(number, _)| *number);
            let taken = at.ok().and_then(|at| letters.waiting.remove(at));
            letters.bytes -= taken.as_ref().map_or(0, |(_, letter)| letter.bytes());
            taken
        };
        // Dropping a request sends a response, so it must happen outside the lock.
        taken.is_some()
    }

    /// Waits for the next valid request. Invalid and expired requests are rejected and skipped.
    pub(in crate::runtime) async fn next<C: Callable>(
        &self,
        run: &Arc<Run>,
    ) -> (C::Request, ReplyTo<C::Reply>) {
        loop {
            match self.take() {
                Some(letter) => {
                    if let Some(read) = letter.open::<C>(run) {
                        return read;
                    }
                }
                None => self.came.notified().await,
            }
        }
    }

    /// Rejects all queued and future requests, so that their callers retry with the child's next
    /// run.
    pub(in crate::runtime) fn close(&self) {
        let unread = {
            let mut letters = self.lock();
            letters.is_closed = true;
            letters.bytes = 0;
            std::mem::take(&mut letters.waiting)
        };
        for (_, letter) in unread {
            letter.give_back(Unread::NotHere);
        }
    }

    fn take(&self) -> Option<Letter> {
        let mut letters = self.lock();
        let (_, letter) = letters.waiting.pop_front()?;
        letters.bytes -= letter.bytes();
        if !letters.waiting.is_empty() {
            // `Notify` stores only one permit, so pass the wake-up on in case several tasks are
            // reading.
            self.came.notify_one();
        }
        Some(letter)
    }

    /// Locks the state and ignores poisoning, because no update can be left half done.
    fn lock(&self) -> MutexGuard<'_, Letters> {
        self.letters.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl fmt::Debug for Mailbox {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Mailbox").field("waiting", &self.lock().waiting.len()).finish()
    }
}

impl Letter {
    const fn bytes(&self) -> usize {
        match &self.what {
            What::Value(_) => 0,
            What::Json(request, _) => request.len(),
        }
    }

    fn give_back(self, why: Unread) {
        match self.what {
            What::Value(asked) => asked.give_back(why),
            What::Json(_, back) => back.answer(Outcome::Unread(why), &[]),
        }
    }

    /// Decodes the request for the child. If it is invalid or has expired, notifies the caller and
    /// returns `None`.
    fn open<C: Callable>(self, run: &Arc<Run>) -> Option<(C::Request, ReplyTo<C::Reply>)> {
        let (until, run) = (self.until, Arc::clone(run));
        let (request, back) = match self.what {
            What::Value(asked) if !asked.is_for(TypeId::of::<C>()) => {
                asked.give_back(Unread::OtherKind);
                return None;
            }
            What::Value(asked) => {
                let Ask { request, back } = *asked.into_any().downcast::<Ask<C>>().ok()?;
                (request, back.map_or(To::Nobody, To::Value))
            }
            What::Json(_, back) if back.0.is_some() && until <= Instant::now() => {
                back.answer(Outcome::Unread(Unread::Expired), &[]);
                return None;
            }
            What::Json(request, back) => match serde_json::from_slice(&request) {
                Ok(request) => (request, To::Json(back)),
                Err(error) => {
                    let why = Unread::Illegible(shorten(error.to_string()));
                    back.answer(Outcome::Unread(why), &[]);
                    return None;
                }
            },
        };
        Some((request, ReplyTo { to: back, run, until }))
    }
}

/// A handle for replying to one request. Dropping it fails the call with
/// [`CallError::Lost`](super::CallError::Lost).
pub struct ReplyTo<R> {
    to: To<R>,
    run: Arc<Run>,
    until: Instant,
}

enum To<R> {
    Nobody,
    Value(oneshot::Sender<Heard<R>>),
    Json(Back),
}

impl<R> ReplyTo<R> {
    /// Returns true if the caller is still waiting. Returns false for a cast or a cancelled call.
    pub fn is_wanted(&self) -> bool {
        match &self.to {
            To::Nobody => false,
            To::Value(back) => !back.is_closed(),
            To::Json(back) => back.is_wanted(),
        }
    }

    /// Returns the time until the call times out.
    pub fn time_left(&self) -> Duration {
        self.until.saturating_duration_since(Instant::now())
    }
}

impl<R: Serialize> ReplyTo<R> {
    /// Sends the reply.
    ///
    /// The reply is discarded if the caller has stopped waiting. It is also discarded if the run
    /// has ended or a strict run's lease has expired, because a successor may already be running.
    pub fn send(self, reply: R) {
        if !self.run.may_speak() {
            return;
        }
        let token = self.run.start.token;
        match self.to {
            To::Nobody => {}
            To::Value(back) => drop(back.send(Ok(Replied { reply, token }))),
            To::Json(back) => {
                let outcome = Outcome::Replied { token: token.map(FencingToken::get) };
                match serde_json::to_vec(&reply) {
                    Ok(reply) if reply.len() <= limits::CALL_BYTES => back.answer(outcome, &reply),
                    Ok(reply) => {
                        let (len, max) = (reply.len(), limits::CALL_BYTES);
                        let why = format!("it is {len} bytes as JSON, but the limit is {max}");
                        back.answer(Outcome::Unsaid(why), &[]);
                    }
                    Err(error) => back.answer(Outcome::Unsaid(shorten(error.to_string())), &[]),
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

/// Sends exactly one response to a JSON request. If dropped unused, it responds with
/// [`Outcome::Lost`].
pub(super) struct Back(Option<Way>);

enum Way {
    /// A remote caller's connection and request number.
    Line(Arc<Served>, u64),
    /// A local caller that sent raw JSON.
    Here(oneshot::Sender<(Outcome, Bytes)>),
}

impl Back {
    /// Returns a responder that discards the response, for casts.
    pub(super) const fn nowhere() -> Self {
        Self(None)
    }

    pub(super) const fn line(served: Arc<Served>, number: u64) -> Self {
        Self(Some(Way::Line(served, number)))
    }

    pub(super) const fn here(asker: oneshot::Sender<(Outcome, Bytes)>) -> Self {
        Self(Some(Way::Here(asker)))
    }

    pub(super) fn answer(mut self, outcome: Outcome, body: &[u8]) {
        self.tell(outcome, body);
    }

    fn is_wanted(&self) -> bool {
        match &self.0 {
            None => false,
            Some(Way::Line(served, number)) => served.is_open(*number),
            Some(Way::Here(asker)) => !asker.is_closed(),
        }
    }

    fn tell(&mut self, outcome: Outcome, body: &[u8]) {
        match self.0.take() {
            None => {}
            Some(Way::Line(served, number)) => served.answer(number, outcome, body),
            Some(Way::Here(asker)) => {
                drop(asker.send((outcome, Bytes::copy_from_slice(body))));
            }
        }
    }
}

impl Drop for Back {
    fn drop(&mut self) {
        self.tell(Outcome::Lost, &[]);
    }
}
