//! L5: a converged cluster stays in steady state. No view changes, no healthy child starts or
//! stops, and nodes produce only a bounded number of outputs.
//!
//! A failing child changes the loads if it completes or changes members (R21). Each such change allows one planned
//! move per member under a load bound, and one per child of its group.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use pogo_core::{
    id::{ChildId, MemberName},
    node::{PendingReason, Status},
    spec::Exclusivity,
    time::Timestamp,
};

use super::{Allowance, Allowances, Counted, Law, Ledger, Violation, knowledge::Knowledge};
use crate::{
    observation::Observation, observed_state::Picture, oracle::Oracle, plan::Options,
    steady_state::Rest, trace_event::Fact,
};

/// A node's output budget in steady state: per second, per child, and a fixed amount. A child may
/// still clear its failure count or retract its completion report.
const EACH_SECOND: u64 = 2;
const EACH_CHILD: u64 = 8;
const ONCE: u64 = 32;

#[derive(Debug, Default)]
pub(super) struct Quiet {
    ledger: Ledger,
    spread: Duration,
    knowledge: Knowledge,
    options: Options,
    /// The time of the latest request, response, join or fault.
    last_activity: Timestamp,
    /// When the network stopped losing packets.
    healed: Timestamp,
    /// The children that were expected to keep running when the cluster converged.
    healthy: BTreeSet<ChildId>,
    /// The reasons why the other children need not keep running.
    unhealthy: BTreeMap<ChildId, Allowances>,
    /// The allowances that apply to the rest of this phase.
    disturbances: Allowances,
    /// The failing children that have changed the loads in this phase.
    causes: BTreeSet<ChildId>,
    /// The number of moves that those changes still allow.
    moves_left: usize,
    /// The healthy children that are using such a move.
    moving: BTreeSet<ChildId>,
    /// The balanced quorum children. A move of one changes every view digest (R21).
    balanced_quorum: BTreeSet<ChildId>,
    /// The rejections that have not been withdrawn. A withdrawal changes its member's view digest (R31).
    rejections: BTreeSet<(MemberName, ChildId)>,
    /// Whether one of `balanced_quorum` has moved in this phase, or is failing and may move.
    digests_may_change: bool,
    since: Option<Timestamp>,
    effects: BTreeMap<MemberName, u64>,
}

impl Quiet {
    /// Creates the invariant. An accepted change reaches all members within `spread`.
    pub(super) fn new(spread: Duration, knowledge: Knowledge) -> Self {
        Self { spread, knowledge, ..Self::default() }
    }

    /// Sets the load bound and the groups.
    pub(super) fn with_balancing(self, options: Options) -> Self {
        Self { options, ..self }
    }

    /// Allows the moves that follow if an unhealthy child changes the loads or its group (R21).
    fn allow_rebalancing_after(&mut self, child: &ChildId, picture: &Picture) {
        if self.healthy.contains(child) && !self.moving.contains(child) {
            return;
        }
        let rule = self.options.rule_of(child).filter(|_| self.options.may_rebalance(child));
        let group =
            self.healthy.iter().filter(|it| rule.is_some() && self.options.rule_of(it) == rule);
        let load_change = self.options.max_load.map_or(0, |_| self.options.cost_of(child).into());
        self.moves_left += group.count() + load_change * picture.hosts.len();
        self.causes.insert(child.clone());
        self.digests_may_change |= !self.balanced_quorum.is_subset(&self.healthy);
    }

    /// Returns whether a start, stop or exit of a healthy child is part of an allowed move.
    fn is_allowed_move(&mut self, child: &ChildId, fact: &Fact, picture: &Picture) -> bool {
        let is_start_first = picture.of(child).iter().any(|it| it.plan.start_first);
        if self.moving.contains(child) {
            if is_start_first && matches!(fact, Fact::Exited { .. }) {
                self.moving.remove(child);
            }
            return true;
        }
        let begins = matches!(fact, Fact::StopAsked { reason: "moving", .. })
            || (is_start_first && matches!(fact, Fact::Started(_)));
        let options = &self.options;
        let is_related = |cause: &ChildId| {
            options.max_load.is_some() || options.rule_of(cause) == options.rule_of(child)
        };
        if !begins || self.moves_left == 0 || !self.causes.iter().any(is_related) {
            return false;
        }
        self.moves_left -= 1;
        self.digests_may_change |= self.balanced_quorum.contains(child);
        self.moving.insert(child.clone())
    }

