//! Checkpoints, calls and request outcomes, for the coverage report.
//!
//! Unlike a [`Fact`](crate::trace_event::Fact), an observation does not change the simulator's model of
//! the cluster and is not stored in the trace.

use pogo_core::id::{BootId, ChildId};

/// An event in the simulated application.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum Observation {
    /// An instance called `checkpoint`.
    CheckpointRequested {
        /// The child that the state belongs to.
        child: ChildId,
        /// The process that runs the instance.
        boot: BootId,
        /// The state's number. Checkpoints and handed-over states share one increasing sequence.
        state: u64,
    },
    /// A member looked up a child in order to call it.
    CallRouted(ChildId, Route),
    /// A run was granted a busy guard.
    Busy,
    /// A member found that it cannot run a child.
    Rejected(ChildId),
    /// A member is eligible again for a child that it had rejected.
    RejectionWithdrawn,
    /// A client requested a replace or restart, which must not create the child.
    UpdateRequested(ChildId),
    /// A request failed with an error that means "not applied".
    NotApplied,
    /// A request failed with an error that means "outcome unknown".
    OutcomeUnknown,
    /// A client asked for a child to be paused.
    PauseRequested,
    /// A member lists a child as idle, after it stored the state of the child's last run.
    IdleStateStored,
    /// A member learned that the spec record of an ended child was deleted (R19).
    Collected,
    /// A list was not applied, because its set has a newer revision.
    ListSuperseded,
    /// A member wrote the specs of a list although a client had already begun to apply a newer one.
    OlderListWritten,
    /// A restore is about to write the state or the spec of a child.
    Restoring {
        /// The saved child.
        child: ChildId,
        /// Whether the snapshot has a state of the child.
        has_state: bool,
        /// Whether the child may have ended and is started again.
        is_revived: bool,
    },
    /// A replacement has succeeded, and has retained the old state as a fork.
    Retained,
}

/// The result of routing a call by the caller's list of children.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Route {
    /// The call reached a running instance.
    Delivered,
    /// The child is listed but no running instance was reached, so the caller retries.
    Retry,
    /// The child is not listed.
    NotFound,
}
