//! The processes that cannot have received a quorum child, so that their crashes start no takeover wait.
//!
//! Suppose that no unknown voter runs a child, and that this member then sees a process join. While this member keeps its
//! quorum, the process starts a child only after their views have agreed that it is active and not cordoned (rule 5). A voter
//! in a crash loop does not get that far, because it joins on probation (R11).

use std::collections::BTreeSet;

use super::{Facts, Takeover};
use crate::{id::BootId, membership::MemberStatus, mutant::is_mutated};

#[derive(Debug, Clone, Default, Hash)]
pub(super) struct Childless {
    /// Whether a wait for unknown voters has ended since this member last gained a quorum.
    pub(super) knows_all_holders: bool,
    /// The live processes that have joined since, and have not been eligible for children.
    pub(super) boots: BTreeSet<BootId>,
}

impl Takeover {
    /// Applies a member's status and cordon. `is_new` is true if it was not live before.
    pub(super) fn track_childless(&mut self, boot: BootId, is_new: bool, facts: Facts<'_>) {
        let Some(member) = facts.members.get(boot) else { return };
        // A higher count of cordons may hide a time without one.
        let was_eligible = member.is_candidate() || member.cordons() > 1;
        if was_eligible && !is_mutated("eligible voter counts as childless") {
            self.childless.boots.remove(&boot);
        }
        let is_first_join = is_new
            && member.info.status == MemberStatus::Joining
            && self.lost.boots().all(|it| *it != boot);
        // On a store, a quorum does not show that the peers still see this member.
        let needs_agreement =
            self.liveness.backend.ttl.is_none() && !facts.members.are_many_voters();
        if is_first_join
            && needs_agreement
            && self.childless.knows_all_holders
            && !is_mutated("childless voter is awaited")
        {
            self.childless.boots.insert(boot);
            self.count_views(facts);
        }
    }
}