    /// Returns the child whose move begins with this fact, if convergence did not wait for that move.
    fn moving_unhealthy_child<'a>(&self, fact: &'a Fact) -> Option<&'a ChildId> {
        let Fact::StopAsked { child, reason: "moving", .. } = fact else { return None };
        Some(child).filter(|it| !self.healthy.contains(*it) && !self.causes.contains(*it))
    }

    /// Returns whether a member rejects an unhealthy child, which may end at any time.
    fn may_withdraw_rejection(&self) -> bool {
        self.rejections.iter().any(|(_, child)| !self.healthy.contains(child))
    }

    fn track_balanced_quorum(&mut self, fact: &Fact, picture: &Picture) {
        if let Fact::Started(started) = fact
            && matches!(started.exclusivity, Exclusivity::Quorum { .. })
            && self.options.balances(&started.child)
        {
            self.balanced_quorum.insert(started.child.clone());
            // Convergence does not wait for the release of an unhealthy child to be taken.
            self.digests_may_change |= !self.healthy.contains(&started.child)
                && !picture.is_restart(&started.child, started.boot);
        }
    }

    fn begin_phase(&mut self, now: Timestamp, phase: &str) {
        if phase == "heal" {
            self.healed = now;
        }
        self.since = (phase == "quiet").then_some(now);
        self.effects.clear();
        self.disturbances = Allowances::NONE;
        self.causes.clear();
        self.moving.clear();
        self.moves_left = 0;
        self.digests_may_change = false;
    }

    /// Checks that no balanced child is about to be placed, to move or to complete, which changes
    /// the loads (R21). L1 waits only for healthy children.
    fn check_loads_settled(&self, rest: &Rest<'_>) -> Result<(), Violation> {
        let mut listed = rest.nodes.values().flat_map(|node| &node.children);
        let unsettled = listed.find(|(child, listed)| {
            let instances = rest.picture.of(child);
            let is_stopping = instances.iter().any(|it| it.stopping.is_some());
            let is_waiting = matches!(
                listed.status,
                Status::Stopping
                    | Status::Pending {
                        why: PendingReason::HolderStops
                            | PendingReason::FailoverDelay
                            | PendingReason::ClaimHeld { .. }
                    }
            ) && instances.is_empty();
            self.options.balances(child)
                && (is_stopping || is_waiting || is_about_to_start(child, rest))
        });
        unsettled.map_or(Ok(()), |(child, listed)| {
            self.broken(
                Some(child),
                format_args!("no steady state: the child is {:?}", listed.status),
            )
        })
    }

    /// Checks the start, stop or exit of an instance in steady state.
    fn check_change(&mut self, fact: &Fact, picture: &Picture) -> Result<(), Violation> {
        let Some(child) = fact.child() else { return Ok(()) };
        let allowances = match self.unhealthy.get(child) {
            Some(failing) => *failing,
            None => Allowance::LoadsChanged.when(self.is_allowed_move(child, fact, picture)),
        };
        if self.ledger.accepts(false, self.disturbances | allowances) {
            return Ok(());
        }
        self.broken(Some(child), format_args!("a healthy child started or stopped in steady state"))
    }

    fn count(
        &mut self,
        now: Timestamp,
        host: &MemberName,
        outputs: usize,
    ) -> Result<(), Violation> {
        let Some(since) = self.since.filter(|_| outputs > 0) else {
            return Ok(());
        };
        let effects = self.effects.entry(host.clone()).or_default();
        *effects += outputs as u64;
        let seconds = now.since(since).as_secs();
        let children = self.healthy.len() as u64;
        let effects = *effects;
        let budget = ONCE + EACH_SECOND * seconds + EACH_CHILD * children;
        let allowances = self.unhealthy.values().fold(self.disturbances, |all, it| all | *it);
        if !self.ledger.accepts(effects <= budget, allowances) {
            return self
                .broken(None, format_args!("{host} produced {effects} outputs in steady state"));
        }
        Ok(())
    }
}

