//! Trace events. Invariants check them, reports print them, and the trace hash covers them.

use std::{collections::BTreeSet, time::Duration};

use pogo_core::{
    id::{BootId, ChildId, FencingToken, Incarnation, MemberName, RequestId, RunId},
    membership::MemberStatus,
    record::Stamp,
    spec::Exclusivity,
    time::Timestamp,
};

use crate::{plan::ChildPlan, promise::UserEvent};

/// An event observed during a simulation.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum Fact {
    /// The harness begins a phase of the run.
    Phase(&'static str),
    /// The operator accepts the loss of a checkpoint for which a child waits.
    LossAccepted {
        /// The child that waits.
        child: ChildId,
    },
    /// A user saw an event of a child.
    Seen {
        /// The child's ID.
        child: ChildId,
        /// What the user saw.
        event: UserEvent,
    },
    /// A process started.
    Booted {
        /// The affected member.
        host: MemberName,
        /// The unique ID of the process.
        boot: BootId,
    },
    /// A member joined the cluster and began a session.
    Joined {
        /// The affected member.
        host: MemberName,
    },
    /// The backend refused a session.
    Refused {
        /// The affected member.
        host: MemberName,
        /// The error message.
        why: String,
    },
    /// A process crashed without leaving the cluster.
    Crashed {
        /// The affected member.
        host: MemberName,
        /// Whether peers get no notification and must detect the crash by timeout.
        silent: bool,
    },
    /// A process exited after leaving the cluster gracefully.
    Stopped {
        /// The affected member.
        host: MemberName,
    },
    /// A member began to drain or shut down.
    Leaving {
        /// The affected member.
        host: MemberName,
        /// The time allowed for the drain, or `None` for an immediate shutdown.
        deadline: Option<Duration>,
    },
    /// A member reported the result of its drain.
    Drained {
        /// The affected member.
        host: MemberName,
        /// Children that another member took over.
        moved: Vec<ChildId>,
        /// Children that stopped because no other member is eligible to run them.
        stopped: Vec<ChildId>,
        /// Children that no member took over before the deadline.
        left_behind: Vec<ChildId>,
    },
    /// The backend ended a member's session.
    Evicted {
        /// The affected member.
        host: MemberName,
    },
    /// The network was partitioned into these groups.
    Cut(Vec<BTreeSet<MemberName>>),
    /// The partition healed.
    Healed,
    /// The links from `from` to `to` began to block all traffic, or only streams.
    Unlinked {
        /// The sending members.
        from: BTreeSet<MemberName>,
        /// The receiving members.
        to: BTreeSet<MemberName>,
        /// A description of the link failure.
        how: &'static str,
    },
    /// The links from `from` to `to` were restored.
    Linked {
        /// The sending members.
        from: BTreeSet<MemberName>,
        /// The receiving members.
        to: BTreeSet<MemberName>,
    },
    /// Existing streams between `from` and `to` began to drop all data silently.
    Forgotten {
        /// The members at one end of the streams.
        from: BTreeSet<MemberName>,
        /// The members at the other end of the streams.
        to: BTreeSet<MemberName>,
        /// The deadline by which the members must have reconnected.
        until: Timestamp,
    },
    /// The reconnection deadline of a [`Fact::Forgotten`] event has passed.
    Noticed,
    /// The extra latency on the links from `from` to `to` changed.
    Clogged {
        /// The sending members.
        from: BTreeSet<MemberName>,
        /// The receiving members.
        to: BTreeSet<MemberName>,
        /// The extra latency. Zero ends the fault.
        by: Duration,
    },
    /// A process was paused.
    Paused {
        /// The affected member.
        host: MemberName,
    },
    /// A paused process resumed. It handles its backlog first.
    Resumed {
        /// The affected member.
        host: MemberName,
    },
    /// The delay with which a process handles each input changed.
    Slowed {
        /// The affected member.
        host: MemberName,
        /// The processing delay. Zero ends the fault.
        by: Duration,
    },
    /// A member's monotonic clock jumped forward.
    Jumped {
        /// The affected member.
        host: MemberName,
        /// The size of the clock jump.
        by: Duration,
    },
    /// The wall clocks of several members were stepped together.
    Stepped {
        /// The members whose clocks changed.
        hosts: BTreeSet<MemberName>,
        /// The step in milliseconds. Positive values move the clocks forward.
        millis: i64,
    },
    /// A second process started with a member name that may still be in use.
    Twin {
        /// The machine on which the second process runs.
        host: MemberName,
        /// The member name that the process requests.
        name: MemberName,
    },
    /// A member is left faulty for the rest of the run. The trace and the invariants ignore it.
    Abandoned {
        /// The affected member.
        host: MemberName,
        /// The member's final condition, such as "dead" or "paused".
        how: &'static str,
    },
    /// The maximum delivery delay of backend events changed.
    Delayed(Duration),
    /// The backend lost data.
    DataLost {
        /// The records of children that live processes hold.
        held: Vec<(ChildId, BootId, Stamp)>,
    },
    /// The store was restored from a backup under its old cluster ID.
    CopyOpened,
    /// A fault without a dedicated event began or ended.
    Disturbed(&'static str),
    /// A request to cordon, uncordon or forget this member was sent or answered, or its probation
    /// began or ended.
    Cordon(MemberName),
    /// A member began to read a snapshot from the backend.
    SnapshotBegan {
        /// The member that received the backend event.
        host: MemberName,
    },
    /// A member finished reading a snapshot from the backend.
    Synced {
        /// The member that received the backend event.
        host: MemberName,
    },
    /// A member received a membership update from the backend.
    Sees {
        /// The member that received the backend event.
        host: MemberName,
        /// The process that the update describes.
        boot: BootId,
        /// The incarnation number, which orders sessions with the same member name.
        incarnation: Incarnation,
        /// The new status, or `None` if the process is no longer a member.
        status: Option<MemberStatus>,
    },
    /// A member's view changed: the members that may own children (R6).
    Views {
        /// The member whose view changed.
        host: MemberName,
        /// The processes in the new view.
        members: Vec<BootId>,
    },
    /// A child instance started.
    Started(Started),
    /// An instance called `ready`.
    Ready {
        /// The member that runs the instance.
        host: MemberName,
        /// The child's ID.
        child: ChildId,
        /// The instance's ID on its member.
        run: RunId,
    },
    /// An instance was told to stop.
    StopAsked {
        /// The member that runs the instance.
        host: MemberName,
        /// The child's ID.
        child: ChildId,
        /// The instance's ID on its member.
        run: RunId,
        /// The stop reason.
        reason: &'static str,
    },
    /// An instance was aborted and does not end.
    Stuck {
        /// The member that runs the instance.
        host: MemberName,
        /// The child's ID.
        child: ChildId,
        /// The instance's ID on its member.
        run: RunId,
    },
    /// An instance ended.
    Exited {
        /// The member that runs the instance.
        host: MemberName,
        /// The child's ID.
        child: ChildId,
        /// The instance's ID on its member.
        run: RunId,
        /// The exit reason.
        how: String,
        /// The ID of the state that the instance handed over, if any.
        exported: Option<u64>,
    },
    /// An instance received the state of a duplicate that it superseded.
    Absorbed {
        /// The member that runs the instance.
        host: MemberName,
        /// The child's ID.
        child: ChildId,
        /// The instance's ID on its member.
        run: RunId,
        /// The ID of the received state.
        state: u64,
    },
    /// A member reported that handover state was lost.
    HandoverLost {
        /// The member that reported the loss.
        host: MemberName,
        /// The child whose state was lost.
        child: ChildId,
    },
    /// A strict instance sent a write with its fencing token to an external resource.
    Writes {
        /// The member that runs the instance.
        host: MemberName,
        /// The child's ID.
        child: ChildId,
        /// The instance's ID on its member.
        run: RunId,
    },
    /// A write reached the external resource, possibly after its sender exited.
    Wrote {
        /// The child's ID.
        child: ChildId,
        /// The fencing token sent with the write.
        token: FencingToken,
    },
    /// A client sent a request to a member.
    Asked {
        /// The member that receives the request.
        host: MemberName,
        /// The request ID.
        request: RequestId,
        /// A description of the request.
        what: String,
        /// The requested spec of each affected child. `None` terminates the child.
        changes: Vec<(ChildId, Option<ChildPlan>)>,
    },
    /// A member answered a client.
    Replied {
        /// The member that replied.
        host: MemberName,
        /// The ID of the answered request.
        request: RequestId,
        /// A description of the reply.
        what: String,
    },
    /// A node processed an input.
    Handled {
        /// The member that runs the node.
        host: MemberName,
        /// The kind of input.
        input: &'static str,
        /// The number of outputs that the node produced.
        outputs: usize,
        /// The node's next timer deadline, in simulation time.
        next: Option<Timestamp>,
    },
    /// A node's internal consistency check failed.
    NodeBroke {
        /// The member that runs the node.
        host: MemberName,
        /// A description of the inconsistency.
        what: String,
    },
    /// The backend violated its contract.
    BackendBroke {
        /// The affected member.
        host: MemberName,
        /// A description of the violation.
        what: String,
    },
}

/// The details of a child instance's start.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Started {
    /// The member that runs the instance.
    pub host: MemberName,
    /// The ID of the member's process.
    pub boot: BootId,
    /// The child's ID.
    pub child: ChildId,
    /// The instance's ID on its member.
    pub run: RunId,
    /// The child's simulated behaviour.
    pub plan: ChildPlan,
    /// The exclusivity mode from the spec, or the scope's default.
    pub exclusivity: Exclusivity,
    /// Whether the spec is identical to the one generated from `plan`.
    pub exact: bool,
    /// The ID of the state that the instance inherited, if any.
    pub inherited: Option<u64>,
    /// The instance's fencing token, if any (R18).
    pub token: Option<FencingToken>,
    /// The member's version of the spec, and whether it is neither terminated nor completed.
    pub record: Option<(Stamp, bool)>,
    /// Whether the member considers itself the child's owner.
    pub owned: bool,
}

