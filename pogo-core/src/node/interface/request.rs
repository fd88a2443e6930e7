//! Client requests to a node, with their replies and errors.

use std::{num::NonZeroU32, time::Duration};

use super::inspect::ChildInfo;
use crate::{
    id::{ChildId, MemberName},
    membership::MembershipError,
    spec::{ChildSpec, SpecError},
};

/// A client's request to change a child or a member.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub enum Request {
    /// Starts or replaces children. The reply is [`Reply::Started`].
    Start {
        /// The specs, with distinct ids.
        specs: Vec<ChildSpec>,
        /// How to treat a child that already exists.
        mode: StartMode,
        /// Whether to refuse all specs if one is refused. If the batch fails midway, the children
        /// already written are terminated.
        all_or_nothing: bool,
    },
    /// Terminates a child. The reply is [`Reply::Terminated`].
    Terminate(ChildId),
    /// Terminates each child independently. The reply is [`Reply::TerminatedMany`].
    TerminateMany(Vec<ChildId>),
    /// Restarts a child on its current member and ends any quarantine. The reply is
    /// [`Reply::Exists`].
    Restart(ChildId),
    /// Stops a child and keeps its spec and state. The reply is [`Reply::Exists`].
    Pause(ChildId),
    /// Starts a paused or idle child. The reply is [`Reply::Exists`].
    Resume(ChildId),
    /// Wakes an idle child for a call. Does nothing if this member is already changing the child.
    /// The reply is [`Reply::Started`] if the child had to be created, and [`Reply::Exists`] otherwise.
    Wake {
        /// The child's id.
        id: ChildId,
        /// The spec with which to create the child if it does not exist.
        spec: Option<std::sync::Arc<ChildSpec>>,
    },
    /// A step of `Supervisor::apply`.
    List(crate::node::ListRequest),
    /// Stops placing new children on a member. The reply is [`Reply::Member`].
    Cordon(MemberName),
    /// Removes a cordon. The reply is [`Reply::Member`].
    Uncordon(MemberName),
    /// Stops counting a failed member towards quorums. The reply is [`Reply::Member`].
    Forget(MemberName),
    /// Moves a member's children elsewhere and makes it leave. For the local member, the reply is
    /// [`Reply::Drained`] when the drain ends. For another member, it is [`Reply::Member`] once the
    /// request is stored.
    Drain {
        /// The member to drain.
        member: MemberName,
        /// The maximum duration of the drain.
        deadline: Duration,
    },
    /// Pauses a child for the replacement with this number, unless it is paused. The pause expires. The reply is
    /// [`Reply::Exists`].
    Hold(ChildId, NonZeroU32),
    /// Resumes a child if the replacement with this number has paused it. The reply is [`Reply::Exists`].
    Release(ChildId, NonZeroU32),
    /// Asks the peers that run this kind to echo a barrier. The reply is [`Reply::Member`], and does not wait for them.
    Barrier(crate::id::Kind),
    /// Restarts a singleton or entity in this mode, with its current spec. The reply is [`Reply::Exists`].
    SwitchMode(ChildId, crate::spec::Exclusivity),
}

/// How a start request treats an existing child with the same id.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum StartMode {
    /// Starts the child, even if it was terminated before. An existing child gives `AlreadyPresent`
    /// if its spec is equal, and `Conflict` otherwise.
    Start,
    /// Starts the child, or replaces its spec if it exists.
    StartOrReplace,
    /// Replaces the spec of an existing child, or fails with `NotFound`.
    Replace,
    /// Starts the child only if the cluster has no record of it, not even a tombstone.
    Initial,
    /// Like `Start`, but records that a call created the child.
    OnDemand,
}

