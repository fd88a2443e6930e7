//! The remedies for a child that does not run. The log and the status share them.

use pogo_core::{
    id::Kind,
    node::{ChildInfo, ExitReason, PendingReason, Status},
};

const RETURNING_FUNCTION: &str = "but it must run until it is stopped: loop in its function, and await its work. Unless it is a singleton, also make sure \
    that its tasks end with it, through `cx.spawn` or `Builder::isolate`; otherwise each restart adds a copy of a task from `tokio::spawn`";

const RETURNING_PROGRAM: &str = "but it must run until it is stopped: keep the program in the foreground, or set \
    `restart` to `transient`";

/// Returns the last failure of a child, with a remedy if the child ended without an error.
pub fn explain_failure(kind: &Kind, last: &str) -> String {
    if last != ExitReason::Normal.to_string() {
        return last.to_owned();
    }

    let remedy = if kind.as_str() == "command" { RETURNING_PROGRAM } else { RETURNING_FUNCTION };
    format!("{last}, {remedy}")
}

/// Returns whether a wait is part of a normal start or takeover, and ends by itself.
pub const fn is_routine(why: &PendingReason) -> bool {
    matches!(
        why,
        PendingReason::Joining
            | PendingReason::ViewSettling
            | PendingReason::OwnerStarting { .. }
            | PendingReason::ClaimHeld { .. }
            | PendingReason::FailoverDelay
            | PendingReason::HolderStops
    )
}

/// Returns what to check if a routine wait lasts. Any other [reason](ChildInfo::wait_reason) includes its remedy.
#[expect(clippy::match_same_arms, reason = "clippy reports a new variant in the wildcard")]
pub(crate) const fn wait_remedy(child: &ChildInfo) -> Option<&'static str> {
    let Status::Pending { why } = &child.status else { return None };
    if child.waits_for.is_some() {
        return None;
    }

    match why {
        PendingReason::Joining => Some("check the backend, and this member's connection to it"),
        PendingReason::FailoverDelay => Some("restart that member, or wait for the failover"),
        PendingReason::OwnerStarting { .. } | PendingReason::ClaimHeld { .. } => {
            Some("check the log of that member")
        }
        PendingReason::ViewSettling | PendingReason::HolderStops => {
            Some("check the network between the members")
        }
        PendingReason::WaitingForMembers { .. }
        | PendingReason::NoMemberOffersKind { .. }
        | PendingReason::NoMemberHasLabel { .. }
        | PendingReason::NoMemberAllows { .. }
        | PendingReason::NoMemberAvailable
        | PendingReason::MassLoss
        | PendingReason::LeaseLapsed
        | PendingReason::NoQuorum { .. }
        | PendingReason::QuorumTooSmall { .. }
        | PendingReason::HolderMayRun { .. } => None,
        _ => None,
    }
}
