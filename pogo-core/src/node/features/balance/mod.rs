//! The load bound, groups and preferences (R21).
//!
//! The rules are in `design/algorithm/ownership.md`.
//!
//! A child is *balanced* if the cluster has a load bound or its spec has a soft placement rule.
//! Exactly one member decides where such a child goes:
//!
//! * The holder of an instance keeps it, or *offers* it to another member in its report.
//! * The hash owner of an orphan starts it, or *forwards* it to another member with a release.
//!
//! All members run the same planner on their own copy of the reports, and execute only their own
//! part of the plan. If the copies differ, the result is at worst an extra move.
//!
//! `planning` makes the decisions. This module executes them: it publishes offers, forwards orphans and arms the timer for passes.

mod orphans;
pub(in crate::node) mod planning;

use std::collections::BTreeMap;

use self::planning::{Balance, Balancer, Cluster, OfferChange, Readiness};
use crate::{
    id::{BootId, ChildId, MemberName},
    node::{Inspect, Node, child::run, timers::Timer},
};

impl Inspect<'_> {
    /// Returns whether this member has yet to check that the groups and the load bound hold.
    pub fn is_rebalancing(&self) -> bool {
        self.node().balancer.is_scheduled()
    }

    /// Returns the load that the load bound counts for each member. The result is empty without a bound.
    pub fn member_loads(&self) -> BTreeMap<MemberName, usize> {
        let balance = self.node().balance();
        let ids = self.node().members.iter().map(|member| &member.info.id);
        ids.filter_map(|id| Some((id.name.clone(), balance.bounded_load(id.boot)?))).collect()
    }

    /// Returns the process to which this member has released a child. The simulator uses this.
    pub fn released_to(&self, id: &ChildId) -> Option<BootId> {
        self.node().children.get(id)?.local_release()
    }
}

impl Node {
    pub(in crate::node) const fn balance(&self) -> Balance<'_> {
        let Self { boot, config, children, members, balancer, .. } = self;
        balancer.over(Cluster { me: *boot, exclusivity: config.exclusivity, children, members })
    }

    const fn balancer_mut(&mut self) -> (&mut Balancer, Cluster<'_>) {
        let Self { boot, config, children, members, balancer, .. } = self;
        (balancer, Cluster { me: *boot, exclusivity: config.exclusivity, children, members })
    }

    /// Recomputes the policy after a member has changed, and queues the affected children.
    pub(in crate::node) fn refresh_balancing_policy(&mut self) {
        if !self.balancer.take_member_change() {
            return;
        }
        self.unblock_quorum_orphans();
        let (balancer, cluster) = self.balancer_mut();
        let Some(affected) = balancer.refresh_policy(cluster) else { return };
        for id in affected {
            self.recheck_balance(&id);
            self.children.revisit(&id);
        }

        for id in self.balancer.displaced_by_cost() {
            self.update_balanced(&id);
            self.children.revisit(&id);
        }

        if self.balancer.counts_any() {
            self.schedule_rebalance();
        }
    }

    /// Records that a child's spec or its eligible members have changed.
    pub(in crate::node) fn recheck_balance(&mut self, id: &ChildId) {
        let (balancer, cluster) = self.balancer_mut();
        if balancer.recheck(cluster, id) {
            self.schedule_rebalance();
        }
    }

    /// Updates a child's location, offer and owner. This precedes the planning of its next step.
    pub(in crate::node) fn update_balanced(&mut self, id: &ChildId) {
        let (balancer, cluster) = self.balancer_mut();
        for id in balancer.take_arrivals(cluster) {
            self.count_balanced(&id);
        }
        if !self.balancer.counts(id) {
            return;
        }
        if self.children.get(id).is_some_and(|child| self.balancer.balances(child)) {
            self.count_balanced(id);
            self.update_offer(id);
        } else {
            self.balancer.forget(id);
            self.schedule_rebalance();
            self.with_child(id, |view| run::set_offer(view, None));
        }
        let owner = self.children.get(id).and_then(|child| self.balance().sticky_owner(child));
        self.children.assign(id, owner);
    }

    pub(in crate::node) fn count_balanced(&mut self, id: &ChildId) {
        let (balancer, cluster) = self.balancer_mut();
        if balancer.count(cluster, id) {
            self.schedule_rebalance();
        }
    }

    fn update_offer(&mut self, id: &ChildId) {
        match self.balance().offer_change(id, self.session.is_live()) {
            Some(OfferChange::Withdraw) => {
                self.with_child(id, |view| run::set_offer(view, None));
                self.update_offer(id);
            }
            Some(OfferChange::Make(offer)) => {
                self.with_child(id, |view| run::set_offer(view, Some(offer)));
            }
            None => {}
        }
    }

    /// Restarts the rebalance delay, because a member has left or failed.
    pub(in crate::node) fn delay_filling(&mut self) {
        self.balancer.delay_filling(self.now.mono + self.config.rebalance_delay);
    }

    fn schedule_rebalance(&mut self) {
        if let Some(at) = self.balancer.note_change(self.now.mono) {
            self.timers.arm(Timer::Rebalance, at);
        }
    }

    pub(in crate::node) fn on_rebalance_due(&mut self) {
        let readiness = if !self.session.is_live() || self.session.mass_loss {
            Readiness::Disconnected
        } else if self.members.is_settling() {
            Readiness::Settling
        } else {
            Readiness::Ready
        };
        let now = self.now.mono;
        let (balancer, cluster) = self.balancer_mut();
        let result = balancer.pass(cluster, now, readiness);
        if let Some(at) = result.next {
            self.timers.arm(Timer::Rebalance, at);
        }
        for (id, offer) in result.offers {
            self.with_child(&id, |view| run::set_offer(view, Some(offer)));
        }
    }
}
