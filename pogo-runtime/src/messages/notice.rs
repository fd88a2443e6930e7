//! The notices that runs send to the driver.

use std::sync::Arc;

use bytes::Bytes;
use pogo_core::{
    id::RunId,
    node::{AlarmChange, Input, RunEnd, StateUsage},
    spec::{AppStatus, ChildSpec},
};
use tokio::sync::oneshot;

use super::{problem::Problem, response::Unread};
use crate::host::{HostInput, Wake};

/// A message from a run to the driver.
#[derive(Debug)]
pub(crate) enum Notice {
    /// The child is ready, with an optional endpoint.
    Ready(RunId, Option<String>),
    /// The child published an application-defined status.
    Status(RunId, AppStatus),
    /// The child reported why it is unhealthy, or `None` if it is healthy.
    Health(RunId, Option<String>),
    /// The child requested a checkpoint, with a sequence number and perhaps a change to its alarm.
    Checkpoint(RunId, u64, Bytes, Option<AlarmChange>),
    /// Like `Checkpoint`, but no client has caused it.
    UnrankedCheckpoint(RunId, u64, Bytes, AlarmChange),
    /// The child asks whether its state is the latest, with a sequence number.
    Confirm(RunId, u64),
    /// How the child uses its state.
    UsesState(RunId, StateUsage),
    /// The child requested a busy guard, with a sequence number.
    Busy(RunId, u64),
    /// The child needs this much more time to become ready.
    ExtendStart(RunId, std::time::Duration),
    /// The child dropped its last busy guard.
    Idle(RunId),
    /// Whether a caller still waits for the child, which is about to be stopped.
    Requests { run: RunId, number: u64, are_open: bool },
    /// The child has closed its mailbox for lack of requests, and waits to be stopped.
    Suspends(RunId),
    /// The child sets or cancels its alarm, with a sequence number.
    AlarmChange(RunId, u64, AlarmChange),
    /// The child has handled the alarm with this number.
    AlarmHandled(RunId, u64),
    /// The run has failed while it handled its alarm.
    AlarmFailed(RunId),
    /// The run has failed, but had served requests.
    Served(RunId),
    /// The run reports a failure. It may continue.
    Failure { run: RunId, reason: String, is_customers: bool },
    /// The result of checking whether this member can run a spec. It belongs to no run.
    Checked(Arc<ChildSpec>, Result<(), String>),
    /// A problem that does not end the run.
    Problem(Box<Problem>),
    /// The child's future has ended, and the work that it spawned is stuck unless it ends soon.
    Ending(RunId),
    /// The child's future, its tasks and its blocking closures have been dropped.
    Exited(RunId, RunEnd),
    /// A message to or from the host of sharded entities.
    Host(Box<HostNotice>),
}

/// A message to or from the [host](crate::host).
#[derive(Debug)]
pub(crate) enum HostNotice {
    Input(HostInput),
    /// A request waits for the run of an entity.
    Wake(Wake, oneshot::Sender<Result<(), Unread>>),
    /// The notices that were queued together have been handled.
    Flush,
    /// The host has an input for the node.
    Node(Input),
}

impl From<HostNotice> for Notice {
    fn from(notice: HostNotice) -> Self {
        Self::Host(Box::new(notice))
    }
}

impl Notice {
    /// Returns the run that has sent the notice, if one has.
    pub(crate) const fn run(&self) -> Option<RunId> {
        match self {
            Self::Ready(run, ..)
            | Self::Status(run, ..)
            | Self::Health(run, ..)
            | Self::Checkpoint(run, ..)
            | Self::UnrankedCheckpoint(run, ..)
            | Self::Confirm(run, ..)
            | Self::UsesState(run, ..)
            | Self::Busy(run, ..)
            | Self::ExtendStart(run, ..)
            | Self::AlarmChange(run, ..)
            | Self::AlarmHandled(run, ..)
            | Self::Exited(run, ..)
            | Self::Idle(run)
            | Self::Suspends(run)
            | Self::AlarmFailed(run)
            | Self::Served(run)
            | Self::Ending(run)
            | Self::Failure { run, .. }
            | Self::Requests { run, .. } => Some(*run),
            Self::Checked(..) | Self::Problem(_) | Self::Host(_) => None,
        }
    }
}
