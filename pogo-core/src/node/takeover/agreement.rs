//! Rule 5: connected voters agree on which of them may start a child.
//!
//! That voter is the owner, which each member computes from its view, or the recipient of a *release*. A holder publishes a
//! release after it has stopped the child. The other voters then wait for the recipient until the release times out.

use std::time::Duration;

use super::{Facts, Obstacle, QuorumChild, Takeover};
use crate::{
    mutant::is_mutated,
    node::cluster::{Member, Members},
    time::Timestamp,
};

/// Returns an obstacle if the voters have not agreed on a view since a voter last became eligible for children.
///
/// Two voters with different views could each consider themselves the owner. The wait therefore has no timeout, unless
/// there are more than `AGREEMENT_MEMBERS` active voters.
pub(in crate::node) fn disagreement(members: &Members) -> Option<Obstacle> {
    // Above that limit, the end of the settling period replaces the agreement (R6).
    let is_settled =
        members.have_voters_agreed() || (members.are_many_voters() && !members.is_settling());
    if is_settled || is_mutated("voters need not agree") {
        return None;
    }
    Some(Obstacle::VotersDisagree)
}

/// Returns an obstacle to the start of a balanced child (R21) if the views of the voters differ now. The barrier does not
/// apply if there are more than `AGREEMENT_MEMBERS` active voters.
///
/// A balanced child can move between two voters that do not own it. The owner may see the old report disappear before the
/// new report arrives. The old holder therefore makes every voter publish a new view when it withdraws its release. The new
/// holder publishes that view after its report, so equal views show that the owner has read the report.
pub(in crate::node) fn view_barrier(members: &Members) -> Option<Obstacle> {
    if members.are_many_voters() || members.voters_agree() || is_mutated("view barrier is open") {
        return None;
    }
    Some(Obstacle::ViewBarrier)
}

impl Takeover {
    /// Returns whether the other voters still wait for this member to take a child, whose release it read at `read_at`.
    pub(in crate::node) fn is_release_valid(
        &self,
        child: &QuorumChild,
        read_at: Timestamp,
        timeout: Duration,
        facts: Facts<'_>,
    ) -> bool {
        // The other voters may have taken over while this member had no quorum.
        if read_at < self.gained_at && !is_mutated("release outlives the quorum") {
            return false;
        }
        // The voter with the shortest timeout stops waiting first. The second half of that time is reserved for this
        // member's report to reach it.
        let published = facts.members.voters().filter_map(Member::timing);
        let published = published.filter(|_| !is_mutated("recipient uses its own timeout"));
        let shortest =
            published.map(|timing| timing.release_timeout.get()).fold(timeout, Duration::min);
        if read_at + shortest / 2 <= facts.now && !is_mutated("late release is accepted") {
            return false;
        }
        // A voter that does not see this member does not wait for it.
        disagreement(facts.members).is_none() && self.wait_before_move(child, facts).is_none()
    }
}
