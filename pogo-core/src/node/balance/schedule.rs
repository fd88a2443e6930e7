//! Decides when to rebalance, and executes this member's part of the plan.

use std::{collections::BTreeMap, time::Duration};

use super::{
    Balancer,
    planner::Planner,
    rebalance::{Move, plan},
};
use crate::{
    node::{Inspect, Node, cluster::Child, timers::Timer},
    time::Timestamp,
};

/// A pass waits until the loads have not changed for this long, so that it does not react to half
/// of a large request.
const QUIET: Duration = Duration::from_millis(200);
/// Added to [`QUIET`] for each balanced child, because a pass may visit them all.
const QUIET_PER_CHILD: Duration = Duration::from_micros(20);
/// The longest wait for a pass, as a multiple of the quiet period.
const MAX_QUIET_PERIODS: u32 = 10;

/// The times that determine the next rebalancing pass.
#[derive(Debug, Clone, Default)]
pub(super) struct Schedule {
    /// The first change since the last pass.
    first_change: Option<Timestamp>,
    last_change: Timestamp,
    /// Underloaded members are not filled before this time. During a rolling restart, the next
    /// drain fills them without extra moves.
    fill_from: Timestamp,
    is_armed: bool,
}

impl Inspect<'_> {
    /// Returns whether this member has yet to check that the groups and the load bound hold.
    pub fn is_rebalancing(&self) -> bool {
        self.node().balancer.schedule.is_armed
    }
}

impl Node {
    /// Restarts the rebalance delay, because a member has left or failed.
    pub(in crate::node) fn delay_filling(&mut self) {
        self.balancer.schedule.fill_from = self.now.mono + self.config.rebalance_delay;
        self.balancer.member_changed();
    }

    /// Schedules a pass after a change to the loads or the policy.
    pub(super) fn schedule_rebalance(&mut self) {
        let (now, schedule) = (self.now.mono, &mut self.balancer.schedule);
        schedule.last_change = now;
        if schedule.first_change.is_none() {
            schedule.first_change = Some(now);
            self.rebalance_at(now + self.quiet_period());
        }
    }

    fn rebalance_at(&mut self, at: Timestamp) {
        self.balancer.schedule.is_armed = true;
        self.timers.arm(Timer::Rebalance, at);
    }

    fn quiet_period(&self) -> Duration {
        QUIET + QUIET_PER_CHILD * u32::try_from(self.balancer.loads.len()).unwrap_or(u32::MAX)
    }

    pub(in crate::node) fn on_rebalance_due(&mut self) {
        let (now, quiet) = (self.now.mono, self.quiet_period());
        let Schedule { first_change, last_change, fill_from, .. } = self.balancer.schedule;
        let longest = quiet * MAX_QUIET_PERIODS;
        let due = first_change.map_or(now, |first| (last_change + quiet).min(first + longest));
        if due > now {
            return self.rebalance_at(due);
        }
        self.balancer.schedule.first_change = None;
        self.balancer.schedule.is_armed = false;
        if !self.session.is_live() || self.session.mass_loss {
            return self.rebalance_at(now + longest);
        }
        if self.members.is_settling() {
            return self.rebalance_at(now + quiet);
        }
        let Balancer { policy, loads, .. } = &mut self.balancer;
        let planner = Planner { children: &self.children, members: &self.members, policy };
        let moves = plan(planner, loads, fill_from <= now);
        if !moves.is_empty() {
            // Other members may have planned differently, so check the result.
            self.rebalance_at(now + longest);
            self.offer_own_children(moves);
        } else if fill_from > now && self.balancer.policy.max_load.is_some() {
            self.rebalance_at(fill_from);
        }
    }

    fn offer_own_children(&mut self, moves: Vec<Move>) {
        // If the plan moves a child twice, only the last destination counts.
        let mut offers = BTreeMap::new();
        for Move { children, offer, .. } in moves {
            // A busy child would stay behind, so its colocate group waits for it.
            let all = || children.iter().filter_map(|id| self.children.get(id));
            let is_ready = children.len() == 1 || !all().any(Child::is_busy_here);
            if is_ready && all().all(Child::may_be_offered) {
                offers.extend(children.into_iter().map(|id| (id, offer)));
            }
        }
        for (id, offer) in offers {
            if offer.to != self.boot {
                self.set_offer(&id, Some(offer));
            }
        }
    }
}
