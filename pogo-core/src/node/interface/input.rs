//! The inputs that the driver passes to the node.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::request::Request;
use crate::{
    id::{BootId, ChildId, Kind, MemberId, RequestId, RunId},
    membership::{Answer, Capabilities, Event},
    node::{AlarmChange, AllowList},
    spec::{AppStatus, ChildSpec},
    time::Timestamp,
};

/// An input to the node. Every input is valid in every state.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub enum Input {
    /// The deadline returned by `poll_timeout` has passed.
    Timeout,
    /// A session began: the first one, or the next after [`Output::Rejoin`](crate::node::Output::Rejoin).
    Joined {
        /// This member's identity in the new session.
        me: MemberId,
        /// The backend's capabilities.
        capabilities: Capabilities,
    },
    /// Rejoining is blocked because another process has this member's name. The driver keeps
    /// trying.
    NameTaken,
    /// An attempt to rejoin through a store failed for this reason. The driver keeps trying.
    RejoinFailed(String),
    /// An event from the backend.
    Membership(Event),
    /// The response to a backend request. Each request gets exactly one.
    Answer(RequestId, Answer),
    /// A client request. Each gets exactly one reply.
    Client(RequestId, Request),
    /// A run called `ready`.
    ChildReady {
        /// The child's id.
        child: ChildId,
        /// The id of the run.
        run: RunId,
        /// The address that the child advertises.
        endpoint: Option<String>,
    },
    /// A run published an application-defined status.
    ChildSetsStatus {
        /// The child's id.
        child: ChildId,
        /// The id of the run.
        run: RunId,
        /// The status, which replaces the previous one.
        app_status: AppStatus,
    },
    /// A run reported its health.
    ChildHealth {
        /// The child's id.
        child: ChildId,
        /// The id of the run.
        run: RunId,
        /// The reason why the run is unhealthy, or `None` if it is healthy.
        unhealthy: Option<String>,
    },
    /// A run wrote a checkpoint. The node responds with [`Output::Checkpointed`](crate::node::Output::Checkpointed).
    ChildCheckpoints {
        /// The child's id.
        child: ChildId,
        /// The id of the run.
        run: RunId,
        /// The checkpoint's sequence number within the run.
        number: u64,
        /// The state, which replaces the previous checkpoint.
        state: Bytes,
    },
    /// A run and all its tasks have ended. This is the last input for that run.
    ChildExited {
        /// The child's id.
        child: ChildId,
        /// The id of the run.
        run: RunId,
        /// The result of the run.
        end: RunEnd,
    },
    /// A run was aborted but has not ended, because it blocks its thread.
    ChildStuck {
        /// The child's id.
        child: ChildId,
        /// The id of the run.
        run: RunId,
    },
    /// The response to [`Output::ReadContact`](crate::node::Output::ReadContact).
    Contact(Contact),
    /// Raises or lowers a signal of this member.
    Signal {
        /// The signal.
        signal: crate::node::Signal,
        /// Whether the signal is raised from now on.
        is_raised: bool,
    },
    /// Stops every local child and leaves the cluster.
    Shutdown,
    /// A run reports how it uses its state. A driver need not send this input.
    ChildUsesState {
        /// The child's id.
        child: ChildId,
        /// The run that reports.
        run: RunId,
        /// What the run did.
        usage: StateUsage,
    },
    /// A run that holds no busy guard requests one. The node responds with
    /// [`Output::BusyGranted`](crate::node::Output::BusyGranted), or eventually stops the run.
    ChildBusy {
        /// The child's id.
        child: ChildId,
        /// The id of the run.
        run: RunId,
        /// The request's sequence number within the run.
        number: u64,
    },
    /// A run dropped its last busy guard, or cancelled its request for one.
    ChildIdle {
        /// The child's id.
        child: ChildId,
        /// The id of the run.
        run: RunId,
    },
    /// A run has received no request for its idle timeout and has closed its mailbox. The node stops it.
    ChildSuspends {
        /// The child's id.
        child: ChildId,
        /// The id of the run.
        run: RunId,
    },
    /// A run needs more time to become ready.
    ChildExtendsStart {
        /// The child's id.
        child: ChildId,
        /// The id of the run.
        run: RunId,
        /// The time to add to the run's start timeout.
        by: Duration,
    },
    /// Replaces the allow-lists of these kinds, and repeats the checks of children that this
    /// member rejects.
    AllowLists(BTreeMap<Kind, AllowList>),
    /// The response to [`Output::CheckChild`](crate::node::Output::CheckChild).
    ChildChecked {
        /// The spec that was checked.
        spec: Arc<ChildSpec>,
        /// A short reason if this member cannot run the child. It is sent to every member.
        result: Result<(), String>,
    },
    /// A response to [`Output::AwaitRequests`](crate::node::Output::AwaitRequests).
    ChildRequests {
        /// The child's id.
        child: ChildId,
        /// The number of that output.
        number: u64,
        /// Whether a caller is still waiting. If so, another response follows.
        are_open: bool,
    },
    /// A run reports a failure, which becomes the child's [`LastFailure`](crate::node::LastFailure). If the run then exits
    /// with the same error, `is_customers` applies to that exit.
    ChildReportsFailure {
        /// The child's id.
        child: ChildId,
        /// The id of the run.
        run: RunId,
        /// The error message.
        reason: String,
        /// Whether the cause lies with the customer that the child serves.
        is_customers: bool,
    },
    /// A run that is about to fail has served requests, so its failure is not part of a series.
    ChildServed {
        /// The child's id.
        child: ChildId,
        /// The id of the run.
        run: RunId,
    },
    /// A run sets or cancels its alarm. The node responds with [`Output::AlarmStored`](crate::node::Output::AlarmStored).
    ChildSetsAlarm {
        /// The child's id.
        child: ChildId,
        /// The id of the run.
        run: RunId,
        /// The change's sequence number within the run.
        number: u64,
        /// The change, which replaces the previous alarm.
        change: AlarmChange,
    },
    /// A run has handled [`Output::AlarmDue`](crate::node::Output::AlarmDue).
    ChildHandledAlarm {
        /// The child's id.
        child: ChildId,
        /// The id of the run.
        run: RunId,
        /// The number of that output.
        number: u64,
    },
    /// Like [`Input::ChildCheckpoints`], but the same write changes the alarm.
    ChildCheckpointsWithAlarm {
        /// The child's id.
        child: ChildId,
        /// The id of the run.
        run: RunId,
        /// The checkpoint's sequence number within the run.
        number: u64,
        /// The state, which replaces the previous checkpoint.
        state: Bytes,
        /// The change, which replaces the previous alarm.
        change: AlarmChange,
    },
    /// A run is about to fail while it handles its alarm. The alarm is retried with its own backoff.
    ChildFailedAlarm {
        /// The child's id.
        child: ChildId,
        /// The id of the run.
        run: RunId,
    },
    /// A run asks whether its state is still the latest. The node responds as to [`Input::ChildCheckpoints`].
    ChildConfirms {
        /// The child's id.
        child: ChildId,
        /// The id of the run.
        run: RunId,
        /// The request's number, from the sequence of the run's checkpoints.
        number: u64,
    },
    /// Like [`Input::ChildCheckpointsWithAlarm`], but no client has caused the change. In available mode, it therefore does
    /// not count when two histories are ranked.
    ChildCheckpointsUnranked {
        /// The child's id.
        child: ChildId,
        /// The id of the run.
        run: RunId,
        /// The checkpoint's sequence number within the run.
        number: u64,
        /// The state, which replaces the previous checkpoint.
        state: Bytes,
        /// The change, which replaces the previous alarm.
        change: AlarmChange,
    },
    /// The driver has work outside any child, with this grace period, or no longer has any. A departure waits for it.
    DelayDeparture(Option<Duration>),
    /// The checks that follow the first join have passed, so this member may take children.
    ChecksPassed,
    /// The time by which strict runs must have ended, unless the member's hold is renewed. If a member has `failover` on a
    /// store, its driver sends this just before each [`Input::Contact`], and reads it after the lease.
    Hold(Timestamp),
}

