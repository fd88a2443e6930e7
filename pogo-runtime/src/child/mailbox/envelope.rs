//! A queued request, and how it is decoded for the child.

use std::any::{Any, TypeId};

use bytes::Bytes;
use tokio::{sync::oneshot, time::Instant};

use super::{
    overload::Timing,
    reading::Ticket,
    reply::{ReplyChannel, ReplyTo},
    responder::Responder,
};
use crate::{
    child::{definition::Callable, reason::shorten},
    messages::{
        problem::Topic,
        response::{LocalResult, Outcome, Unread},
    },
};

/// A queued request and its caller's deadline.
pub(crate) struct Envelope {
    pub(super) queued: Instant,
    pub(super) deadline: Instant,
    payload: Payload,
}

pub(crate) enum Payload {
    /// A typed request from a local caller.
    Value(Box<dyn ErasedRequest>),
    /// A JSON request and the handle for its response.
    Json(Bytes, Responder),
}

impl Envelope {
    pub(crate) fn new(deadline: Instant, payload: Payload) -> Self {
        Self { queued: Instant::now(), deadline, payload }
    }

    /// Returns `None` for a cast, whose sender no longer waits.
    pub(super) fn timing(&self) -> Option<Timing> {
        (!self.is_cast()).then_some(Timing { queued: self.queued, deadline: self.deadline })
    }

    pub(super) const fn bytes(&self) -> usize {
        match &self.payload {
            Payload::Value(_) => 0,
            Payload::Json(request, _) => request.len(),
        }
    }

    pub(super) fn is_cast(&self) -> bool {
        match &self.payload {
            Payload::Value(request) => request.is_cast(),
            Payload::Json(_, responder) => responder.is_cast(),
        }
    }

    pub(super) fn reject(self, why: Unread) {
        match self.payload {
            Payload::Value(asked) => asked.reject(why),
            Payload::Json(_, responder) => responder.answer(Outcome::Unread(why), &[]),
        }
    }

    /// Decodes the request for the child. If it is invalid or has expired, notifies the caller and
    /// returns `None`.
    pub(super) fn decode<C: Callable>(
        self,
        ticket: Ticket,
    ) -> Option<(C::Request, ReplyTo<C::Reply>)> {
        let deadline = self.deadline;
        let run = &ticket.run;

        let (request, responder) = match self.payload {
            Payload::Value(asked) if !asked.is_for(C::protocol()) => {
                if asked.is_cast() {
                    let reason = "the request is for another Rust type with the same kind name";
                    run.report(Topic::CastsDropped, 1, reason.to_owned());
                }
                asked.reject(Unread::OtherKind);
                return None;
            }
            Payload::Value(asked) => {
                let TypedRequest { request, responder, .. } =
                    *asked.into_any().downcast::<TypedRequest<C::Request, C::Reply>>().ok()?;
                (request, responder.map_or(ReplyChannel::Discard, ReplyChannel::Value))
            }
            Payload::Json(_, responder) if !responder.is_cast() && deadline <= Instant::now() => {
                responder.answer(Outcome::Unread(Unread::Expired), &[]);
                return None;
            }
            Payload::Json(request, responder) => match pogo_core::json::decode(&request) {
                Ok(request) => (request, ReplyChannel::Json(responder)),
                Err(error) => {
                    if responder.is_cast() {
                        let reason = shorten(format!("the request cannot be decoded: {error}"));
                        run.report(Topic::CastsDropped, 1, reason);
                    }
                    let why = Unread::Illegible(shorten(error.to_string()));
                    responder.answer(Outcome::Unread(why), &[]);
                    return None;
                }
            },
        };

        Some((request, ReplyTo::new(responder, ticket, deadline)))
    }
}

/// A type-erased [`TypedRequest`].
pub(crate) trait ErasedRequest: Send {
    /// Returns true if the request has this [protocol](Callable::protocol). The kind name is not enough,
    /// because two types can share it.
    fn is_for(&self, protocol: TypeId) -> bool;
    fn is_cast(&self) -> bool;
    fn into_any(self: Box<Self>) -> Box<dyn Any + Send>;
    fn reject(self: Box<Self>, why: Unread);
}

/// A typed request and its reply channel. A cast has no channel.
pub(crate) struct TypedRequest<Q, R> {
    protocol: TypeId,
    request: Q,
    responder: Option<oneshot::Sender<LocalResult<R>>>,
}

impl<Q, R> TypedRequest<Q, R> {
    pub(crate) fn new<C: Callable<Request = Q, Reply = R>>(
        request: Q,
        responder: Option<oneshot::Sender<LocalResult<R>>>,
    ) -> Self {
        Self { protocol: C::protocol(), request, responder }
    }
}

impl<Q: Send + 'static, R: Send + 'static> ErasedRequest for TypedRequest<Q, R> {
    fn is_for(&self, protocol: TypeId) -> bool {
        protocol == self.protocol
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
