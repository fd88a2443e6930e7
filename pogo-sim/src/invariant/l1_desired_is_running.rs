//! L1: in steady state, each desired child has one ready instance on its owner, and every member
//! lists it there.
//!
//! The exceptions are:
//! * A child that fails by design only needs to have at most one instance.
//! * A temporary child never moves, so it may run on any member.
//! * A cordoned member keeps its children. If all members are cordoned, no child starts.
//! * A paused or idle child does not run (S26).
//! * A quorum child does not run if the cluster is smaller than its quorum.

use pogo_core::{id::ChildId, node::Status, spec::Restart, time::Timestamp};

use super::{Allowance, Allowances, Counted, Law, Ledger, Violation};
use crate::{
    observed_state::Instance,
    steady_state::{NodeView, Rest},
};

#[derive(Debug, Default)]
pub(super) struct DesiredIsRunning {
    ledger: Ledger,
}

impl DesiredIsRunning {
    fn check(&self, child: &ChildId, rest: &Rest<'_>) -> Result<(), Violation> {
        let instances = rest.picture.of(child);
        if instances.len() > 1 {
            return self.broken(Some(child), format_args!("{} instances", instances.len()));
        }
        let failing = rest.failure_allowances(child);
        match (rest.is_present(child), instances.first()) {
            (None, _) => self
                .broken(Some(child), format_args!("members disagree on whether the child exists")),
            (Some(true), None) => self
                .ledger
                .excuse(self.check_missing(child, rest), failing | waiting_allowances(child, rest)),
            (Some(false), Some(instance)) => {
                let what = format_args!("{} runs a removed child", instance.host);
                self.ledger.excuse(self.broken(Some(child), what), failing)
            }
            (Some(false), None) => self.ledger.excuse(self.check_unlisted(child, rest), failing),
            (Some(true), Some(instance)) => self.check_running(child, instance, failing, rest),
        }
    }

    /// Checks a desired child that has no instance. That is valid only if it is suspended or has had its single run.
    fn check_missing(&self, child: &ChildId, rest: &Rest<'_>) -> Result<(), Violation> {
        if rest.is_paused(child) || rest.is_idle(child) {
            return Ok(());
        }
        if rest.is_spent(child) {
            return self.check_unlisted(child, rest);
        }
        let said = rest.nodes.iter().map(|(host, node)| {
            let owner = node.known.get(child).and_then(|known| known.owner.as_ref());
            let status = node.children.get(child).map(|listed| &listed.status);
            format!("{host} reports owner {owner:?}, {status:?}")
        });
        let said: Vec<String> = said.collect();
        self.broken(Some(child), format_args!("the child is not running: {}", said.join("; ")))
    }

    fn check_unlisted(&self, child: &ChildId, rest: &Rest<'_>) -> Result<(), Violation> {
        match rest.nodes.iter().find(|(_, node)| node.children.contains_key(child)) {
            Some((host, _)) => {
                self.broken(Some(child), format_args!("{host} lists a removed child"))
            }
            None => Ok(()),
        }
    }

    fn check_running(
        &self,
        child: &ChildId,
        instance: &Instance,
        failing: Allowances,
        rest: &Rest<'_>,
    ) -> Result<(), Violation> {
        let holder = &instance.host;
        if !self.ledger.accepts(instance.is_running(), failing) {
            return self.broken(
                Some(child),
                format_args!("the instance on {holder} is still starting or stopping"),
            );
        }
        for (host, node) in &rest.nodes {
            let owner = node.known.get(child).and_then(|known| known.owner.as_ref());
            let stays = Allowance::CordonedHolder.when(node.cordoned.contains(&instance.boot))
                | Allowance::TemporaryChild.when(instance.plan.restart == Restart::Temporary);
            if !self.ledger.accepts(owner == Some(holder), failing | stays) {
                let what = format_args!(
                    "{holder} runs the child, but {host} computes the owner {owner:?}"
                );
                return self.broken(Some(child), what);
            }
            self.ledger
                .excuse(self.check_listing(child, instance, host.as_str(), node), failing)?;
        }
        Ok(())
    }

