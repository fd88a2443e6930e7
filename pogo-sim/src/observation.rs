//! Checkpoints, calls and request outcomes, as seen by invariants and coverage.
//!
//! Unlike a [`Fact`](crate::trace_event::Fact), an observation does not change the simulator's model of
//! the cluster and is not stored in the trace.

use std::collections::{BTreeMap, BTreeSet};

use pogo_core::{
    id::{BootId, ChildId, MemberName, RunId},
    record::Version,
    time::WallTime,
};

/// An event in the simulated application.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum Observation {
    /// An instance called `keep`.
    CheckpointRequested(Checkpoint),
    /// `keep` succeeded.
    CheckpointAcked(Checkpoint),
    /// The backend may have lost acknowledged writes, for example in a store failover.
    WritesLost,
    /// A member looked up a child in order to call it.
    CallRouted {
        /// The calling process.
        caller: BootId,
        /// The called child.
        child: ChildId,
        /// The result of the lookup.
        route: Route,
    },
    /// A run on this process was granted a busy guard.
    Busy(BootId, RunId),
    /// A run on this process dropped its busy guard.
    Idle(BootId, RunId),
    /// A member found that it cannot run a child.
    Rejected(MemberName, ChildId),
    /// A member is eligible again for a child that it had rejected.
    RejectionWithdrawn(MemberName, ChildId),
    /// A process published or withdrew its report of a balanced child.
    BalancedReport {
        /// The reporting process.
        by: BootId,
        /// The reported child.
        child: ChildId,
        /// The recipient, if the report is a release.
        released_to: Option<BootId>,
    },
    /// A client requested a replace or restart, which must not create the child.
    UpdateRequested(ChildId),
    /// A request failed with an error that means "not applied".
    NotApplied,
    /// A request failed with an error that means "outcome unknown".
    OutcomeUnknown,
    /// An operator let a child start without its missing checkpoint.
    StartedEmpty(ChildId),
    /// A run on this process read a request whose caller waits for the reply.
    RequestRead(BootId, RunId),
    /// A run on this process replied to its request.
    RequestAnswered(BootId, RunId),
    /// The deadline of a drain passed while its member was still running, or a stop outlasted its quorum or lease.
    DeadlineExpired,
    /// The child's run on this process closed its mailbox in order to go idle.
    Suspends(BootId, ChildId),
    /// A client asked for this child to be paused.
    PauseRequested(ChildId),
    /// A member lists a child as idle, after it stored the state of the child's last run.
    IdleStateStored,
    /// A member learned that the spec record of an ended child was deleted (R19).
    Collected,
    /// A list was not applied, because its set has a newer revision.
    ListSuperseded,
    /// A member wrote the specs of a list although a client had already begun to apply a newer one.
    OlderListWritten,
    /// A member offered some of its children to other members (R21).
    Rebalanced(Pass),
    /// An instance began to set or cancel its alarm.
    AlarmRequested {
        /// The instance's child.
        child: ChildId,
        /// The process that runs the instance.
        boot: BootId,
        /// The sequence number of the change.
        number: u64,
        /// The due time, or `None` for a cancellation.
        at: Option<WallTime>,
    },
    /// The alarm change with this sequence number succeeded.
    AlarmAcked(ChildId, u64),
    /// An instance was notified of its alarm.
    AlarmDelivered {
        /// The instance's child.
        child: ChildId,
        /// The due time.
        at: WallTime,
        /// The time on the wall clock of the instance's member.
        wall: WallTime,
    },
    /// Every process knows that this child has ended, and no request for it is pending.
    LifeEnded(ChildId),
    /// The wall clock of a process shows this time.
    WallClock(BootId, WallTime),
    /// A restore is about to write the state or the spec of a child.
    Restoring {
        /// The saved child.
        child: ChildId,
        /// The number of the saved state.
        state: Option<u64>,
        /// The version of the spec, if the child may have ended and is started again.
        revived: Option<Version>,
    },
    /// A list is about to prune a child, which keeps its state for a rollback.
    Pruning(ChildId),
    /// A member is about to receive the state record of a child that it runs.
    StateArriving(BootId, ChildId),
    /// The instance on this process began to handle its alarm.
    AlarmHandling(BootId, ChildId),
    /// A client asked to forget this member.
    ForgetRequested(MemberName),
    /// A replacement is about to write a child's new state. It may do so several times.
    Replacing {
        /// The child whose state is replaced.
        child: ChildId,
        /// The number of the new state.
        state: u64,
    },
    /// A replacement has returned success.
    Replaced {
        /// The child whose state was replaced.
        child: ChildId,
        /// The number of the new state.
        state: u64,
        /// The number of the state that it has retained as a fork.
        retained: Option<u64>,
        /// The processes that its member lists.
        members: Vec<BootId>,
    },
    /// The backend may have lost state records. This follows each [`Self::WritesLost`].
    StatesLost {
        /// The children whose stored state is unchanged.
        intact: BTreeSet<ChildId>,
    },
    /// A replacement begins, or is about to write. Its entry gets a rank from the wall clock between these times.
    ReplacementClock {
        /// The child whose state is replaced.
        child: ChildId,
        /// The number of the new state.
        state: u64,
        /// The Unix time on its member, in seconds.
        second: u64,
    },
    /// This process is about to receive stored records in the response to a read, or to a write that has conflicted.
    RecordsReturning(BootId),
    /// An operator's command, such as a restore, is about to write the state record of this child.
    OperatorWritesState(ChildId),
    /// A replacement sends the old state to the backend as a fork.
    Retaining {
        /// The child whose state is replaced.
        child: ChildId,
        /// The number of the old state.
        state: u64,
    },
}

/// The offers of one rebalancing pass, and the cluster as its member knew it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Pass {
    /// The recipient of each offered child.
    pub(crate) offers: BTreeMap<ChildId, MemberName>,
    /// The members that may receive children.
    pub(crate) open: Vec<MemberName>,
    /// The member of each balanced child before the offers, or `None` if the child is in transit. The map is absent if
    /// another input followed the pass in the same step.
    pub(crate) placed: Option<BTreeMap<ChildId, Option<MemberName>>>,
    /// The costs of the children.
    pub(crate) costs: Costs,
}

/// The costs that children declare. A child without an entry costs 1.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Costs(BTreeMap<ChildId, u16>);

impl Costs {
    pub(crate) fn set(&mut self, child: &ChildId, cost: u16) {
        if cost > 1 {
            self.0.insert(child.clone(), cost);
        } else {
            self.0.remove(child);
        }
    }

    pub(crate) fn are_equal(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the load that these children cause.
    pub(crate) fn sum<'a>(&self, children: impl IntoIterator<Item = &'a ChildId>) -> usize {
        children.into_iter().map(|child| self.0.get(child).copied().map_or(1, usize::from)).sum()
    }
}

/// State that an instance passed to `keep`.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Checkpoint {
    /// The child that the state belongs to.
    pub child: ChildId,
    /// The process that runs the instance.
    pub boot: BootId,
    /// The run id of the instance.
    pub run: RunId,
    /// The state's number. Checkpoints and handed-over states share one increasing sequence.
    pub state: u64,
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
