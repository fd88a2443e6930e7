//! The responses to a call.
//!
//! The mailbox of a run creates them. They reach a local caller over a channel, and a remote one in a frame.

use pogo_core::id::FencingToken;
use serde::{Deserialize, Serialize};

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
pub(crate) type LocalResult<R> = Result<Replied<R>, Unread>;

/// The result of a JSON request. This is part of the wire format: add new variants at the end.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Outcome {
    /// The frame's body holds the child's reply. A strict child includes its fencing token.
    Replied { token: Option<u64> },
    /// The cast was queued in the child's mailbox.
    Taken,
    /// The child has not read the request and never will.
    Unread(Unread),
    /// The child read the request but will not reply. If its run has panicked, the frame's body holds the message.
    Lost,
    /// The child replied, but the reply could not be sent for the given reason.
    Unsaid(String),
}

/// The reason why a run will never read a request. This is part of the wire format: add new
/// variants at the end.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Unread {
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
    /// A sharded entity cannot start yet. Members without rows never receive this.
    Delayed(Delay),
    /// A sharded entity is paused. Members without rows never receive this.
    Paused,
}

/// Why a sharded entity cannot start yet. This is part of the wire format: add new variants at the end.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Delay {
    /// Its row cannot be loaded, for this reason.
    Waiting(String),
    /// Its last run has failed with this error.
    Failing(String),
    /// It keeps crashing its member.
    Quarantined,
}
