//! The effects that the node asks the driver to execute.
//!
//! The driver executes them in order. Only backend requests and effects on different children may
//! overlap.

use std::sync::Arc;

use bytes::Bytes;

use super::{
    event::{Event, StopReason},
    request::Reply,
};
use crate::{
    id::{ChildId, FencingToken, RequestId, RunId},
    membership::MembershipRequest,
    spec::{ChildSpec, Shutdown},
    time::WallTime,
};

/// An effect for the driver to execute.
#[derive(Debug, Clone)]
pub enum Output {
    /// Send a request to the backend, and respond with [`Input::Answer`](crate::node::Input::Answer).
    Membership(RequestId, MembershipRequest),
    /// Read the lease deadline and probe results, and respond with [`Input::Contact`](crate::node::Input::Contact) before
    /// any other input. Do not respond if there is no session.
    ReadContact,
    /// Enable or disable probing of every member, which quorum mode needs (R17).
    ProbeAll(bool),
    /// Rejoin with the same boot id because the session has ended, then send
    /// [`Input::Joined`](crate::node::Input::Joined).
    Rejoin,
    /// A member has raised or lowered one of the [signals](crate::node::Inspect::signals).
    SignalsChanged,
    /// Run a child; exactly one `ChildExited` follows for this run.
    StartChild(StartChild),
    /// Stop a run that was started and has not exited.
    StopChild {
        /// The child's id.
        child: ChildId,
        /// The id of the run.
        run: RunId,
        /// The reason, which is passed to the child.
        reason: StopReason,
        /// The time allowed for stopping.
        shutdown: Shutdown,
    },
    /// Give a running child the state of an instance that it superseded (R7, R8).
    Absorb {
        /// The child's id.
        child: ChildId,
        /// The id of the run.
        run: RunId,
        /// The other instance's state.
        state: Bytes,
    },
    /// Acknowledge or reject a run's checkpoint.
    Checkpointed {
        /// The child's id.
        child: ChildId,
        /// The id of the run.
        run: RunId,
        /// The checkpoint's sequence number.
        number: u64,
        /// The error, if the checkpoint was not stored.
        refusal: Option<String>,
    },
    /// Confirm that no planned move will stop a run until it sends [`Input::ChildIdle`](crate::node::Input::ChildIdle).
    BusyGranted {
        /// The child's id.
        child: ChildId,
        /// The id of the run.
        run: RunId,
        /// The sequence number of the request.
        number: u64,
    },
    /// Check whether this member can run a child, without starting it. Respond with
    /// [`Input::ChildChecked`](crate::node::Input::ChildChecked).
    CheckChild(Arc<ChildSpec>),
    /// Reply to a client request.
    Reply(RequestId, Reply),
    /// Publish an event to subscribers (R27).
    Event(Event),
    /// The member has left. This is the last output.
    Stopped,
    /// Fail a run's checkpoint, which may nevertheless have been stored.
    CheckpointUnknown {
        /// The child's id.
        child: ChildId,
        /// The id of the run.
        run: RunId,
        /// The checkpoint's sequence number.
        number: u64,
        /// Why the checkpoint was not acknowledged.
        reason: String,
    },
    /// The run of the next [`Output::StartChild`] lacks the latest state that was written before it.
    StateLost {
        /// The child's id.
        child: ChildId,
        /// The id of the run.
        run: RunId,
    },
    /// The shard that has just been started may have crashed a member, so its entities must stand trial.
    ShardSuspected {
        /// The shard's id.
        child: ChildId,
        /// The id of the run.
        run: RunId,
    },
    /// Let a run finish the requests that it has read, and then keep it from reading more until it is stopped or
    /// resumed. Respond with [`Input::ChildRequests`](crate::node::Input::ChildRequests) immediately, and again when no caller is waiting.
    AwaitRequests {
        /// The child's id.
        child: ChildId,
        /// The id of the run.
        run: RunId,
        /// The number to repeat in the responses.
        number: u64,
    },
    /// Cancel [`Output::AwaitRequests`], because the run does not stop after all.
    ResumeRequests {
        /// The child's id.
        child: ChildId,
        /// The id of the run.
        run: RunId,
    },
    /// Acknowledge or reject a run's alarm changes up to `number`, and withdraw any earlier [`Output::AlarmDue`].
    AlarmStored {
        /// The child's id.
        child: ChildId,
        /// The id of the run.
        run: RunId,
        /// The sequence number of the latest [`Input::ChildSetsAlarm`](crate::node::Input::ChildSetsAlarm), or 0 after any other change.
        number: u64,
        /// The error, if the change was not stored.
        refusal: Option<String>,
    },
    /// Notify a run that its alarm is due. Respond with [`Input::ChildHandledAlarm`](crate::node::Input::ChildHandledAlarm) once it has handled that.
    AlarmDue {
        /// The child's id.
        child: ChildId,
        /// The id of the run.
        run: RunId,
        /// The number to repeat in the response.
        number: u64,
        /// The due time.
        at: WallTime,
    },
    /// Abort a run that is already stopping after `grace`, unless its deadline is earlier. Its member has lost its quorum.
    ShortenStop {
        /// The child's id.
        child: ChildId,
        /// The id of the run.
        run: RunId,
        /// The time that remains.
        grace: std::time::Duration,
    },
    /// Notify a run that it continues with another grace period.
    GraceChanged {
        /// The child's id.
        child: ChildId,
        /// The id of the run.
        run: RunId,
        /// The new grace period.
        shutdown: Shutdown,
    },
}

/// The parameters of a new run.
#[derive(Debug, Clone)]
pub struct StartChild {
    /// The child's id.
    pub child: ChildId,
    /// The id of the new run.
    pub run: RunId,
    /// The child's spec.
    pub spec: Arc<ChildSpec>,
    /// 1 for the first start of this spec on this member, then counting up.
    pub attempt: u32,
    /// State handed over by a former instance (R9).
    pub inherited: Option<Bytes>,
    /// The fencing token, if the child is strict.
    pub token: Option<FencingToken>,
}
