//! The error type of calls.

use std::time::Duration;

use pogo_core::{
    id::{ChildId, MemberName},
    node::StartChildError,
};

use crate::error::Stopped;

/// The reason why a call returned no reply.
///
/// Use [`may_have_run`](Self::may_have_run) to decide whether a retry is safe. Pogo itself never
/// delivers a request twice.
///
/// # Overload
///
/// A child that gets more requests than it can serve keeps working at its capacity, and refuses the rest with
/// `CallError::Busy`. They have not run, so retry them after a pause, or pass the error on to your client.
///
/// | Phase | Behaviour |
/// |---|---|
/// | Overload begins | The oldest queued call is about to time out, and at the child's current pace the newest would too |
/// | During overload | Each time the child reads a request, the calls that would wait for more than two thirds of their remaining time are refused. Casts stay queued, and so do calls with a much longer timeout than those that were about to time out |
/// | Overload ends | The child finds its mailbox empty |
///
/// A burst is therefore queued in full, and refusals begin only in the last tenth of a call's timeout. Nothing is
/// refused while the child starts or moves, or during a wait for a commit. One such wait does not count towards the
/// pace, but repeated slow commits do. A child that spawns a task for every request never has a backlog, so it must
/// limit those tasks itself.
///
/// A child is unhealthy if at least 5 % of its requests are refused or time out, in two consecutive periods of 5 s.
/// It is healthy again after one period with fewer. Cancelled calls do not count. A child that holds calls until
/// something happens should reply before `ReplyTo::time_left` runs out.
///
/// # Children that do not exist
///
/// `NotFound` means that the child does not exist. On a store, the member confirms that with one read of the
/// store. On gossip and libp2p, it reads from a quorum if children use one, and otherwise waits 200 ms for a start
/// through another member. A member that cannot know returns `Waiting` instead: it has lost its store, is joining, or
/// lacks a quorum that children use. Without quorum children, each side of a gossip partition answers for itself.
#[derive(Debug, Clone, thiserror::Error)]
#[non_exhaustive]
pub enum CallError {
    /// The child does not exist. A member that cannot know that returns [`Waiting`](Self::Waiting) instead. The request
    /// was not executed.
    #[error("child {id:?} not found")]
    NotFound {
        /// The child that was called.
        id: ChildId,
    },
    /// The child has a different kind, or a different Rust type with the same kind name. The
    /// request was not executed.
    #[error("{id:?} is not of the expected kind {kind:?}")]
    OtherKind {
        /// The child that was called.
        id: ChildId,
        /// The kind that the caller expected.
        kind: &'static str,
    },
    /// The request exceeds [`limits::CALL_BYTES`](pogo_core::spec::limits::CALL_BYTES). It was not
    /// executed.
    #[error("the request is too large: {len} bytes as JSON, but the limit is {max}")]
    TooLarge {
        /// The size of the serialised request in bytes.
        len: usize,
        /// The limit in bytes.
        max: usize,
    },
    /// The request could not be serialised, or the child could not deserialise it. It was not
    /// executed.
    #[error("invalid request for {id:?}: {reason}")]
    #[doc(alias("serialization", "InvalidRequest"))]
    Illegible {
        /// The child that was called.
        id: ChildId,
        /// The JSON error message.
        reason: String,
    },
    /// Too many requests are pending: the mailbox is full, or the child is overloaded and could not reply in time. This one
    /// was rejected and not executed.
    #[error(
        "{id:?} is busy: too many pending requests; this one was not delivered and can be retried"
    )]
    Busy {
        /// The child that was called.
        id: ChildId,
    },
    /// No reply arrived before the timeout.
    #[error(
        "no reply from {id:?} within {within:?}: {}",
        if *.may_have_run { "it may have executed the request" } else { "it has not read the request" }
    )]
    Timeout {
        /// The child that was called.
        id: ChildId,
        /// The timeout of the call.
        within: Duration,
        /// Whether the child may have read the request.
        may_have_run: bool,
    },
    /// This member cannot connect to the member that runs the child. The request was not executed.
    #[error("cannot connect to member {member:?}, which runs {id:?}: {reason}")]
    #[doc(alias = "Unreachable")]
    NoWay {
        /// The child that was called.
        id: ChildId,
        /// The member that runs the child.
        member: MemberName,
        /// The connection error message.
        reason: String,
    },
    /// No reply will arrive: the child exited or dropped the reply handle, the connection broke, or
    /// the child's member failed. The request may have been executed.
    #[error(
        "{id:?} stopped, became unreachable or did not reply; it may have executed the request"
    )]
    Lost {
        /// The child that was called.
        id: ChildId,
    },
    /// The child executed the request, but its reply could not be sent or deserialised.
    #[error("{id:?} executed the request, but its reply is unusable: {reason}")]
    Reply {
        /// The child that was called.
        id: ChildId,
        /// The reason why the reply is unusable.
        reason: String,
    },
    /// The child is paused. The request was not executed.
    #[error("{id:?} is paused: resume it first")]
    Paused {
        /// The child that was called.
        id: ChildId,
    },
    /// The call could not create or wake the child. The request was not executed.
    #[error("cannot start {id:?} for this call: {error}")]
    NotStarted {
        /// The child that was called.
        id: ChildId,
        /// The reason why the start failed.
        error: Box<StartChildError>,
    },
    /// The child panicked before it replied. The request may have been executed.
    #[error("{id:?} panicked: {reason}; it may have executed the request")]
    Panicked {
        /// The child that was called.
        id: ChildId,
        /// The panic message.
        reason: String,
    },
    /// The call timed out because the child fails to start, or waits for a restart. The request was not executed.
    #[error(
        "{id:?} {}, so the request was not delivered; its last run: {reason}",
        if *.is_quarantined { "is quarantined" } else { "is waiting for a restart" }
    )]
    Failing {
        /// The child that was called.
        id: ChildId,
        /// The child's last failure.
        reason: String,
        /// Whether the child is quarantined, and is therefore retried only at long intervals.
        is_quarantined: bool,
    },
    /// The calling supervisor has stopped, or is leaving and no member is left to run the child. The request was not
    /// executed.
    #[error(transparent)]
    Stopped(#[from] Stopped),
    /// The call timed out because the child has not started, or because this member cannot find out whether it exists. The
    /// request was not executed.
    #[error("no reply from {id:?} within {within:?}, and it has not read the request: {reason}")]
    #[non_exhaustive]
    Waiting {
        /// The child that was called.
        id: ChildId,
        /// The timeout of the call.
        within: Duration,
        /// What the child or this member waits for.
        reason: String,
    },
    /// This member is not set up to call other members. The request was not executed, and a retry will fail too.
    #[error("cannot connect to member {member:?}, which runs {id:?}: {reason}")]
    #[non_exhaustive]
    Misconfigured {
        /// The child that was called.
        id: ChildId,
        /// The member that runs the child.
        member: MemberName,
        /// The problem and how to correct it.
        reason: String,
    },
}

