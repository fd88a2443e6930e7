//! Distinguishes a member that cannot run a child from a spec that does not work.
//!
//! A new spec or a restart withdraws the rejections of a child, so the cluster may move it to such a member again. The
//! cluster undoes that move after a few failed attempts, but only if the child is not changed meanwhile.

use pogo::{ChildInfo, Explanation, MemberName, Status};

use super::requests::Cluster;
use crate::client::children::path_of;

/// The cluster has undone a move by the time that the child has failed more often than this.
const ATTEMPTS: u32 = 3;

/// Returns whether the cluster may still take a failing child off its member. It ran on `home` before.
pub(super) async fn may_move_back(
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
    let has_moved = home.is_some_and(|home| home != member && explanation.order.contains(home));
    (has_moved && has_attempts_left) || explanation.rejected.iter().any(|(name, _)| name == member)
}
