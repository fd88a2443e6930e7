//! The cases that need no takeover wait. Removing a waiver only delays starts. Applying one wrongly can start a second
//! instance.
//!
//! | Waiver | Skips the wait for | Code |
//! |---|---|---|
//! | Graceful leave | The voter that left | [`Takeover::on_member_gone`] |
//! | Finished wait | Lost voters that no view has listed since | [`Takeover::update_waits`] |
//! | Exemption | A lost voter, for the children that it cannot have started | [`Takeover::exempt`] |
//! | Childless | A lost voter that was never eligible for children | [`super::childless`] |
//! | Proof of death | A lost voter whose process has ended | [`super::proofs`] |
//! | Joiner | An unknown voter that has since reported its children here | [`super::unknown_voters`] |
//! | All voters present | Unknown voters | [`Takeover::are_all_voters_present`] |
//! | Peers have waited | Unknown voters | [`Takeover::have_peers_waited`] |
//! | Growing quorum | Unknown voters | [`Takeover::is_growing_to`] |
//! | Another majority | Unknown voters | [`Takeover::has_kept_another_majority`] |

use std::num::NonZeroU32;

use super::{Facts, QuorumChild, Requirement, Takeover, waits::has_reported};
use crate::{id::BootId, mutant::is_mutated, node::cluster::Members};

impl Takeover {
    /// Exempts children from the wait for the voter `failing`, which is still a member. See [`super::exemptions`].
    pub(super) fn exempt(
        &mut self,
        failing: BootId,
        mut only_here: Vec<QuorumChild>,
        facts: Facts<'_>,
    ) {
        let Some(member) = facts.members.get(failing) else { return };
        let Some(view) = &member.view else { return };
        // A voter that has not seen this member may consider itself the owner of this member's children.
        let knew_the_owner = facts.members.have_voters_agreed() && view.names(facts.me);
        if !knew_the_owner || is_mutated("no child is exempt") {
            return;
        }
        // The new exemptions also apply to voters that were lost earlier. Exclude any child that still has to wait.
        only_here.retain(|child| self.wait_before_start(child, facts).is_none());
        self.exemptions.add(failing, only_here, facts.cordons);
    }

    /// Returns whether a waiver of the wait for unknown voters applies to every quorum in use.
    pub(super) fn are_unknown_voters_ruled_out(&self, facts: Facts<'_>) -> bool {
        self.quorum_sizes().all(|size| {
            self.is_growing_to(size, facts)
                || self.are_all_voters_present(size, facts)
                || self.have_peers_waited(size, facts)
        })
    }

    /// Returns whether `2 * size - 1` voters are present. Rule 2 allows no more, so no unknown voter can run a child.
    pub(super) fn are_all_voters_present(&self, size: NonZeroU32, facts: Facts<'_>) -> bool {
        let members = facts.members;
        // A present voter may have replaced a missing one that is only isolated.
        let is_any_missing = self.lost.has_unidentified() || self.voters.is_any_missing;
        if is_any_missing && !is_mutated("replaced voter is overlooked") {
            return false;
        }
        if !knows_voters_of_peers(members) || is_mutated("complete cluster waits") {
            return false;
        }
        let most = size.saturating_add(size.get() - 1);
        // A joining voter does not count, because it has not reported its children yet. A draining voter takes no part
        // in the agreement, but its status follows the report of its last start.
        let voters = members.voters().map(|it| it.info.id.boot);
        let present =
            voters.filter(|it| members.is_active(*it) || has_reported(members, *it)).count();
        // The list of members is current only if all of them answer.
        let all_answer_until = self.liveness.until(Requirement::Quorum { size: most }, members);
        present >= most.get() as usize && all_answer_until > facts.now
    }

    /// Returns whether enough peers have waited for every voter that was lost before this process joined.
    fn have_peers_waited(&self, size: NonZeroU32, facts: Facts<'_>) -> bool {
        // If a view lists a new process, the view was published after that process joined. If the process has since lost
        // and regained its quorum, the view may predate the interruption.
        let is_first_quorum = self.is_newcomer && self.gains == self.gains_as_candidate + 1;
        if !is_first_quorum || !knows_voters_of_peers(facts.members) {
            return false;
        }
        let views = facts.members.voters().filter_map(|it| it.view.as_ref());
        let finished = views.filter(|it| it.quorum.awaits_nobody && it.names(facts.me)).count();
        let peers_needed = (self.voters.needed_for_takeover(size) - 1).max(1);
        finished >= peers_needed && !is_mutated("newcomer repeats the wait")
    }

    /// Returns whether the configured quorum is growing by one to `size`, and the former size is still a majority (R39).
    ///
    /// The additional voters have not joined yet, so a waiver for the former size covers the new one.
    fn is_growing_to(&self, size: NonZeroU32, facts: Facts<'_>) -> bool {
        if facts.configured_quorum != Some(size) || is_mutated("growing quorum waits") {
            return false;
        }
        let Some(former) = NonZeroU32::new(size.get() - 1) else { return false };
        former.get() > 1 && self.quorums.contains_key(&former) && self.voters.is_majority(former)
    }

    /// Returns whether `size` is the configured size, and this member still has a quorum of another size that is a majority
    /// (R39).
    ///
    /// If so, no majority can have formed without this member. This member has therefore missed no voter while it lacked a
    /// quorum of `size`.
    pub(super) fn has_kept_another_majority(&self, size: NonZeroU32, facts: Facts<'_>) -> bool {
        if facts.configured_quorum != Some(size) || is_mutated("new size interrupts the quorum") {
            return false;
        }
        self.quorum_deadlines()
            .any(|(other, until)| until > facts.now && self.voters.is_majority(other))
    }
}

/// Returns whether this member sees every voter that the other voters see.
///
/// The agreement shows that only for the active voters. A draining one may still give a quorum to a holder that this member
/// has never met.
fn knows_voters_of_peers(members: &Members) -> bool {
    let inactive = members.voters().filter(|voter| !members.is_active(voter.info.id.boot));
    let mut views = inactive.filter_map(|voter| voter.view.as_ref());

    members.have_voters_agreed()
        && views.all(|view| view.voters_outside(&[]).all(|boot| members.get(boot).is_some()))
}