impl Fact {
    /// Returns the member that this event concerns, if there is exactly one.
    pub const fn host(&self) -> Option<&MemberName> {
        match self {
            Self::Started(Started { host, .. })
            | Self::Booted { host, .. }
            | Self::Joined { host }
            | Self::Refused { host, .. }
            | Self::Crashed { host, .. }
            | Self::Stopped { host }
            | Self::Leaving { host, .. }
            | Self::Evicted { host }
            | Self::Paused { host }
            | Self::Resumed { host }
            | Self::Slowed { host, .. }
            | Self::Jumped { host, .. }
            | Self::Twin { host, .. }
            | Self::Abandoned { host, .. }
            | Self::SnapshotBegan { host }
            | Self::Synced { host }
            | Self::Sees { host, .. }
            | Self::Views { host, .. }
            | Self::Ready { host, .. }
            | Self::StopAsked { host, .. }
            | Self::Stuck { host, .. }
            | Self::Exited { host, .. }
            | Self::Asked { host, .. }
            | Self::Replied { host, .. }
            | Self::Drained { host, .. }
            | Self::Absorbed { host, .. }
            | Self::HandoverLost { host, .. }
            | Self::Writes { host, .. }
            | Self::NodeBroke { host, .. }
            | Self::BackendBroke { host, .. }
            | Self::Handled { host, .. } => Some(host),
            Self::Phase(_)
            | Self::LossAccepted { .. }
            | Self::Seen { .. }
            | Self::Wrote { .. }
            | Self::DataLost { .. }
            | Self::CopyOpened
            | Self::Cut(_)
            | Self::Healed
            | Self::Unlinked { .. }
            | Self::Linked { .. }
            | Self::Forgotten { .. }
            | Self::Noticed
            | Self::Clogged { .. }
            | Self::Stepped { .. }
            | Self::Delayed(_)
            | Self::Disturbed(_)
            | Self::Cordon(_) => None,
        }
    }

