//! Derives the owner and location of a balanced child from its reports.

use std::cmp::Reverse;

use super::{
    Balance, Balancer, Cluster,
    loads::{Attachment, Entry, GroupKey, Ledger},
    planner::{Limits, Occasion},
};
use crate::{
    id::{BootId, ChildId},
    mutant::is_mutated,
    node::{
        child::{Child, Local, Phase},
        register::Desired,
        wire::{MoveReason, Offer, Report},
    },
    spec::Exclusivity,
};

impl Child {
    fn local_instance(&self) -> Option<&Local> {
        self.local().filter(|local| local.is_instance())
    }

    pub(super) fn is_busy_here(&self) -> bool {
        self.local().is_some_and(|it| it.hold.is_busy())
    }

    /// Returns whether a move of the local instance would have to wait, or has just been undone.
    pub(super) fn is_hard_to_move(&self) -> bool {
        self.local().is_some_and(|it| it.hold.is_busy() || it.state.store_error().is_some())
    }

    fn local_offer(&self) -> Option<Offer> {
        self.local_instance()?.extras().offer
    }

    /// Returns whether this member has the only instance, and can begin to move it.
    pub(super) fn may_be_offered(&self) -> bool {
        self.local_instance().is_some_and(|local| local.moving_to().is_none())
            && self.local_offer().is_none()
            && !self.is_held_elsewhere()
            && !self.is_temporary()
    }
}

/// A change to the offer of a local instance.
#[derive(Debug, Clone, Copy)]
pub(in crate::node) enum OfferChange {
    /// The offer cannot be accepted.
    Withdraw,
    /// The child cannot stay here.
    Make(Offer),
}

impl Balancer {
    /// Returns whether the child is counted in the loads.
    pub(in crate::node) fn counts(&self, id: &ChildId) -> bool {
        self.loads.get(id).is_some()
    }

    pub(in crate::node) fn counts_any(&self) -> bool {
        !self.loads.is_empty()
    }

    /// Stops counting a child that is no longer balanced.
    pub(in crate::node) fn forget(&mut self, id: &ChildId) {
        self.loads.remove(id);
    }

    pub(in crate::node) fn mark_forwarded(&mut self, id: &ChildId) {
        self.loads.mark_forwarded(id);
    }

    /// Records that a child's spec or its eligible members have changed. Returns whether a pass is needed.
    pub(in crate::node) fn recheck(&mut self, cluster: Cluster<'_>, id: &ChildId) -> bool {
        if self.counts(id) {
            self.loads.mark_group_of(id);
            return true;
        }
        if cluster.children.get(id).is_some_and(|child| self.balances(child)) {
            self.arrivals.push(id.clone());
        }
        false
    }

    /// Returns the newly balanced children, heaviest first, and otherwise in the order in which they were written.
    /// A backend may reorder a batch, and members would then choose differently.
    pub(in crate::node) fn take_arrivals(&mut self, cluster: Cluster<'_>) -> Vec<ChildId> {
        let mut arrivals = std::mem::take(&mut self.arrivals);
        arrivals.sort_by_cached_key(|id| {
            let child = cluster.children.get(id)?;
            let (_, version) = child.live_spec()?;
            Some((Reverse(self.policy.cost(child)), version, id.clone()))
        });
        arrivals
    }

    /// Counts a child at its current location. Returns whether its entry has changed.
    pub(in crate::node) fn count(&mut self, cluster: Cluster<'_>, id: &ChildId) -> bool {
        let Some(child) = cluster.children.get(id) else { return false };
        let known = self.loads.get(id);
        let entry = self.over(cluster).entry_of(child, known);
        let is_spent = child.desired().and_then(Desired::spent_by).is_some();
        let needs_location = entry.location.is_none() && !is_spent;
        let has_changed = known != Some(&entry);
        if has_changed {
            self.loads.insert(id, entry);
        }
        if needs_location {
            // Every member does this, so that each hash owner allows for the choices of the others.
            let expected =
                cluster.planner(&self.policy).destination(&self.loads, id, Occasion::Start);
            self.loads.relocate(id, expected);
        }
        has_changed
    }
}

