//! The public event stream (R27).
//!
//! [`Event::Child`], [`Event::ChildGone`], [`Event::Member`] and [`Event::MemberGone`] carry
//! complete values. Applying them to the first snapshot gives the state that `inspect` returns
//! (invariant L8). The other events are one-off notifications.

use serde::{Deserialize, Serialize};

use super::{
    input::ExitReason,
    inspect::{ChildInfo, MemberView},
};
use crate::{
    id::{ChildId, MemberId, MemberName, RunId},
    membership::{DownReason, Health},
    node::CrashSuspects,
    record::Key,
};

/// A change in the cluster or on this member.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(tag = "event", rename_all = "kebab-case")]
#[non_exhaustive]
pub enum Event {
    /// A child was added or has changed.
    Child(ChildInfo),
    /// A child is no longer listed.
    ChildGone {
        /// The child's id.
        id: ChildId,
    },
    /// A member joined or has changed.
    Member(MemberView),
    /// A member left or failed.
    MemberGone {
        /// The member's identity.
        member: MemberId,
        /// The reason for its removal.
        reason: DownReason,
    },
    /// This member started a run.
    RunStarted {
        /// The child's id.
        id: ChildId,
        /// The id of the run.
        run: RunId,
        /// 1 for the first start of this spec on this member, then counting up.
        attempt: u32,
    },
    /// This member told a run to stop.
    RunStopping {
        /// The child's id.
        id: ChildId,
        /// The id of the run.
        run: RunId,
        /// The reason for the stop.
        reason: StopReason,
    },
    /// A run on this member ended.
    RunExited {
        /// The child's id.
        id: ChildId,
        /// The id of the run.
        run: RunId,
        /// The result of the run.
        reason: ExitReason,
        /// Whether the child has completed, so that no member restarts it.
        completed: bool,
    },
    /// The local instance is a duplicate and stops in favour of another member's.
    Superseded {
        /// The child's id.
        id: ChildId,
        /// The member whose instance survives.
        by: MemberName,
    },
    /// A change accepted here lost to a concurrent one.
    Overwritten {
        /// The child's id.
        id: ChildId,
        /// The boot id of the process whose write won, in hexadecimal. It is an opaque id if a
        /// replace or restart won and its member is no longer visible.
        by: String,
    },
    /// A child's state could not be handed over to its successor.
    HandoverLost {
        /// The child's id.
        id: ChildId,
        /// The cause of the loss.
        reason: String,
    },
    /// This member cannot run a child, and leaves it to the other members.
    Rejected {
        /// The child's id.
        id: ChildId,
        /// The error of the check or run that failed.
        reason: String,
    },
    /// This member is eligible again for a child that it had rejected.
    RejectionWithdrawn {
        /// The child's id.
        id: ChildId,
    },
    /// An initial child's spec differs from the existing one, which is kept.
    InitialDiffers {
        /// The child's id.
        id: ChildId,
    },
    /// A record could not be decoded and was ignored.
    GarbageDropped {
        /// The record's key.
        key: String,
        /// The decoding error.
        reason: String,
    },
    /// The backend's health changed.
    Health {
        /// The new health status.
        health: Health,
    },
    /// An internal invariant was violated, and the node used a safe fallback. Please report this as
    /// a bug.
    Bug {
        /// A description of the violation.
        what: String,
    },
    /// The state of a child that was stopped could not be stored. The child starts again on this member with that state.
    StopUndone {
        /// The child's id.
        id: ChildId,
        /// Why the state could not be stored.
        reason: String,
    },
    /// A member has crashed, and some children were also running at the crashes before.
    CrashSuspects(CrashSuspects),
}

/// Why a child is told to stop.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
#[non_exhaustive]
pub enum StopReason {
    /// The child was terminated.
    Terminated,
    /// The child's spec was replaced.
    Replaced,
    /// The child is moving to another member.
    Moving {
        /// The destination member.
        to: MemberName,
    },
    /// The member is draining, and no other member can run the child.
    Draining,
    /// The member lost its claim, lease or quorum.
    OwnershipLost,
    /// Another instance of the child takes precedence, or another process has taken this member's
    /// name.
    Superseded,
    /// A restart was requested, or the child did not become ready in time.
    Restarted,
    /// The supervisor is shutting down.
    SupervisorStopped,
    /// The child has received no request for its idle timeout. The next call starts it again.
    Idle,
    /// The child was paused. It inherits its state when it is resumed.
    Paused,
}

impl Event {
    /// Returns the event for an impossible state. Panics instead in a debug build.
    pub(in crate::node) fn bug(what: &str) -> Self {
        debug_assert!(false, "{what}");
        Self::Bug { what: what.to_owned() }
    }

    pub(in crate::node) fn garbage(key: &Key, reason: &impl ToString) -> Self {
        Self::GarbageDropped { key: key.as_str().to_owned(), reason: reason.to_string() }
    }
}
