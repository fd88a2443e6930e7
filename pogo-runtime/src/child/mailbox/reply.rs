//! [`ReplyTo`], with which a child answers a request.

use std::{fmt, time::Duration};

use pogo_core::{id::FencingToken, spec::limits};
use serde::Serialize;
use tokio::{sync::oneshot, time::Instant};

use super::{reading::Ticket, responder::Responder};
use crate::{
    child::reason::shorten,
    messages::response::{LocalResult, Outcome, Replied},
};

/// A handle for replying to one request. Dropping it fails the call with
/// [`CallError::Lost`](crate::CallError::Lost), or with [`CallError::Panicked`](crate::CallError::Panicked) if the run panics.
pub struct ReplyTo<R> {
    to: ReplyChannel<R>,
    ticket: Ticket,
    deadline: Instant,
}

pub(super) enum ReplyChannel<R> {
    Discard,
    Value(oneshot::Sender<LocalResult<R>>),
    Json(Responder),
}

impl<R> ReplyTo<R> {
    pub(super) const fn new(to: ReplyChannel<R>, ticket: Ticket, deadline: Instant) -> Self {
        Self { to, ticket, deadline }
    }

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
                        let len = reply.len();
                        let max = limits::CALL_BYTES;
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

/// Lets the run move or become idle although this request is unanswered.
pub fn allow_stop<R>(reply: &ReplyTo<R>) {
    reply.ticket.end();
}
