//! Decides when to rebalance, and returns this member's part of the plan.

use std::{collections::BTreeMap, time::Duration};

use super::{
    Balancer, Cluster,
    rebalance::{Move, plan},
};
use crate::{
    id::ChildId,
    node::{child::Child, wire::Offer},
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

/// Whether a member knows the cluster well enough to plan moves.
#[derive(Debug, Clone, Copy)]
pub(in crate::node) enum Readiness {
    Disconnected,
    Settling,
    Ready,
}

/// The result of a rebalancing pass.
#[derive(Debug, Default)]
pub(in crate::node) struct PassResult {
    /// The time of the next pass.
    pub(in crate::node) next: Option<Timestamp>,
    /// The offers that this member makes for its own children.
    pub(in crate::node) offers: BTreeMap<ChildId, Offer>,
}

impl Balancer {
    /// Returns whether a pass is scheduled.
    pub(in crate::node) const fn is_scheduled(&self) -> bool {
        self.schedule.is_armed
    }

    /// Keeps underloaded members from being filled before `until`.
    pub(in crate::node) const fn delay_filling(&mut self, until: Timestamp) {
        self.schedule.fill_from = until;
        self.member_changed();
    }

    /// Records a change to the loads or the policy. Returns the time of the next pass, if that has changed.
    pub(in crate::node) fn note_change(&mut self, now: Timestamp) -> Option<Timestamp> {
        self.schedule.last_change = now;
        if self.schedule.first_change.is_some() {
            return None;
        }
        self.schedule.first_change = Some(now);
        self.schedule.is_armed = true;
        Some(now + self.quiet_period())
    }

    fn quiet_period(&self) -> Duration {
        QUIET + QUIET_PER_CHILD * u32::try_from(self.loads.len()).unwrap_or(u32::MAX)
    }

    /// Runs a pass, or postpones it.
    pub(in crate::node) fn pass(
        &mut self,
        cluster: Cluster<'_>,
        now: Timestamp,
        readiness: Readiness,
    ) -> PassResult {
        let quiet = self.quiet_period();
        let Schedule { first_change, last_change, fill_from, .. } = self.schedule;
        let longest = quiet * MAX_QUIET_PERIODS;
        let due = first_change.map_or(now, |first| (last_change + quiet).min(first + longest));
        let mut result = PassResult::default();
        self.schedule.first_change.take_if(|_| due <= now);
        result.next = match readiness {
            _ if due > now => Some(due),
            Readiness::Disconnected => Some(now + longest),
            Readiness::Settling => Some(now + quiet),
            Readiness::Ready => {
                let moves = plan(cluster.planner(&self.policy), &mut self.loads, fill_from <= now);
                if moves.is_empty() {
                    (fill_from > now && self.policy.max_load.is_some()).then_some(fill_from)
                } else {
                    result.offers = own_offers(cluster, moves);
                    // Other members may have planned differently, so check the result.
                    Some(now + longest)
                }
            }
        };
        self.schedule.is_armed = result.next.is_some();
        result
    }
}

fn own_offers(cluster: Cluster<'_>, moves: Vec<Move>) -> BTreeMap<ChildId, Offer> {
    // If the plan moves a child twice, only the last destination counts.
    let mut offers = BTreeMap::new();
    for Move { children, offer, .. } in moves {
        // A busy child would stay behind, so its colocate group waits for it.
        let all = || children.iter().filter_map(|id| cluster.children.get(id));
        let is_ready = children.len() == 1 || !all().any(Child::is_busy_here);
        if is_ready && all().all(Child::may_be_offered) {
            offers.extend(children.into_iter().map(|id| (id, offer)));
        }
    }
    offers.retain(|_, offer| offer.to != cluster.me);
    offers
}