impl CallError {
    /// Returns true if the child may have executed the request. If false, a retry is safe.
    pub const fn may_have_run(&self) -> bool {
        match self {
            Self::Timeout { may_have_run, .. } => *may_have_run,
            Self::Lost { .. } | Self::Panicked { .. } | Self::Reply { .. } => true,
            Self::NotFound { .. }
            | Self::OtherKind { .. }
            | Self::TooLarge { .. }
            | Self::Illegible { .. }
            | Self::Busy { .. }
            | Self::NoWay { .. }
            | Self::Paused { .. }
            | Self::NotStarted { .. }
            | Self::Failing { .. }
            | Self::Stopped(_)
            | Self::Waiting { .. }
            | Self::Misconfigured { .. } => false,
        }
    }

    /// Returns true if the error is temporary. Check [`may_have_run`](Self::may_have_run) before
    /// retrying a request that is not idempotent.
    pub const fn is_retryable(&self) -> bool {
        if let Self::NotStarted { error, .. } = self {
            return matches!(&**error, StartChildError::Request(error) if error.is_retryable());
        }
        matches!(
            self,
            Self::NotFound { .. }
                | Self::Busy { .. }
                | Self::Timeout { .. }
                | Self::NoWay { .. }
                | Self::Lost { .. }
                | Self::Panicked { .. }
                | Self::Failing { .. }
                | Self::Waiting { .. }
        )
    }
}