/// Returns whether every member expects a start. The owner would name another reason if it could not run the child.
fn is_about_to_start(child: &ChildId, rest: &Rest<'_>) -> bool {
    rest.nodes.values().all(|node| {
        let status = node.children.get(child).map(|it| &it.status);
        matches!(status, Some(Status::Pending { why: PendingReason::OwnerStarting { .. } }))
    })
}

impl Counted for Quiet {
    fn ledger(&self) -> &Ledger {
        &self.ledger
    }
}

impl Law for Quiet {
    fn name(&self) -> &'static str {
        "L5 quiet"
    }

    fn counts_inputs(&self) -> bool {
        true
    }

    fn on_observation(
        &mut self,
        _: Timestamp,
        observation: &Observation,
        picture: &Picture,
    ) -> Result<(), Violation> {
        // A failing child that changes members (R31) also changes the loads and its group (R21).
        if let Observation::Rejected(host, child) = observation {
            self.allow_rebalancing_after(child, picture);
            self.rejections.insert((host.clone(), child.clone()));
        } else if let Observation::RejectionWithdrawn(host, child) = observation {
            // The members plan that child's return together with the moves that it causes.
            self.allow_rebalancing_after(child, picture);
            self.digests_may_change |= self.may_withdraw_rejection();
            self.rejections.remove(&(host.clone(), child.clone()));
        }
        Ok(())
    }

    fn on_fact(&mut self, now: Timestamp, fact: &Fact, picture: &Picture) -> Result<(), Violation> {
        if matches!(fact, Fact::Asked { .. } | Fact::Replied { .. } | Fact::Joined { .. })
            || fact.is_trouble()
        {
            self.last_activity = now;
        }
        // A child that crashes its member is retried after each quarantine (R11).
        if matches!(fact, Fact::Crashed { .. }) {
            self.disturbances.insert(Allowance::CrashedAtStart);
        }
        // A quorum depends on a whole window of probe responses, so it can be lost just after a
        // fault ends.
        if matches!(fact, Fact::StopAsked { reason: "ownership lost", .. })
            && !self.knowledge.is_detected(picture.disturbed.max(self.healed), now, picture)
        {
            self.disturbances.insert(Allowance::StopAfterFault);
        }
        if let Fact::Phase(phase) = fact {
            self.begin_phase(now, phase);
        }
        self.track_balanced_quorum(fact, picture);
        if self.since.is_none() {
            return Ok(());
        }
        if let Some(child) =
            picture.completed_by(fact).or_else(|| self.moving_unhealthy_child(fact))
        {
            self.allow_rebalancing_after(child, picture);
        }
        match fact {
            Fact::Handled { host, outputs, .. } => self.count(now, host, *outputs),
            Fact::Views { host, members }
                if self.knowledge.is_detected(self.last_activity, now, picture) =>
            {
                let has_same_members =
                    picture.hosts.get(host).is_some_and(|it| it.view.keys().eq(members));
                let may_change = self.digests_may_change || self.may_withdraw_rejection();
                let rebalancing = Allowance::LoadsChanged.when(may_change && has_same_members);
                if self.ledger.accepts(false, self.disturbances | rebalancing) {
                    return Ok(());
                }
                self.broken(None, format_args!("the view of {host} changed in steady state"))
            }
            Fact::Ready { child, .. } if picture.of(child).len() == 1 => {
                self.moving.remove(child);
                Ok(())
            }
            Fact::Started(_) | Fact::StopAsked { .. } | Fact::Exited { .. } => {
                self.check_change(fact, picture)
            }
            _ => Ok(()),
        }
    }

    fn may_rest(&mut self, now: Timestamp, picture: &Picture, _: &Oracle) -> Result<(), Violation> {
        // Messages sent during an earlier, longer delay may still be in flight.
        let is_in_flight = picture.next_delay.is_some_and(|(until, _)| now < until);
        if is_in_flight
            || now < self.last_activity + self.spread
            || picture.hosts.values().any(|host| !host.joined)
        {
            return self.broken(
                None,
                format_args!("no steady state: messages or joins are still pending"),
            );
        }
        Ok(())
    }

    fn at_rest(&mut self, _: Timestamp, rest: &Rest<'_>) -> Result<(), Violation> {
        let children: BTreeSet<_> =
            rest.oracle.children().chain(rest.picture.instances.keys()).collect();
        self.healthy.clear();
        self.unhealthy.clear();
        for child in children {
            let failing = rest.failure_allowances(child);
            self.ledger.pass(failing);
            if failing.is_empty() {
                self.healthy.insert(child.clone());
            } else {
                self.unhealthy.insert(child.clone(), failing);
            }
        }
        self.check_loads_settled(rest)
    }
}

