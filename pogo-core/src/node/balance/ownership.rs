//! Derives the owner and location of a balanced child from its reports.

use super::{
    loads::{Attachment, Entry, GroupKey},
    planner::Occasion,
};
use crate::{
    id::{BootId, ChildId},
    node::{
        Inspect, Node,
        cluster::{Child, Desired},
        runs::{Local, Phase},
        wire::{MoveReason, Offer, Report},
    },
};

impl Child {
    fn local_instance(&self) -> Option<&Local> {
        self.local().filter(|local| local.is_instance())
    }

    pub(super) fn is_busy_here(&self) -> bool {
        self.local().is_some_and(|it| it.is_busy)
    }

    /// Returns whether any instance is ready.
    pub(in crate::node) fn is_ready(&self) -> bool {
        self.local().is_some_and(|it| matches!(it.phase, Phase::Running { .. }))
            || self.reports().any(|seen| seen.is_running())
    }

    fn local_offer(&self) -> Option<Offer> {
        self.local_instance()?.extras().offer
    }

    /// Returns the member to which this member has released the child.
    pub(super) fn local_release(&self) -> Option<BootId> {
        let Phase::Released { to, .. } = self.local()?.phase else { return None };
        Some(to)
    }

    /// Returns whether this member has the only instance, and can begin to move it.
    pub(super) fn may_be_offered(&self) -> bool {
        self.local_instance().is_some_and(|local| local.moving_to().is_none())
            && self.local_offer().is_none()
            && !self.is_held_elsewhere()
            && !self.is_temporary()
    }
}

impl Inspect<'_> {
    /// Returns the process to which this member has released a child. The simulator uses this.
    #[doc(hidden)]
    pub fn released_to(&self, id: &ChildId) -> Option<BootId> {
        self.node().children.get(id)?.local_release()
    }
}

impl Node {
    /// Returns the holder and its offer, if the recipient can accept it. Among duplicates, all
    /// members choose the same holder.
    pub(super) fn holder(&self, child: &Child) -> Option<(BootId, Option<Offer>)> {
        let local = child.local_instance().map(|local| {
            let is_running = matches!(local.phase, Phase::Running { .. });
            ((local.version, is_running, self.boot), local.extras().offer)
        });
        let remote = child.reports().filter(|seen| seen.is_holder());
        let remote =
            remote.map(|it| ((it.report.version, it.is_running(), it.by), it.report.offer()));
        let ((.., holder), offer) = remote.chain(local).max_by_key(|(rank, _)| *rank)?;
        Some((holder, offer.filter(|offer| self.planner().can_receive(offer.to, child))))
    }

    /// Returns the owner of a balanced child that has a holder, or `None` if the hash decides.
    pub(in crate::node) fn sticky_owner(&self, child: &Child) -> Option<BootId> {
        if !self.balancer.balances(child) {
            return None;
        }
        let (holder, offer) = self.holder(child)?;
        let stays = || self.planner().can_receive(holder, child).then_some(holder);
        offer.map(|offer| offer.to).or_else(stays)
    }

    /// Returns the member to which a balanced child is released, if it has no holder.
    pub(in crate::node) fn expected_starter(&self, id: &ChildId) -> Option<BootId> {
        self.balancer.loads.get(id).filter(|it| it.attachment == Attachment::Released)?.location
    }

    /// Updates a child's location, offer and owner. This precedes the planning of its next step.
    pub(in crate::node) fn update_balanced(&mut self, id: &ChildId) {
        self.admit_arrivals();
        if self.balancer.loads.get(id).is_none() {
            return;
        }
        if self.children.get(id).is_some_and(|child| self.balancer.balances(child)) {
            self.update_entry(id);
            self.update_offer(id);
        } else {
            self.balancer.loads.remove(id);
            self.schedule_rebalance();
            self.set_offer(id, None);
        }
        let owner = self.children.get(id).and_then(|child| self.sticky_owner(child));
        self.children.assign(id, owner);
    }

    /// Records that a child's spec or its eligible members have changed.
    pub(in crate::node) fn recheck_balance(&mut self, id: &ChildId) {
        if self.balancer.loads.get(id).is_some() {
            self.balancer.loads.mark_group_of(id);
            self.schedule_rebalance();
        } else if self.children.get(id).is_some_and(|child| self.balancer.balances(child)) {
            self.balancer.arrivals.push(id.clone());
        }
    }