/// The reply to a [`Request`]. Every request gets exactly one (L6).
#[derive(Debug, Clone)]
#[non_exhaustive]
pub enum Reply {
    /// One result per spec, in order.
    Started(Vec<Result<Started, StartChildError>>),
    /// The result of `Terminate`.
    Terminated(Result<Terminated, RequestError>),
    /// The results of `TerminateMany`, in order.
    TerminatedMany(Vec<Result<Terminated, RequestError>>),
    /// The result of `Restart`, `Pause`, `Resume` or `Wake`: whether the child exists.
    Exists(Result<bool, RequestError>),
    /// The result of a cordon, an uncordon, a forget or another member's drain.
    Member(Result<(), RequestError>),
    /// The result of draining the local member.
    Drained(Drained),
    /// [`Reply::Drained`] with details that the driver adds. The node itself never emits this.
    DrainReport(Box<DrainReport>),
}

/// The result of a successful start request.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
#[expect(
    clippy::large_enum_variant,
    reason = "values are short-lived, and callers match on the variants"
)]
pub enum Started {
    /// The backend has stored or replicated the spec, so the child survives the loss of this
    /// member.
    Accepted,
    /// The child already exists with the same spec. Nothing was written.
    AlreadyPresent(ChildInfo),
    /// An initial child that was terminated or has completed; nothing was written.
    NotWanted,
}

/// The result of a successful terminate request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Terminated {
    /// The backend has stored or replicated the termination, so it survives the loss of this
    /// member.
    Accepted,
    /// There is no such child; nothing was written.
    NotFound,
}

/// The result of a drain.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Drained {
    /// Children that another member took over.
    pub moved: Vec<ChildId>,
    /// Children that were stopped because no other member is eligible to run them.
    pub stopped: Vec<ChildId>,
    /// Children that were stopped because no member took them over by the deadline.
    pub left_behind: Vec<ChildId>,
}

/// The full result of draining this member.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct DrainReport {
    /// The children that moved, stopped or were left behind.
    pub children: Drained,
    /// The children for which this member emitted [`HandoverLost`](crate::node::Event::HandoverLost) during the drain, sorted by id.
    pub state_lost: Vec<ChildId>,
    /// The children that were still busy when the drain had to stop them, sorted by id.
    pub interrupted: Vec<ChildId>,
    /// The moved children that were healthy here, and were not ready on their new member by the deadline, sorted by id.
    pub not_ready: Vec<ChildId>,
    /// The children that the deadline stopped although their stop was delayed, with the reason, sorted by id.
    pub overridden: Vec<(ChildId, crate::node::StopDelay)>,
    /// The number of entries that are missing from these lists. Only the report of another member can lack any: it is
    /// limited to 256 KiB, and omits moved children first.
    pub omitted: usize,
    /// The children that were aborted because they had not stopped within their grace period, sorted by id.
    pub aborted: Vec<ChildId>,
}

impl DrainReport {
    /// Returns whether the drain has succeeded: every child that another member can run is ready there.
    pub const fn is_complete(&self) -> bool {
        self.children.left_behind.is_empty() && self.not_ready.is_empty()
    }
}

