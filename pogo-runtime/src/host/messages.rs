//! The inputs and effects of the host.

use std::sync::Arc;

use pogo_core::{
    id::{BootId, ChildId, Kind, RunId},
    membership::{
        MembershipError,
        rows::{RowRequest, RowResponse},
    },
    node::{Input, Output, StartChild},
    spec::ChildSpec,
    time::WallTime,
};

use super::{Lane, OutboxStatus, Workload};

pub(super) type Response = Result<RowResponse, MembershipError>;

/// An input to the host. Every input is valid in every state.
#[derive(Debug)]
pub(crate) enum HostInput {
    Timeout,
    /// A request waits for an entity that has no run. [`Effect::Woken`] follows.
    Wake(Wake),
    /// The node's output for a shard.
    Shard(Output),
    /// What an entity's run would report to the node if it were a child.
    Run(Input),
    /// Describes the entity's further checkpoints.
    Workload(ChildId, Workload, OutboxStatus),
    /// Describes the outbox in the entity's latest checkpoint anew.
    Outbox(ChildId, OutboxStatus),
    /// A member has begun or renewed a watch.
    Watched(ChildId),
    /// The entity has refused [`Effect::Evict`].
    InUse(ChildId),
    /// The response to [`Effect::Store`].
    Response(Lane, Response),
    /// A member has joined or changed.
    MemberUp {
        boot: BootId,
        is_me: bool,
    },
    MemberGone(BootId),
    SessionEnded,
}

/// A request to run an entity.
#[derive(Debug, Clone)]
pub(crate) struct Wake {
    pub(crate) id: ChildId,
    pub(crate) kind: Kind,
    pub(crate) shard: u16,
    pub(crate) cause: Cause,
}

/// Why an entity is woken.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Cause {
    Call,
    /// A message or an operator's request. It may use the reserved places.
    Message,
    Due,
}

/// Why an entity has not been woken.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Refusal {
    /// The shard is elsewhere, or the previous run is stopping.
    NotHere,
    Busy,
    /// The row cannot be loaded now.
    Waiting(String),
    /// The previous run has just failed.
    Failing(String),
    Paused,
    Quarantined,
}

/// An effect for the driver to execute, in order.
#[derive(Debug)]
pub(crate) enum Effect {
    /// Pass this input to the node.
    Node(Input),
    /// Start a run, which has this stored alarm and outbox.
    Start(StartChild, Option<WallTime>, OutboxStatus),
    /// Execute an output for a run. A stop also returns the unread requests to their callers.
    Run(Output),
    /// Close the run's mailbox if no request is open, and respond with [`Input::ChildSuspends`]. Otherwise respond with
    /// [`HostInput::InUse`]. A run that `awaits_request` is in use until it has received one.
    Evict { id: ChildId, run: RunId, awaits_request: bool },
    /// Answer the requests that wait for this entity.
    Woken(ChildId, Result<(), Refusal>),
    /// Send a request to the store. Each lane has at most one in flight.
    Store(Lane, RowRequest),
    /// Begin or cease to route the calls for this shard to this member.
    Serve(Arc<ChildSpec>, bool),
    /// Log that a run has failed.
    Failed(ChildId, String),
    /// Log that the due rows of this shard cannot be read.
    ScanFailed(ChildId, String),
}
