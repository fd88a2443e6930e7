//! Distinguishes a member that cannot run a child from a spec that does not work.
//!
//! A new spec or a restart withdraws the rejections of a child, so the cluster may move it to such a member again. The
//! cluster undoes that move after a few failed attempts, but only if the child is not changed meanwhile.

use std::time::Duration;

use pogo::{ChildInfo, Status, cluster::MemberName, monitor::Explanation};

use super::cluster::Cluster;
use crate::client::{api::path_of, readiness::is_ready};

/// The cluster has undone a move by the time that the child has failed more often than this.
const ATTEMPTS: u32 = 3;
/// How long the cluster gets to undo a move.
const MOVE_BACK_TIMEOUT: Duration = Duration::from_secs(15);
/// How long a child that may just have arrived on its member gets to fail there.
const ARRIVAL_TIMEOUT: Duration = Duration::from_secs(1);

/// Returns the child's member, if it is known to run there.
pub(crate) fn home_of(child: &ChildInfo) -> Option<MemberName> {
    child.member.clone().filter(|_| is_ready(child) && !child.failed_recently)
}

/// Returns how long a change of the child should wait for the outcome of a move, if it [may move back](may_move_back).
pub(crate) fn change_delay(child: &ChildInfo, home: Option<&MemberName>) -> Duration {
    let has_failed = child.failed_recently || matches!(child.status, Status::Backoff { .. });
    let has_moved = home.is_some() && child.member.as_ref() != home;
    match (is_ready(child), home) {
        (true, _) if has_moved && has_failed => MOVE_BACK_TIMEOUT,
        (false, _) if has_moved || is_moving(child) || (home.is_none() && has_failed) => {
            MOVE_BACK_TIMEOUT
        }
        (false, None) => ARRIVAL_TIMEOUT,
        _ => Duration::ZERO,
    }
}

const fn is_moving(child: &ChildInfo) -> bool {
    matches!(child.status, Status::Moving { .. })
}

/// Returns whether the cluster may still take a child off its member, or has just done so. It ran on `home` before, if that is known.
pub(crate) async fn may_move_back(
    cluster: &Cluster<'_>,
    child: &ChildInfo,
    home: Option<&MemberName>,
) -> bool {
    let (Some(member), Ok(path)) = (&child.member, path_of(child.id.as_str())) else {
        return false;
    };
    // Without an explanation, the failure counts.
    let Ok(explanation) = cluster.get::<Explanation>(&format!("{path}/explain")).await else {
        return false;
    };

    let has_attempts_left =
        child.restarts <= ATTEMPTS && !matches!(child.status, Status::Quarantined { .. });
    let can_return = explanation
        .order
        .iter()
        .any(|other| other != member && home.is_none_or(|home| home == other));
    // The move and its return may both lie between two polls.
    let has_returned = !explanation.rejected.is_empty()
        && matches!(child.status, Status::Starting | Status::Running);

    is_moving(child)
        || ((can_return || has_returned) && has_attempts_left)
        || explanation.rejected.iter().any(|(name, _)| name == member)
}