/// An error from starting or replacing a child.
#[derive(Debug, Clone, thiserror::Error)]
#[non_exhaustive]
pub enum StartChildError {
    /// The spec is invalid or exceeds a limit. Nothing was changed.
    #[error(transparent)]
    Spec(#[from] SpecError),
    /// The arguments are invalid for the kind, as registered on this member. Nothing was changed.
    #[error("invalid args for kind {kind:?}: {reason}")]
    Args {
        /// The child's kind.
        kind: crate::id::Kind,
        /// The decoding or validation error.
        reason: String,
    },
    /// The id appears more than once in the request. This spec was not applied.
    #[error("child id {id:?} appears twice in one request")]
    Duplicate {
        /// The duplicate id.
        id: ChildId,
    },
    /// The child exists with a different spec. Nothing was changed; use `start_or_replace` to
    /// replace it.
    #[error("{id:?} already exists with another spec: replace it, or terminate it first")]
    Conflict {
        /// The child's id.
        id: ChildId,
        /// The existing child.
        present: Box<ChildInfo>,
    },
    /// The list of one set names a child of another. Nothing was changed.
    #[error("{id:?} belongs to set {set:?}: remove it from that set first, or use another id")]
    InOtherSet {
        /// The child's id.
        id: ChildId,
        /// The set that the child belongs to.
        set: crate::id::SetName,
    },
    /// `replace_child` found no such child. Nothing was changed.
    #[error("child {id:?} not found")]
    NotFound {
        /// The child's id.
        id: ChildId,
    },
    /// The backend does not support the spec's exclusivity mode, or a member is too old for its
    /// placement rules. Nothing was changed.
    #[error("{id:?} requires {wanted}, but {backend}")]
    Unsupported {
        /// The child's id.
        id: ChildId,
        /// The requested mode or rules.
        wanted: &'static str,
        /// A description of the limitation.
        backend: String,
    },
    /// Another spec in the same all-or-nothing batch failed. Nothing was written for this one.
    #[error("not started because another child of the all-or-nothing batch failed: {reason}")]
    RefusedTogether {
        /// The message of the first error.
        reason: String,
    },
    /// The request failed for a reason other than the spec. [`RequestError`] says whether it may
    /// have been applied.
    #[error(transparent)]
    Request(#[from] RequestError),
}

/// An error from a request to change a child or a member.
///
/// Every variant except [`Unknown`](Self::Unknown) means that the change was not applied and never
/// will be.
#[derive(Debug, Clone, thiserror::Error)]
#[non_exhaustive]
pub enum RequestError {
    /// The backend was unavailable until the timeout. Nothing was changed, and the request can be
    /// retried.
    #[error("not applied (gave up after {waited:.1?}): {source}")]
    Unavailable {
        /// How long the request made no progress.
        waited: Duration,
        /// The last backend error.
        source: MembershipError,
    },
    /// A write was sent, but its outcome is unknown. The change may have been applied, or may still
    /// be. The request can be retried, although a retried restart or one-off job may run again.
    #[error("outcome unknown after {waited:.1?}, the change may still take effect: {source}")]
    Unknown {
        /// How long the request made no progress.
        waited: Duration,
        /// The reason why the outcome is unknown.
        source: MembershipError,
    },
    /// The backend rejected the change permanently. Nothing was changed.
    #[error(transparent)]
    Refused(MembershipError),
    /// No live member has this name. Nothing was changed.
    #[error("no live member is named {name:?}")]
    UnknownMember {
        /// The requested name.
        name: MemberName,
    },
    /// `forget` was given the name of a live member. Nothing was changed.
    #[error("member {name:?} is live, and only a failed member can be forgotten: drain it instead")]
    MemberIsLive {
        /// The requested name.
        name: MemberName,
    },
    /// `forget` was given a name that no known failed member has. Nothing was changed.
    #[error("no known failed member is named {name:?}")]
    UnknownFailedMember {
        /// The requested name.
        name: MemberName,
    },
    /// A temporary child cannot be paused, because it runs at most once. Nothing was changed.
    #[error("{id:?} is temporary and could not be resumed: let it finish, or stop it")]
    TemporaryChild {
        /// The child's id.
        id: ChildId,
    },
    /// The supervisor is stopping or has stopped. Nothing was changed.
    #[error("the supervisor is stopping")]
    Stopping,
}

impl StartChildError {
    /// Returns whether the change may have been applied, or may still be. If not, nothing was changed.
    pub const fn may_have_applied(&self) -> bool {
        matches!(self, Self::Request(error) if error.may_have_applied())
    }
}

impl RequestError {
    /// Returns whether the change may have been applied, or may still be. If not, nothing was changed.
    pub const fn may_have_applied(&self) -> bool {
        matches!(self, Self::Unknown { .. })
    }

    /// Returns whether the same request may succeed later.
    pub const fn is_retryable(&self) -> bool {
        matches!(self, Self::Unavailable { .. } | Self::Unknown { .. })
    }
}