    /// Counts the newly balanced children in the order in which they were written. A backend may
    /// reorder a batch, and members would then choose differently.
    fn admit_arrivals(&mut self) {
        if self.balancer.arrivals.is_empty() {
            return;
        }
        let mut arrivals = std::mem::take(&mut self.balancer.arrivals);
        arrivals.sort_by_cached_key(|id| Some((self.children.get(id)?.wanted()?.1, id.clone())));
        for id in arrivals {
            self.update_entry(&id);
        }
    }

    fn update_entry(&mut self, id: &ChildId) {
        let Some(child) = self.children.get(id) else { return };
        let known = self.balancer.loads.get(id);
        let entry = self.entry_of(child, known);
        let is_spent = child.desired().and_then(Desired::spent_by).is_some();
        let needs_location = entry.location.is_none() && !is_spent;
        if known != Some(&entry) {
            self.balancer.loads.insert(id, entry);
            self.schedule_rebalance();
        }
        if needs_location {
            // Every member does this, so that each hash owner allows for the choices of the others.
            let expected = self.planner().destination(&self.balancer.loads, id, Occasion::Start);
            self.balancer.loads.relocate(id, expected);
        }
    }

    fn entry_of(&self, child: &Child, known: Option<&Entry>) -> Entry {
        let planner = self.planner();
        let group = child.wanted().and_then(|(spec, _)| GroupKey::of(&spec.placement));
        let group = group.map(|key| self.balancer.loads.intern(key));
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
            || child.local().is_some_and(|local| matches!(local.phase, Phase::Stuck { .. }));
        let is_kept = location.is_some_and(|it| !planner.can_receive(it, child));
        Entry {
            location,
            attachment,
            group,
            is_pinned: child.is_temporary() || is_stuck || is_kept,
            was_forwarded: known.is_some_and(|it| it.was_forwarded)
                && (attachment != Attachment::Held || self.lacks_claim(child)),
        }
    }

    /// Returns whether no holder of a strict child has its claim yet. A recipient that is denied
    /// the claim drops the child, and forwarding it again would loop until the claim expires.
    fn lacks_claim(&self, child: &Child) -> bool {
        child.wanted().is_some_and(|(spec, _)| self.is_strict(spec))
            && child.detail().claim.token().is_none()
            && child.reports().all(|seen| seen.report.token.is_none())
    }

    /// Withdraws an offer that cannot be accepted, and offers a child that cannot stay here.
    fn update_offer(&mut self, id: &ChildId) {
        let Some(child) = self.children.get(id) else { return };
        let planner = self.planner();
        let is_kept = self.keeps(self.boot) && !child.is_rejected_by(self.boot);
        if child.local_offer().is_some_and(|it| is_kept || !planner.can_receive(it.to, child)) {
            self.set_offer(id, None);
            self.update_offer(id);
        } else if child.may_be_offered()
            && self.session.is_live()
            && !is_kept
            && !planner.can_receive(self.boot, child)
            && let Some(to) = planner.destination(&self.balancer.loads, id, Occasion::Move)
        {
            self.set_offer(id, Some(Offer { to, reason: MoveReason::Ineligible }));
        }
    }

    /// Publishes or withdraws the offer of the local instance.
    pub(super) fn set_offer(&mut self, id: &ChildId, offer: Option<Offer>) {
        let Some(child) = self.children.get_mut(id) else { return };
        let Some(local) = child.local_mut().filter(|it| it.extras().offer != offer) else { return };
        local.extras_mut().offer = offer;
        let note = offer.map_or("move cancelled", |offer| offer.reason.description());
        child.detail_mut().note(self.now.wall, note);
        self.publisher.report_changed(id);
        self.children.revisit(id);
        // The next child's destination depends on this one's.
        if self.balancer.loads.get(id).is_some() {
            self.update_entry(id);
        }
    }

    /// Returns whether the replacement of a stopped instance starts here without becoming an orphan.
    pub(in crate::node) fn is_replaced_in_place(&self, child: &Child) -> bool {
        let Some(((spec, _), local)) = child.wanted().zip(child.local()) else { return false };
        self.sticky_owner(child) == Some(self.boot)
            && !child.is_held_elsewhere()
            && (spec.exclusivity, &spec.placement)
                == (local.spec.exclusivity, &local.spec.placement)
    }
}