/// How a run uses its state. The node uses this to decide when a run has taken over its state, or has lost it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum StateUsage {
    /// The run is about to become ready without having decoded its inherited state, so that state must be retained.
    Unread,
    /// The run has decoded its inherited state after becoming ready.
    Decoded,
    /// The run waits for the state of superseded instances in order to merge it.
    Merges,
    /// The run is about to exit with state that it could not hand over.
    Unsaved,
    /// The run is about to exit and never used state, so it has none to lose.
    Stateless,
    /// The run is about to fail after it could not decode state that it received. Any state in its
    /// [`RunEnd`] is that state, unchanged.
    Undecodable,
    /// The run has read the oldest state that it received through [`Output::Absorb`](crate::node::Output::Absorb).
    Merged,
    /// The run could not decode that state.
    MergeFailed,
    /// The run has received such a state, but has never asked for one.
    DoesNotMerge,
    /// The run has a state type, so it is expected to hand over state when it stops.
    Stateful,
}

/// The lease deadline and peer probe results, which decide whether strict and quorum children may
/// run.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Contact {
    /// The value of [`crate::membership::Presence::lease_deadline`].
    pub lease: Option<Timestamp>,
    /// The value of [`crate::membership::Presence::contacts`].
    pub answered: Vec<(BootId, Timestamp)>,
}

/// Everything that a driver reads from its session for [`Output::ReadContact`](crate::node::Output::ReadContact).
#[derive(Debug)]
pub struct Reading {
    /// The value for [`Input::Contact`].
    pub contact: Contact,
    /// The value for [`Input::Hold`], if the member has `failover` on a store.
    pub hold: Option<Timestamp>,
}

/// How a run ended.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RunEnd {
    /// The reason for the exit.
    pub reason: ExitReason,
    /// Whether the run called `finished`, which completes the child regardless of its restart
    /// setting.
    pub finished: bool,
    /// The state that the run handed over, if any.
    pub state: Option<Bytes>,
}

/// The reason why a run ended. A failed run is not an error of the supervisor.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
#[non_exhaustive]
pub enum ExitReason {
    /// The child returned `Ok`.
    Normal,
    /// The child returned an error.
    Failed(String),
    /// The child panicked.
    Panicked(String),
    /// The child did not become ready in time.
    StartTimeout,
    /// The child was aborted, either immediately or when its grace period expired.
    Aborted,
    /// This member does not offer the child's kind, or rejects its arguments.
    Unstartable(String),
}

impl std::fmt::Display for ExitReason {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Normal => f.write_str("ended normally"),
            Self::Failed(error) => write!(f, "failed: {error}"),
            Self::Panicked(message) => write!(f, "panicked: {message}"),
            Self::StartTimeout => {
                f.write_str("not ready in time: a child written in Rust must call `cx.ready()`")
            }
            Self::Aborted => f.write_str("aborted"),
            Self::Unstartable(why) => write!(f, "cannot be started: {why}"),
        }
    }
}
