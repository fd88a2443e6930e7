//! Request-response calls to children on any member.
//!
//! Each run has a mailbox that the child reads at its own pace. A local caller queues a typed
//! value. A remote caller sends JSON over a connection that is separate from membership traffic.
//! The router finds the child in the local copy of the cluster state, so no lookup request is
//! needed.
//!
//! Delivery is at most once. A request is retried with the child's next run only if it is certain
//! that no run has read it (R29).

mod api;
mod backlog;
mod call_metrics;
mod child_ref;
mod error;
mod frame_writer;
pub mod fuzz;
mod idle;
mod in_progress;
mod inbound;
mod listener;
mod local_runs;
mod losses;
mod mailbox;
mod outbound;
mod overload;
mod raw_streams;
mod request;
mod responsiveness;
mod router;
#[cfg(test)]
mod tests;
mod timer;
mod wake;
mod wire;
mod without_driver;

use serde::{Deserialize, Serialize, de::DeserializeOwned};

#[cfg(test)]
pub(super) use self::router::Progress;
pub use self::{
    api::Calling,
    call_metrics::CallMetrics,
    child_ref::ChildRef,
    error::CallError,
    mailbox::ReplyTo,
    router::PendingStream,
    without_driver::{Asker, ClusterView},
};
pub(super) use self::{
    api::DriverDirectory, listener::Listener, local_runs::LocalRuns, mailbox::Mailbox,
    responsiveness::HUNG_AFTER, router::Router, timer::CallTimer,
};
use super::child::Child;
use crate::id::FencingToken;

/// A kind of child that handles requests, which it receives from
/// [`ChildContext::next_request`](super::ChildContext::next_request).
pub trait Callable: Child {
    /// The request type. It is sent as JSON between members.
    type Request: Serialize + DeserializeOwned + Clone + Send + Sync + 'static;

    /// The reply type. It is sent as JSON between members.
    type Reply: Serialize + DeserializeOwned + Send + 'static;
}

/// A child's reply and the fencing token of the instance that sent it.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Replied<R> {
    /// The value that the child replied with.
    pub reply: R,
    /// The fencing token, if the child is strict. Anything written with a lower token is older than
    /// this reply.
    pub token: Option<FencingToken>,
}

/// The result of a typed request to a local child.
type LocalResult<R> = Result<Replied<R>, Unread>;

/// The reason why a run will never read a request. This is part of the wire format: add new
/// variants at the end.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
enum Unread {
    /// The child is not running on this member.
    NotHere,
    /// The child has a different kind than the caller expected.
    OtherKind,
    /// Too many requests are pending, or the run cannot answer this one in time.
    Busy,
    /// The caller's deadline has passed.
    Expired,
    /// The request could not be deserialised.
    Illegible(String),
}
