//! The inputs and outputs of the takeover.

use std::{num::NonZeroU32, time::Duration};

use super::{
    liveness::{BackendTiming, Requirement},
    prior_grace::GraceChange,
};
use crate::{
    id::{BootId, ChildId, MemberId},
    membership::{DownReason, Role},
    node::{Contact, cluster::Members, wire::TimingRecord},
    record::Version,
    time::Timestamp,
};

/// The values that accompany every event and query.
#[derive(Debug, Clone, Copy)]
pub(in crate::node) struct Facts<'a> {
    pub(in crate::node) me: BootId,
    pub(in crate::node) now: Timestamp,
    /// The live members, with the views and failures that they have published.
    pub(in crate::node) members: &'a Members,
    /// The value of `quorum=N` in this member's URL.
    pub(in crate::node) configured_quorum: Option<NonZeroU32>,
    /// A counter that changes when this member is cordoned, is uncordoned or raises a view barrier.
    pub(in crate::node) cordons: u32,
}

/// The properties of a quorum child that affect its takeover.
#[derive(Debug, Clone)]
pub(in crate::node) struct QuorumChild {
    pub(in crate::node) id: ChildId,
    pub(in crate::node) version: Version,
    pub(in crate::node) size: NonZeroU32,
    /// How long an instance of this version may take to stop.
    pub(in crate::node) grace: Duration,
}

/// A change that the takeover must know about.
#[derive(Debug)]
pub(in crate::node) enum Event<'a> {
    /// This member has joined a backend.
    SessionBegan(BackendTiming),
    /// This member has read the whole cluster state. `is_first` is true if its view has never settled.
    SnapshotRead {
        is_first: bool,
    },
    /// This member has read the lease and the probe results. The value is `None` if no session is open.
    ContactRead(Option<Contact>),
    /// This member has read the deadline of its hold (R50). A reading of the lease follows.
    HoldRead(Timestamp),
    /// A start waits for a lease or a quorum.
    StartAwaitsContact,
    RunStarted(Requirement),
    RunEnded(Requirement),

    /// The spec of a quorum child has been read.
    ChildDeclared {
        id: &'a ChildId,
        size: NonZeroU32,
        grace: Duration,
    },
    /// New entities get this quorum size.
    QuorumUsed(NonZeroU32),
    /// No spec or setting names this quorum size any longer.
    QuorumUnused(NonZeroU32),
    /// A child's spec record is about to be replaced.
    SpecChanging(&'a ChildId, GraceChange),
    /// No earlier version of the child can still be running.
    EarlierVersionsEnded(&'a ChildId),

    /// A member is about to be added or to change its status. The change may end the conditions of a waiver, so the
    /// takeover evaluates the waivers first.
    MemberChanging,
    /// A member has been added, or has changed its status.
    MemberChanged {
        boot: BootId,
        is_new: bool,
    },
    /// A live member has gained or lost its vote (R42).
    RoleChanged(BootId),
    /// A member has published a view.
    ViewRead(BootId),
    /// A failed voter is about to be removed. `only_here` lists the children that this member owns and has not given to
    /// another member. These children may be exempt from the takeover wait.
    VoterFailing {
        boot: BootId,
        only_here: Vec<QuorumChild>,
    },
    /// A member has been removed.
    MemberGone {
        id: &'a MemberId,
        role: Role,
        timing: Option<TimingRecord>,
        reason: DownReason,
    },
    /// A member has failed, and this member missed its removal.
    LossLearned {
        id: &'a MemberId,
        role: Role,
        timing: Option<TimingRecord>,
    },
    /// The kernel of a member that has been removed has proved that its process has ended (R53).
    DeathProved(BootId),
    /// This member could not reach a peer when it joined. That unidentified peer may still be running.
    UnidentifiedLoss,
    /// An operator has forgotten or readmitted a voter. `has_settled` is false if this member's view has never settled.
    ForgottenChanged {
        has_settled: bool,
    },
    /// The published failures are current. `has_one_member_list` is true if the backend is a linearizable store.
    FailuresRead {
        has_one_member_list: bool,
    },
}

/// An action that the takeover requires.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(in crate::node) enum Effect {
    /// Make the backend probe every member, now and at intervals.
    ProbeAll,
    /// Send [`Event::ContactRead`] at this time, unless an earlier reading is scheduled.
    ReadContactBy(Timestamp),
    /// Cancel the scheduled reading.
    CancelReading,
    /// Reconcile the runs with these requirements, whose deadline has passed.
    Expired(Vec<Requirement>),
    /// Limit the grace period of the runs that need this quorum and are already stopping.
    QuorumBroke(NonZeroU32),
    /// Reconcile the local instances, because other members may have taken their children.
    QuorumGained,
    /// Reconcile the blocked children, because an obstacle may be gone.
    RetryStarts,
    /// Notify subscribers that children may be pending for another reason.
    ReasonsChanged,
    /// Publish this member's view.
    PublishView,
    /// Publish the lost voters, and send [`Event::FailuresRead`] before the next start.
    ShareFailures,
}
