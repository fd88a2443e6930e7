//! Explains why no member is eligible for a child.

use crate::{
    membership::{MemberStatus, QuorumHealth},
    node::{Node, PendingReason, cluster::Member},
    spec::ChildSpec,
};

const NO_SINGLE_MEMBER: &str = "no single member meets all of its requirements: start one that does, or change the spec; `pogo explain` lists what each member lacks";
const ONLY_NON_VOTERS_OFFER: &str = "it needs a quorum, but only non-voters have its kind: register the kind on the voters, or use a store";
const ONLY_NON_VOTERS_FIT: &str = "it needs a quorum, but only non-voters can run it: give a voter the weight, labels or allow-list that `pogo explain` lists as missing, or use a store";

impl Node {
    pub(in crate::node) fn unplaceable_reason(&self, spec: &ChildSpec) -> PendingReason {
        let offering: Vec<_> =
            self.members.iter().filter(|member| member.offers(&spec.kind)).collect();
        if offering.is_empty() {
            return PendingReason::NoMemberOffersKind { kind: spec.kind.clone() };
        }
        let missing = spec.placement.require.iter().find(|(label, value)| {
            offering.iter().all(|member| member.info.metadata.labels.get(*label) != Some(value))
        });
        match missing {
            Some((label, value)) => {
                PendingReason::NoMemberHasLabel { label: label.clone(), value: value.clone() }
            }
            None => self.members.refusal(spec).unwrap_or(PendingReason::NoMemberAvailable),
        }
    }

    /// Returns the actual cause and its remedy, if `reason` is `NoMemberAvailable` although no cordon, drain or join explains it.
    ///
    /// The result is a string, because a further [`PendingReason`] would keep the command line of 0.8.0 from reading a listing.
    pub(super) fn refine_reason(&self, reason: &PendingReason, spec: &ChildSpec) -> Option<String> {
        if *reason != PendingReason::NoMemberAvailable {
            return None;
        }

        let fits =
            |member: &&Member| member.offers(&spec.kind) && member.unmet_constraint(spec).is_none();
        let mut fitting: Vec<_> = self.members.iter().filter(fits).collect();
        if fitting.is_empty() {
            return Some(NO_SINGLE_MEMBER.to_owned());
        }

        let lacks_only_vote = |member: &&Member| {
            member.mismatch(spec).is_some()
                && member.info.status != MemberStatus::Joining
                && !member.is_forgotten
        };
        fitting.retain(|member| member.info.metadata.weight > 0);
        if fitting.is_empty() || !fitting.iter().all(lacks_only_vote) {
            return None;
        }

        fitting.sort_by_key(|member| &member.info.id.name);
        self.missing_vote(spec, &fitting)
    }

    /// Returns why none of the members that could run a quorum child votes.
    fn missing_vote(&self, spec: &ChildSpec, non_voters: &[&Member]) -> Option<String> {
        // The voters may still be starting (R42).
        let quorum = self.session.quorum.as_deref();
        if quorum.is_some_and(QuorumHealth::is_lost) || self.members.voters().next().is_none() {
            return None;
        }

        let of_candidate = non_voters.iter().find_map(|member| awaited_vote(quorum?, member));
        of_candidate.or_else(|| {
            let does_voter_offer = self.members.voters().any(|voter| voter.offers(&spec.kind));
            Some(
                if does_voter_offer { ONLY_NON_VOTERS_FIT } else { ONLY_NON_VOTERS_OFFER }
                    .to_owned(),
            )
        })
    }
}

/// Returns what keeps a member from voting, if it wants to vote.
fn awaited_vote(quorum: &QuorumHealth, member: &Member) -> Option<String> {
    let name = &member.info.id.name;
    let obstacle = quorum.unusable.get(name).or_else(|| quorum.candidates.get(name))?;

    // The backend advises a surplus candidate to stop applying, which would not help this child.
    let seats = (quorum.needed.get() as usize).saturating_mul(2) - 1;
    Some(if quorum.usable >= seats {
        "it needs a quorum, but members that cannot run it hold all voter seats: restart them with `voter=no`, one at a \
         time, or register its kind on them"
            .to_owned()
    } else {
        format!("it needs a quorum, and {name} could run it but does not vote: {obstacle}")
    })
}
