//! The three request types: typed call, cast (no reply) and raw JSON call.

use std::sync::Arc;

use bytes::Bytes;
use serde_json::value::RawValue;
use tokio::{sync::oneshot, time::Instant};

use crate::{
    child::{
        definition::Callable,
        mailbox::{
            envelope::{Envelope, Payload, TypedRequest},
            responder::Responder,
        },
        run::Run,
    },
    messages::response::{LocalResult, Outcome, Unread},
};

/// A request that can be delivered locally or remotely, in as many attempts as needed.
pub(crate) trait CallRequest: Send + Sync {
    type Reply: Send;

    /// True if the caller waits for a reply; false if the request is complete once it is queued.
    const REPLIES: bool;

    /// Returns the kind that the child must have, or `None` to accept any kind.
    fn kind(&self) -> Option<&'static str>;

    /// Queues the request in the mailbox of a local run.
    fn put(&self, run: &Arc<Run>, deadline: Instant) -> Result<Queued<Self::Reply>, Unread>;

    /// Serialises the request for another member.
    fn to_json(&self) -> Result<Vec<u8>, serde_json::Error>;

    /// Deserialises a JSON reply.
    fn read(reply: &[u8]) -> Result<Self::Reply, serde_json::Error>;
}

/// A handle to a request that is queued in a mailbox.
pub(crate) struct Queued<R> {
    pub(super) envelope: u64,
    pub(super) answer: PendingReply<R>,
}

pub(super) enum PendingReply<R> {
    Value(oneshot::Receiver<LocalResult<R>>),
    Json(oneshot::Receiver<(Outcome, Bytes)>),
    /// No reply is expected. The call returns this value immediately.
    Nothing(R),
}

/// A call with the request and reply types of `C`.
pub(crate) struct Call<'a, C: Callable> {
    pub(crate) kind: &'static str,
    pub(crate) request: &'a C::Request,
}

impl<C: Callable> CallRequest for Call<'_, C> {
    type Reply = C::Reply;
    const REPLIES: bool = true;

    fn kind(&self) -> Option<&'static str> {
        Some(self.kind)
    }

    fn put(&self, run: &Arc<Run>, deadline: Instant) -> Result<Queued<C::Reply>, Unread> {
        let (responder, answer) = oneshot::channel();
        let asked = Box::new(TypedRequest::new::<C>(self.request.clone(), Some(responder)));
        let envelope = run.mailbox.put(run, Envelope::new(deadline, Payload::Value(asked)))?;
        Ok(Queued { envelope, answer: PendingReply::Value(answer) })
    }

    fn to_json(&self) -> Result<Vec<u8>, serde_json::Error> {
        serde_json::to_vec(self.request)
    }

    fn read(reply: &[u8]) -> Result<C::Reply, serde_json::Error> {
        pogo_core::json::decode(reply)
    }
}

/// A typed request that expects no reply.
pub(crate) struct Cast<'a, C: Callable>(pub(crate) &'a C::Request);

impl<C: Callable> CallRequest for Cast<'_, C> {
    type Reply = ();
    const REPLIES: bool = false;

    fn kind(&self) -> Option<&'static str> {
        Some(C::KIND)
    }

    fn put(&self, run: &Arc<Run>, deadline: Instant) -> Result<Queued<()>, Unread> {
        let asked = Box::new(TypedRequest::new::<C>(self.0.clone(), None));
        let envelope = run.mailbox.put(run, Envelope::new(deadline, Payload::Value(asked)))?;
        Ok(Queued { envelope, answer: PendingReply::Nothing(()) })
    }

    fn to_json(&self) -> Result<Vec<u8>, serde_json::Error> {
        serde_json::to_vec(self.0)
    }

    fn read(_reply: &[u8]) -> Result<(), serde_json::Error> {
        Ok(())
    }
}

/// A call whose request and reply are raw JSON.
pub(crate) struct Untyped<'a>(pub(crate) &'a RawValue);

impl CallRequest for Untyped<'_> {
    type Reply = Box<RawValue>;
    const REPLIES: bool = true;

    fn kind(&self) -> Option<&'static str> {
        None
    }

    fn put(&self, run: &Arc<Run>, deadline: Instant) -> Result<Queued<Self::Reply>, Unread> {
        let (responder, answer) = oneshot::channel();
        let request = Bytes::copy_from_slice(self.0.get().as_bytes());
        let payload = Payload::Json(request, Responder::local(responder));
        let envelope = run.mailbox.put(run, Envelope::new(deadline, payload))?;
        Ok(Queued { envelope, answer: PendingReply::Json(answer) })
    }

    fn to_json(&self) -> Result<Vec<u8>, serde_json::Error> {
        Ok(self.0.get().as_bytes().to_vec())
    }

    fn read(reply: &[u8]) -> Result<Self::Reply, serde_json::Error> {
        serde_json::from_slice(reply)
    }
}
