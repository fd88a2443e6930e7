//! The events that the simulation can schedule.

use std::{sync::Arc, time::Duration};

use pogo_core::{
    id::{ChildId, FencingToken, MemberName, RequestId, RunId},
    node::{Answer, MembershipRequest, Request},
    spec::ChildSpec,
};

use super::{
    alarms::AlarmStep,
    backend::{BackendOutput, Session},
    clients::Attempt,
    holds::HoldEvent,
};
use crate::plan::{Defect, Op};

/// Identifies one process on a host. Events scheduled for an earlier process are dropped.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Process {
    pub(super) host: MemberName,
    pub(super) start: u64,
}

/// A scheduled simulation event.
#[derive(Debug, Clone)]
pub(super) enum SimEvent {
    /// The plan's next operation.
    Op(Op),
    /// The service manager restarts a member that a child has crashed.
    Restart(MemberName),
    /// A process tries to join, for the first time or again.
    Join(Process),
    /// A process with a duplicate member name tries to join.
    TwinJoins(Process),
    /// A node's timer fires.
    Wake(Process),
    /// The in-memory backend delivers events to a member.
    Deliver(Process),
    /// The in-memory backend's timer fires.
    HubTimeout,
    /// A membership request reaches the backend.
    Apply(Process, Session, RequestId, MembershipRequest),
    /// The backend's answer reaches the member.
    Answer(Process, RequestId, Answer),
    /// A child instance takes its next step.
    Child(Process, ChildId, RunId, ChildStep),
    /// A process finishes checking whether it can run a child.
    Check(Process, Arc<ChildSpec>),
    /// A process continues the operations of its supervisor handles.
    Serve(Process),
    /// An operator lets a child start empty, through this process.
    StartEmpty(Process, ChildId),
    /// A child's write reaches the external resource with its fencing token.
    Write(ChildId, FencingToken),
    /// A process tries to call a child, and waits this long before its next attempt.
    Call(Process, ChildId, Duration),
    /// A client sends or retries a request.
    Attempt(MemberName, Attempt),
    /// A client's request reaches a member.
    Request(Process, RequestId, Request),
    /// A member is told to drain within this time, or to stop.
    Leave(Process, Option<Duration>),
    /// A backend output reaches a member.
    Delivery(Process, BackendOutput),
    /// A paused process resumes.
    Resume(Process),
    /// A process checks whether its strict instances have reached their lease deadline (R16).
    Fence(Process),
    /// A process's holder or guardian has an input (R50).
    Hold(Process, HoldEvent),
    /// The first process gets a proof that the second, which was this member, has ended (R53).
    Proof(Process, Process, pogo_core::id::MemberId),
    /// The deadline passes by which members must have replaced half-open streams.
    Noticed,
    /// A slow process handles an event that it had delayed.
    Late(Process, Box<Self>),
}

impl SimEvent {
    /// Returns the process that must be running to handle this event, if any.
    pub(super) const fn process(&self) -> Option<&Process> {
        match self {
            Self::Join(process)
            | Self::Wake(process)
            | Self::Serve(process)
            | Self::Deliver(process)
            | Self::Answer(process, ..)
            | Self::Child(process, ..)
            | Self::Check(process, _)
            | Self::StartEmpty(process, _)
            | Self::Request(process, ..)
            | Self::Leave(process, _)
            | Self::Delivery(process, _)
            | Self::Fence(process)
            | Self::Hold(process, _)
            | Self::Proof(process, ..)
            | Self::Late(process, _) => Some(process),
            Self::Op(_)
            | Self::Restart(_)
            | Self::HubTimeout
            | Self::Noticed
            | Self::Write(..)
            | Self::Call(..)
            | Self::Apply(..)
            | Self::Attempt(..)
            | Self::TwinJoins(_)
            | Self::Resume(_) => None,
        }
    }
}

/// The next action of a simulated child instance.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ChildStep {
    /// The instance becomes ready.
    Ready,
    /// The instance ends normally by itself.
    Ends,
    /// The instance fails.
    Fails,
    /// The instance panics.
    Panics,
    /// The instance crashes its process.
    Kills,
    /// The instance of a fatal child crashes its process, which is then restarted.
    EndsProcess,
    /// The instance exits in response to a stop request.
    Obeys,
    /// The instance is aborted.
    Aborted,
    /// The instance writes to the external resource that checks fencing tokens.
    Writes,
    /// The instance calls `keep`.
    Checkpoints,
    /// The instance has merged the state of a superseded one.
    Merged,
    /// The instance requests (`true`) or drops (`false`) a busy guard.
    Busy(bool),
    /// The idle timeout of the instance expires.
    Suspends,
    /// The instance changes or handles its alarm.
    Alarm(AlarmStep),
    /// The instance replies to its request.
    Replies,
    /// The instance's mailbox responds to the node's wait for requests.
    Quiesces,
    /// The instance fails because its member cannot run it.
    Unfit(Defect),
    /// The instance was aborted and has not ended.
    Stuck,
}
