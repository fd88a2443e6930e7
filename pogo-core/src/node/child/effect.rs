//! What a child's state machines ask of the rest of the member.

use std::sync::Arc;

use super::{Evidence, state::RecordWrite};
use crate::{
    node::{
        ExitReason, Output,
        disruption::{Condition, StopProgress},
        send_queue::Lookup,
        takeover::Requirement,
    },
    record::{Key, Record},
    spec::ChildSpec,
    time::{Timestamp, WallTime},
};

/// A change outside the child. The node applies effects in order, after the view has been dropped.
#[derive(Debug, Clone)]
pub(in crate::node) enum Effect {
    /// Pass this to the driver.
    Output(Output),
    /// Reconcile the child.
    Revisit,
    /// Reconcile the child, and notify subscribers of its status.
    Changed,
    /// Reconcile the child when a member-wide start condition changes.
    Blocked,
    /// Move, add or remove the child's timer.
    Deadline {
        from: Option<Timestamp>,
        to: Option<Timestamp>,
    },
    /// Move, add or remove the child's entry in the queue of alarms.
    AlarmMoved {
        from: Option<WallTime>,
        to: Option<WallTime>,
    },

    /// The local instance was created or removed.
    InstanceChanged,
    /// Publish the report of the local instance.
    ReportChanged,
    /// Like `ReportChanged`, but the report will probably be withdrawn soon, so it waits briefly for another change.
    ReportDeferred,

    /// Write a shared record.
    Write(RecordWrite),
    /// Drop the unsent writes of the local instance's state.
    CancelStateWrites,
    /// Read the state record.
    ReadState(Lookup),
    /// Apply a record as if the backend had delivered it.
    Merge(Key, Record),
    /// Keep a record even if a snapshot in progress lacks it (R15).
    KeepRecord(Key),
    AcquireClaim,
    ReleaseClaim,

    /// A run that needs a lease or quorum has started.
    WatchValidity(Requirement),
    /// That run has exited.
    UnwatchValidity(Requirement),
    /// A voluntary stop has advanced or ended (R30).
    Stop(StopProgress),
    /// Ask the other holders in the child's `spread` group to echo this barrier round.
    AskHolders(u64),
    /// The child's condition in that group may have changed.
    GroupCondition(Option<Condition>),
    /// The offer of the local instance has changed (R21).
    OfferChanged,
    /// The release of a quorum child with this spec is being removed (R17).
    QuorumReleaseEnded(Arc<ChildSpec>),
    /// Publish that this member cannot run the child, which changes its owner (R31).
    Reject(String, Evidence),
    WithdrawRejection,
    /// A run has failed. The other children of its kind may show that this member is the cause (R31).
    Failed(ExitReason),
    /// Report that state was lost for this reason.
    StateLost(String),
    /// Record this for the result of a drain (R23).
    Drain(DrainNote),
}

/// What has happened to a local instance, as far as a drain is concerned.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::node) enum DrainNote {
    /// Another member has taken over. If the instance was healthy, a drain waits until its successor is ready.
    Moved { was_healthy: bool },
    /// No member is eligible.
    Stopped,
    /// The release has ended without a report from its recipient. A drain waits until any member has the child.
    NotTakenOver { was_healthy: bool },
    /// The run has lost its lease or quorum.
    LeftBehind,
    /// The run was busy when it was stopped.
    Interrupted,
    /// The run had not exited at the end of its grace period.
    Aborted,
}