    fn check_listing(
        &self,
        child: &ChildId,
        instance: &Instance,
        host: &str,
        node: &NodeView,
    ) -> Result<(), Violation> {
        match node.children.get(child) {
            Some(listed)
                if listed.status == Status::Running
                    && listed.member.as_ref() == Some(&instance.host) =>
            {
                Ok(())
            }
            listed => self.broken(
                Some(child),
                format_args!("{} runs the child, but {host} lists {listed:?}", instance.host),
            ),
        }
    }
}

/// Returns the reasons why no member may start a child.
fn waiting_allowances(child: &ChildId, rest: &Rest<'_>) -> Allowances {
    // A cordoned member still starts a child that was handed to it, and retries a failed one (R23).
    let mut listed = rest.nodes.values().filter_map(|node| node.children.get(child));
    let is_waiting =
        listed.all(|it| matches!(it.status, Status::Pending { .. } | Status::Quarantined { .. }));
    Allowance::NoEligibleMember.when(is_waiting && rest.nobody_may_run(child))
        | Allowance::TooFewMembers.when(rest.is_short_of_members(child))
}

impl Counted for DesiredIsRunning {
    fn ledger(&self) -> &Ledger {
        &self.ledger
    }
}

impl Law for DesiredIsRunning {
    fn name(&self) -> &'static str {
        "L1 desired is running"
    }

    fn at_rest(&mut self, _now: Timestamp, rest: &Rest<'_>) -> Result<(), Violation> {
        if rest.nodes.is_empty() {
            return Ok(());
        }
        rest.oracle.children().try_for_each(|child| self.check(child, rest))?;
        for child in rest.picture.instances.keys() {
            if rest.oracle.changes(child).is_empty() {
                return self.broken(Some(child), format_args!("no client requested this child"));
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use pogo_core::{
        id::RunId,
        node::PendingReason,
        record::{Stage, Stamp},
    };

    use super::{super::fixture::*, *};
    use crate::{
        plan::{ChildPlan, Then},
        trace_event::Fact,
    };

    fn world() -> World<DesiredIsRunning> {
        let mut world = World::of(DesiredIsRunning::default(), &["a", "b"]);
        world.accepts(Some(ChildPlan::default()), stamp(5));
        world.all_know(Some((stamp(5), true)), "a");
        world
    }

    #[test]
    fn child_without_a_running_instance_is_a_violation() {
        let mut world = world();
        assert!(world.rests().is_err());
        world.starts("a", 1).unwrap();
        assert!(world.rests().is_err(), "the instance is not ready");
        world.readies("a", 1).unwrap();
        world.rests().unwrap();
        world.starts("b", 1).unwrap();
        assert!(world.rests().is_err(), "two instances are running");
    }

    #[test]
    fn child_need_not_run_if_all_members_are_cordoned() {
        let mut world = world();
        for node in world.nodes.values_mut() {
            node.known.get_mut(&child()).unwrap().owner = None;
            let why = PendingReason::Joining;
            node.children.get_mut(&child()).unwrap().status = Status::Pending { why };
        }
        assert!(world.rests().is_err());
        world.nodes.values_mut().for_each(|node| node.cordoned = node.members.clone());
        world.rests().unwrap();
        for status in [
            Status::Stuck,
            Status::Moving { to: name("b") },
            Status::Backoff { last: String::new() },
        ] {
            world.nodes.get_mut(&name("a")).unwrap().children.get_mut(&child()).unwrap().status =
                status;
            assert!(world.rests().is_err(), "the child is not pending");
        }
    }

    #[test]
    fn non_voter_must_run_an_available_child_if_the_voters_are_cordoned() {
        let quorum = Some(pogo_core::spec::Exclusivity::Quorum { size: std::num::NonZeroU32::MIN });
        for (member, exclusivity, may_wait) in
            [("nonvoter0", None, false), ("nonvoter0", quorum, true), ("client0", None, true)]
        {
            let mut world = World::of(DesiredIsRunning::default(), &["a", member]);
            world.accepts(Some(ChildPlan { exclusivity, ..ChildPlan::default() }), stamp(5));
            world.all_know(Some((stamp(5), true)), "a");
            for node in world.nodes.values_mut() {
                node.cordoned = [boot("a")].into();
                node.known.get_mut(&child()).unwrap().owner = None;
                let why = PendingReason::Joining;
                node.children.get_mut(&child()).unwrap().status = Status::Pending { why };
            }
            assert_eq!(world.rests().is_ok(), may_wait, "{member}, {exclusivity:?}");
        }
    }

    #[test]
    fn quorum_child_need_not_run_if_there_are_too_few_members() {
        let mut world = world();
        for (size, is_short) in [(2, false), (3, true)] {
            let size = std::num::NonZeroU32::new(size).unwrap();
            for node in world.nodes.values_mut() {
                let why = PendingReason::NoQuorum { size };
                node.children.get_mut(&child()).unwrap().status = Status::Pending { why };
            }
            assert_eq!(world.rests().is_ok(), is_short);
        }
    }

    #[test]
    fn temporary_child_with_a_start_marker_need_not_run() {
        let mut world = world();
        assert!(world.rests().is_err());
        let spent = Stamp { stage: Stage::Spent(boot("z")), ..stamp(5) };
        world.all_know(Some((spent, true)), "a");
        assert!(world.rests().is_err(), "members still list the child");
        world.nodes.values_mut().for_each(|node| node.children.clear());
        world.rests().unwrap();
    }

    #[test]
    fn child_away_from_its_owner_or_listed_wrongly_is_a_violation() {
        let mut world = world();
        world.starts("b", 1).unwrap();
        world.readies("b", 1).unwrap();
        assert!(world.rests().is_err());
        world.nodes.values_mut().for_each(|node| node.cordoned = [boot("b")].into());
        assert!(world.rests().is_err(), "members list another holder");
        world.all_know(Some((stamp(5), true)), "b");
        world.rests().unwrap();
        world.nodes.get_mut(&name("a")).unwrap().children.clear();
        assert!(world.rests().is_err());
    }

    #[test]
    fn unwanted_instance_or_listing_is_a_violation() {
        let mut world = world();
        world.all_know(Some((stamp(6), false)), "a");
        assert!(world.rests().is_err(), "the child is still listed");
        world.nodes.values_mut().for_each(|node| node.children.clear());
        world.rests().unwrap();
        world.starts("a", 1).unwrap();
        assert!(world.rests().is_err());
    }

    #[test]
    fn failing_child_need_not_run_but_must_not_run_twice() {
        let mut world = world();
        let then = Then::Fails(std::time::Duration::from_millis(1));
        world.accepts(Some(ChildPlan { then, ..ChildPlan::default() }), stamp(5));
        world.rests().unwrap();
        world.starts("a", 1).unwrap();
        world.starts("b", 1).unwrap();
        assert!(world.rests().is_err());
    }

    #[test]
    fn child_with_two_start_timeouts_must_run_unless_they_span_the_quarantine_threshold() {
        for (timeout, apart, jump, is_excused) in [
            (Some(60), 59, 0, false),
            (Some(60), 60, 0, true),
            (Some(60), 40, 19, false),
            (Some(60), 40, 20, true),
            (None, 60, 0, false),
        ] {
            let mut world = world();
            world.picture.patience = timeout.map(std::time::Duration::from_secs);
            for (number, second) in [(1, 1), (2, 1 + apart)] {
                world.at(second);
                let by = std::time::Duration::from_secs(jump);
                world.see(&Fact::Jumped { host: name("a"), by }).unwrap();
                world.starts("a", number).unwrap();
                let host = name("a");
                let child = child();
                let run = RunId::new(number);
                world.see(&Fact::StopAsked { host, child, run, reason: "restarted" }).unwrap();
                world.exits("a", number).unwrap();
            }
            assert_eq!(world.rests().is_ok(), is_excused, "{apart} s apart, timeout {timeout:?}");
        }
    }

    #[test]
    fn unrequested_child_is_a_violation() {
        let mut world = World::of(DesiredIsRunning::default(), &["a"]);
        world.starts("a", 1).unwrap();
        assert!(world.rests().is_err());
    }
}
