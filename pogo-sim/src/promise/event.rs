//! What user code, clients and operators see of one child.

use std::collections::BTreeSet;

use pogo_core::{
    id::{BootId, FencingToken, MemberName, RequestId, RunId},
    time::WallTime,
};

/// One run of a child.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Instance {
    /// The process that runs the child.
    pub process: BootId,
    /// The number of the run within that process.
    pub run: RunId,
}

/// An event that a user of Pogo can see. States are numbered in the order in which they are written.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum UserEvent {
    /// An instance takes its first step.
    Started {
        /// The new instance.
        instance: Instance,
        /// Its fencing token.
        token: Option<FencingToken>,
        /// The state that it has inherited.
        inherited: Option<u64>,
    },
    /// An instance takes a further step.
    Stepped(Instance),
    /// An instance calls `checkpoint` with this state.
    Wrote(Instance, u64),
    /// The checkpoint with this state has succeeded.
    Acknowledged(u64),
    /// The checkpoint with this state was refused.
    Refused(u64),
    /// An instance ends, and hands over this state.
    HandedOver(Instance, u64),
    /// An instance merges this state of a superseded one.
    Absorbed(u64),
    /// A member reports that state was lost.
    LossReported,
    /// The operator lets the child start without its missing checkpoint.
    LossAccepted,
    /// The operator begins to replace the state with this one.
    Replacing(u64),
    /// The replacement with this state has succeeded.
    Replaced(u64),
    /// An instance begins work that a move must not interrupt.
    Began(Instance, Work),
    /// An instance has finished that work.
    Finished(Instance, Work),
    /// An instance is asked to stop, because the child moves to another member.
    Moving(Instance),
    /// A call fails, because its member does not know the child.
    NotFound,
    /// An instance sets its alarm to this time, or cancels it. Such changes have numbers of their own.
    AlarmChanged(u64, Option<WallTime>),
    /// The change of the alarm with this number has succeeded.
    AlarmAcknowledged(u64),
    /// An instance receives its alarm.
    AlarmFired {
        /// The time to which the alarm was set.
        due: WallTime,
        /// The time on the clock of the instance's member.
        clock: WallTime,
    },
    /// A client sends a request.
    Requested(RequestId, Change),
    /// A client learns that its request has been applied.
    Applied(RequestId),
    /// A client learns that its request has had no effect, and never will.
    NotApplied(RequestId),
    /// The operator cannot read the states of the child, and gets this error.
    ReadFailed(String),
    /// The operator reads the states of the child, after the cluster has recovered.
    Read {
        /// The state that the next start would inherit.
        current: Option<u64>,
        /// The states that are retained as forks.
        forks: Vec<u64>,
    },
}

/// Work of an instance that delays a move.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[non_exhaustive]
pub enum Work {
    /// The instance holds a busy guard.
    Guard,
    /// A caller waits for the reply to a request that the instance has read.
    Request,
}

/// What a client requests for a child.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Change {
    /// `start_child` or `start_or_replace`.
    Start,
    /// `terminate_child`.
    Stop,
    /// `pause_child`.
    Pause,
    /// `resume_child`.
    Resume,
}

/// The condition of a child in the whole cluster, after the faults.
#[derive(Debug)]
pub(crate) struct Survey {
    /// What the members list. If they agree, there is one element.
    pub(crate) listed: BTreeSet<Listed>,
    /// The members that have an instance.
    pub(crate) holders: Vec<MemberName>,
    /// The earliest time that the clock of any member shows.
    pub(crate) clock: WallTime,
}

/// A child as one member lists it.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Listed {
    Absent,
    Paused,
    Running(MemberName),
    /// Any status that should not last, as text.
    Unsettled(String),
}
