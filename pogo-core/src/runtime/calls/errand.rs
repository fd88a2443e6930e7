//! The three request types: typed call, cast (no reply) and raw JSON call.

use bytes::Bytes;
use serde_json::value::RawValue;
use tokio::{sync::oneshot, time::Instant};

use super::{
    Callable, Heard, Unread,
    mailbox::{Ask, Back, Letter, Mailbox, What},
    wire::Outcome,
};

/// A request that can be delivered locally or remotely, in as many attempts as needed.
pub(in crate::runtime) trait Errand: Send + Sync {
    type Reply: Send;

    /// The kind that the child must have, or `None` to accept any kind.
    const KIND: Option<&'static str>;
    /// True if the caller waits for a reply; false if the request is complete once it is queued.
    const REPLIES: bool;

    /// Queues the request in the mailbox of a local run.
    fn put(&self, mailbox: &Mailbox, until: Instant) -> Result<Given<Self::Reply>, Unread>;

    /// Serialises the request for another member.
    fn to_json(&self) -> Result<Vec<u8>, serde_json::Error>;

    /// Deserialises a JSON reply.
    fn read(reply: &[u8]) -> Result<Self::Reply, serde_json::Error>;
}

/// A handle to a request that is queued in a mailbox.
pub(in crate::runtime) struct Given<R> {
    pub(super) letter: u64,
    pub(super) answer: Awaited<R>,
}

pub(super) enum Awaited<R> {
    Value(oneshot::Receiver<Heard<R>>),
    Json(oneshot::Receiver<(Outcome, Bytes)>),
    /// No reply is expected. The call returns this value immediately.
    Nothing(R),
}

/// A call with the request and reply types of the kind `C`.
pub(super) struct Call<'a, C: Callable>(pub(super) &'a C::Request);

impl<C: Callable> Errand for Call<'_, C> {
    type Reply = C::Reply;
    const KIND: Option<&'static str> = Some(C::KIND);
    const REPLIES: bool = true;

    fn put(&self, mailbox: &Mailbox, until: Instant) -> Result<Given<C::Reply>, Unread> {
        let (back, answer) = oneshot::channel();
        let asked = Box::new(Ask::<C> { request: self.0.clone(), back: Some(back) });
        let letter = mailbox.put(Letter { until, what: What::Value(asked) })?;
        Ok(Given { letter, answer: Awaited::Value(answer) })
    }

    fn to_json(&self) -> Result<Vec<u8>, serde_json::Error> {
        serde_json::to_vec(self.0)
    }

    fn read(reply: &[u8]) -> Result<C::Reply, serde_json::Error> {
        serde_json::from_slice(reply)
    }
}

/// A typed request that expects no reply.
pub(super) struct Cast<'a, C: Callable>(pub(super) &'a C::Request);

impl<C: Callable> Errand for Cast<'_, C> {
    type Reply = ();
    const KIND: Option<&'static str> = Some(C::KIND);
    const REPLIES: bool = false;

    fn put(&self, mailbox: &Mailbox, until: Instant) -> Result<Given<()>, Unread> {
        let asked = Box::new(Ask::<C> { request: self.0.clone(), back: None });
        let letter = mailbox.put(Letter { until, what: What::Value(asked) })?;
        Ok(Given { letter, answer: Awaited::Nothing(()) })
    }

    fn to_json(&self) -> Result<Vec<u8>, serde_json::Error> {
        serde_json::to_vec(self.0)
    }

    fn read(_reply: &[u8]) -> Result<(), serde_json::Error> {
        Ok(())
    }
}

/// A call whose request and reply are raw JSON.
pub(super) struct Untyped<'a>(pub(super) &'a RawValue);

impl Errand for Untyped<'_> {
    type Reply = Box<RawValue>;
    const KIND: Option<&'static str> = None;
    const REPLIES: bool = true;

    fn put(&self, mailbox: &Mailbox, until: Instant) -> Result<Given<Self::Reply>, Unread> {
        let (back, answer) = oneshot::channel();
        let request = Bytes::copy_from_slice(self.0.get().as_bytes());
        let what = What::Json(request, Back::here(back));
        let letter = mailbox.put(Letter { until, what })?;
        Ok(Given { letter, answer: Awaited::Json(answer) })
    }

    fn to_json(&self) -> Result<Vec<u8>, serde_json::Error> {
        Ok(self.0.get().as_bytes().to_vec())
    }

    fn read(reply: &[u8]) -> Result<Self::Reply, serde_json::Error> {
        serde_json::from_slice(reply)
    }
}