#[cfg(test)]
mod tests {
    use super::{super::fixture::*, *};
    use crate::plan::{ChildPlan, Then};

    fn quiet(plan: ChildPlan) -> World<Quiet> {
        let mut world = World::of(Quiet::new(Duration::from_secs(1), knowledge(0, 5)), &["a"]);
        world.accepts(Some(plan), stamp(5));
        world.starts("a", 1).unwrap();
        world.readies("a", 1).unwrap();
        world.rests().unwrap();
        world.see(&Fact::Phase("quiet")).unwrap();
        world
    }

    #[test]
    fn change_in_steady_state_is_a_violation() {
        let mut world = quiet(ChildPlan::default());
        assert!(world.exits("a", 1).is_err());
        assert!(world.stops("a", 1).is_err());
        let views = Fact::Views { host: name("a"), members: vec![boot("a")] };
        world.see(&views).unwrap();
        world.at(20);
        assert!(world.see(&views).is_err());
        world.see(&Fact::Phase("serve")).unwrap();
        world.exits("a", 1).unwrap();
    }

    #[test]
    fn steady_state_is_not_reached_while_a_change_is_in_flight() {
        let mut world = World::of(Quiet::new(Duration::from_secs(1), knowledge(0, 5)), &["a"]);
        world.asks(None).unwrap();
        assert!(world.rests().is_err());
        world.at(2);
        world.rests().unwrap();
    }

    #[test]
    fn long_delay_expires_although_shorter_ones_follow() {
        let mut world = quiet(ChildPlan::default());
        for (second, delay) in [(1, 50), (2, 1), (90, 2), (95, 0)] {
            world.at(second);
            world.see(&Fact::Delayed(Duration::from_secs(delay))).unwrap();
        }
        world.at(101);
        assert!(world.rests().is_err());
        world.at(102);
        world.rests().unwrap();
    }

    #[test]
    fn failing_child_may_keep_failing() {
        let then = Then::Fails(Duration::from_millis(1));
        let mut world = quiet(ChildPlan { then, ..ChildPlan::default() });
        world.exits("a", 1).unwrap();
        world.starts("a", 2).unwrap();
    }

    #[test]
    fn unbounded_outputs_are_a_violation() {
        let mut world = quiet(ChildPlan::default());
        let says = Fact::Handled { host: name("a"), input: "timeout", outputs: 3, next: None };
        let talks = |world: &mut World<Quiet>| {
            (1..100).try_for_each(|second| {
                world.at(1 + second);
                world.see(&says)
            })
        };
        assert!(talks(&mut world).is_err());
    }

    #[test]
    fn quorum_may_be_lost_only_until_the_last_fault_is_known() {
        for (second, holds) in [(5, true), (7, false)] {
            let mut world = quiet(ChildPlan::default());
            world.see(&Fact::Healed).unwrap();
            world.at(second);
            let host = name("a");
            let run = pogo_core::id::RunId::new(1);
            let lost = Fact::StopAsked { host, child: child(), run, reason: "ownership lost" };
            assert_eq!(world.see(&lost).is_ok(), holds, "at {second}");
        }
    }

    #[test]
    fn rejection_of_another_child_allows_one_move_per_member() {
        let mut world = quiet(ChildPlan::default());
        world.law.options.max_load = "1".parse().ok();
        assert!(world.stops("a", 1).is_err());
        let failing = ChildId::new("failing").unwrap();
        world.observe(&Observation::Rejected(name("a"), failing)).unwrap();
        assert!(world.exits("a", 1).is_err(), "an exit is not a move");
        world.stops("a", 1).unwrap();
        world.exits("a", 1).unwrap();
        world.starts("a", 2).unwrap();
        world.readies("a", 2).unwrap();
        assert!(world.stops("a", 2).is_err());
    }
}