impl Balance<'_> {
    /// Returns the holder and its offer, if the recipient can accept it. Among duplicates, all
    /// members choose the same holder.
    pub(super) fn holder(self, child: &Child) -> Option<(BootId, Option<Offer>)> {
        let local = child.local_instance().map(|local| {
            let is_running = local.is_running();
            ((local.version(), is_running, self.cluster.me), local.extras().offer)
        });
        let remote = child.reports().filter(|seen| seen.is_holder());
        let remote =
            remote.map(|it| ((it.report.version, it.is_running(), it.by), it.report.offer()));
        let ((.., holder), offer) = remote.chain(local).max_by_key(|(rank, _)| *rank)?;
        Some((holder, offer.filter(|offer| self.planner.can_receive(offer.to, child))))
    }

    /// Returns the owner of a balanced child that has a holder, or `None` if the hash decides.
    pub(in crate::node) fn sticky_owner(self, child: &Child) -> Option<BootId> {
        if !self.planner.policy.balances(child) {
            return None;
        }
        let (holder, offer) = self.holder(child)?;
        let stays = || self.planner.can_receive(holder, child).then_some(holder);
        offer.map(|offer| offer.to).or_else(stays)
    }

    /// Returns the member to which a balanced child is released, if it has no holder.
    pub(in crate::node) fn expected_starter(self, id: &ChildId) -> Option<BootId> {
        self.loads.get(id).filter(|it| it.attachment == Attachment::Released)?.location
    }

    /// Returns whether this member has no balanced child yet, and an overloaded member is about to offer it one.
    pub(in crate::node) fn expects_first_offer(self) -> bool {
        [Ledger::Children, Ledger::Shards]
            .into_iter()
            .any(|ledger| self.expects_first_offer_in(ledger))
    }

    fn expects_first_offer_in(self, ledger: Ledger) -> bool {
        let me = self.cluster.me;
        let costs = self.loads.costs(ledger);
        if costs.on(me) > 0 {
            return false;
        }

        let limits = Limits::new(self.planner.policy, self.loads, ledger, 0);
        self.loads.iter().any(|(id, entry)| {
            let load_is_excessive =
                |holder| costs.on(holder) > limits.upper(holder).max(entry.cost.into());
            entry.ledger == ledger
                && !entry.is_pinned
                && entry.location.is_some_and(load_is_excessive)
                && self.planner.can_receive_id(me, id)
        })
    }

    /// Returns the member to which the hash owner forwards an orphan, unless it starts the child itself.
    pub(in crate::node) fn forwarding_target(self, id: &ChildId) -> Option<BootId> {
        let entry = self.loads.get(id)?;
        // If the recipient does not take the child, it starts here.
        let is_first = entry.attachment == Attachment::Orphan && !entry.was_forwarded;
        entry.location.filter(|to| is_first && *to != self.cluster.me)
    }

    fn entry_of(self, child: &Child, known: Option<&Entry>) -> Entry {
        let planner = self.planner;
        let group = child.live_spec().and_then(|(spec, _)| GroupKey::of(&spec.placement));
        let group = group.map(|key| self.loads.intern(key));
        let recipients = child.releases().filter_map(Report::released_to);
        let recipients = recipients.chain(child.local_release());
        let spent_by = child.desired().and_then(Desired::spent_by);
        let (attachment, location) = if let Some((holder, offer)) = self.holder(child) {
            (Attachment::Held, Some(offer.map_or(holder, |offer| offer.to)))
        } else if let Some(to) = recipients.filter(|to| planner.can_receive(*to, child)).max() {
            (Attachment::Released, Some(to))
        } else {
            // An orphan is expected where it was, so a replaced child does not change members. The
            // start marker of a temporary child can arrive before its report.
            let previous = spent_by.or_else(|| known.filter(|it| it.group == group)?.location);
            (Attachment::Orphan, previous.filter(|it| planner.can_receive(*it, child)))
        };
        let is_stuck = child.reports().any(|seen| seen.is_stuck())
            || child.local().is_some_and(|local| matches!(local.phase(), Phase::Stuck { .. }));
        // Unless it is cordoned, a holder that rejects the child is about to give it up. Its group must not follow it there.
        let is_kept = location.is_some_and(|member| {
            (self.cluster.members.keeps(member) && !is_given_up(child, member))
                || (!planner.can_receive(member, child) && !child.is_rejected_by(member))
        });
        Entry {
            location,
            attachment,
            group,
            cost: planner.policy.cost(child),
            ledger: planner.policy.ledger(child),
            is_pinned: child.is_temporary() || is_stuck || is_kept,
            was_forwarded: known.is_some_and(|it| it.was_forwarded)
                && (attachment != Attachment::Held || self.lacks_claim(child)),
        }
    }

    /// Returns whether no holder of a strict child has its claim yet. A recipient that is denied
    /// the claim drops the child, and forwarding it again would loop until the claim expires.
    fn lacks_claim(self, child: &Child) -> bool {
        child.live_spec().is_some_and(|(spec, _)| {
            spec.resolved_exclusivity().unwrap_or(self.cluster.exclusivity) == Exclusivity::Strict
        }) && child.detail().claim.token().is_none()
            && child.reports().all(|seen| seen.report.token.is_none())
    }

    /// Returns how the offer of the local instance must change. Only a member with a session makes an offer.
    pub(in crate::node) fn offer_change(
        self,
        id: &ChildId,
        has_session: bool,
    ) -> Option<OfferChange> {
        let Cluster { me, children, members, .. } = self.cluster;
        let planner = self.planner;
        let child = children.get(id)?;
        let is_kept = members.keeps(me) && !is_given_up(child, me);
        if child.local_offer().is_some_and(|it| is_kept || !planner.can_receive(it.to, child)) {
            return Some(OfferChange::Withdraw);
        }
        if !child.may_be_offered() || !has_session || is_kept || planner.can_receive(me, child) {
            return None;
        }
        let to = planner.destination(self.loads, id, Occasion::Move)?;
        Some(OfferChange::Make(Offer { to, reason: MoveReason::Ineligible }))
    }

    /// Returns whether the replacement of a stopped instance starts here without becoming an orphan.
    pub(in crate::node) fn is_replaced_in_place(self, child: &Child) -> bool {
        let Some(((spec, _), local)) = child.live_spec().zip(child.local()) else { return false };
        self.sticky_owner(child) == Some(self.cluster.me)
            && !child.is_held_elsewhere()
            && (spec.resolved_exclusivity(), &spec.placement)
                == (local.spec().resolved_exclusivity(), &local.spec().placement)
    }
}

/// Returns whether a cordoned `member` gives up `child`. Only a mutant does.
fn is_given_up(child: &Child, member: BootId) -> bool {
    is_mutated("cordoned member offers what it rejects") && child.is_rejected_by(member)
}