    /// Returns the child that this event concerns, if there is exactly one.
    pub const fn child(&self) -> Option<&ChildId> {
        match self {
            Self::Started(started) => Some(&started.child),
            Self::Ready { child, .. }
            | Self::StopAsked { child, .. }
            | Self::Stuck { child, .. }
            | Self::Exited { child, .. }
            | Self::Writes { child, .. }
            | Self::Wrote { child, .. }
            | Self::Absorbed { child, .. }
            | Self::LossAccepted { child }
            | Self::Seen { child, .. }
            | Self::HandoverLost { child, .. } => Some(child),
            _ => None,
        }
    }

    /// Returns whether this event changes the connectivity between members.
    pub const fn is_about_links(&self) -> bool {
        matches!(
            self,
            Self::Cut(_)
                | Self::Healed
                | Self::Unlinked { .. }
                | Self::Linked { .. }
                | Self::Forgotten { .. }
                | Self::Noticed
                | Self::Clogged { .. }
                | Self::Evicted { .. }
        )
    }

    /// Returns whether this is a cluster-level event that belongs in every child's history.
    pub const fn is_about_members(&self) -> bool {
        matches!(
            self,
            Self::Phase(_)
                | Self::Booted { .. }
                | Self::Joined { .. }
                | Self::Refused { .. }
                | Self::Crashed { .. }
                | Self::Stopped { .. }
                | Self::Leaving { .. }
                | Self::Evicted { .. }
                | Self::Cut(_)
                | Self::Healed
                | Self::Unlinked { .. }
                | Self::Linked { .. }
                | Self::Forgotten { .. }
                | Self::Noticed
                | Self::Clogged { .. }
                | Self::Paused { .. }
                | Self::Resumed { .. }
                | Self::Slowed { .. }
                | Self::Jumped { .. }
                | Self::Stepped { .. }
                | Self::Twin { .. }
                | Self::Abandoned { .. }
                | Self::Views { .. }
        )
    }
}
