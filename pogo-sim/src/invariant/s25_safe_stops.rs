//! S25: a voluntary stop does no harm (R30).
//!
//! A move never interrupts a request whose caller is waiting. Until the first fault or expired deadline, no state is
//! lost either, and no move takes the last ready child from a `spread` group while another one is still moving.
//!
//! A full store is not a fault here. A child's own failure is a fault of that child only. A pause cannot be undone, so it
//! loses state that is too large or that a full store refuses.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use pogo_core::{
    id::{BootId, ChildId, MemberName, RunId},
    spec::Exclusivity,
    time::Timestamp,
};

use super::{Allowance, Allowances, Counted, Law, Ledger, Violation};
use crate::{
    observation::Observation,
    observed_state::{Instance, Picture},
    plan::roles::votes,
    plan::{Options, groups::Rule},
    trace_event::{Fact, STORE_SPACE, Started},
};

#[derive(Debug)]
pub(super) struct SafeStops {
    ledger: Ledger,
    options: Options,
    has_seen_fault: bool,
    has_seen_full_store: bool,
    /// The children that a client has paused.
    paused: BTreeSet<ChildId>,
    /// The runs whose caller is waiting.
    serving: BTreeSet<(BootId, RunId)>,
    /// The children that have failed, have missed a deadline of their own, or were stopped by a client.
    failed: BTreeSet<ChildId>,
    failed_twice: BTreeSet<ChildId>,
    /// The children that were ready until a move stopped them, and whose successor is not ready yet.
    moving: BTreeSet<ChildId>,
    holds: BTreeMap<ChildId, Holds>,
}

/// Tracks whether a replacement may have written a child's state without the protection of its hold (R41).
#[derive(Debug, Default)]
struct Holds {
    /// Until when a client's last change may be unknown to another member.
    changing_until: Timestamp,
    /// Until when the entry of the last replacement may be unknown to another member.
    writing_until: Timestamp,
    is_overridden: bool,
    /// When the fork of the first replacement may be collected (R19).
    fork_expires: Option<Timestamp>,
    /// Whether a member has started from its disk since then. That disk may have the replaced entry.
    may_be_retained_again: bool,
}

impl SafeStops {
    pub(super) fn new(options: Options) -> Self {
        Self {
            ledger: Ledger::default(),
            options,
            has_seen_fault: false,
            has_seen_full_store: false,
            paused: BTreeSet::new(),
            serving: BTreeSet::new(),
            failed: BTreeSet::new(),
            failed_twice: BTreeSet::new(),
            moving: BTreeSet::new(),
            holds: BTreeMap::new(),
        }
    }

    fn on_move(
        &mut self,
        child: &ChildId,
        stopped: &Instance,
        picture: &Picture,
    ) -> Result<(), Violation> {
        self.ledger.count();
        let host = &stopped.host;
        if self.serving.contains(&(stopped.boot, stopped.run)) {
            return self
                .broken(Some(child), format_args!("{host} interrupted a request for a move"));
        }
        if !stopped.is_running() || stopped.plan.start_first {
            return Ok(());
        }
        let rule = self.options.rule_of(child);
        if !matches!(rule, Some(Rule::Spread(_) | Rule::SpreadByZone(_))) {
            return Ok(());
        }
        let is_sibling = |id: &ChildId| id != child && self.options.rule_of(id) == rule;
        let mut siblings = picture.instances.iter().filter(|(id, _)| is_sibling(id));
        let has_ready = siblings.any(|(_, instances)| instances.iter().any(Instance::is_running));
        if let Some(other) = self.moving.iter().find(|id| is_sibling(id))
            && !self.ledger.accepts(has_ready, Allowance::GroupAfterFault.when(self.has_seen_fault))
        {
            return self.broken(
                Some(child),
                format_args!(
                    "{host} stopped the last ready child of its group while {other} moves"
                ),
            );
        }
        // A child that has failed twice does not delay its group.
        if !self.failed_twice.contains(child) {
            self.moving.insert(child.clone());
        }
        Ok(())
    }

    /// Returns whether a running quorum child has no member to spare.
    fn is_at_quorum(picture: &Picture) -> bool {
        let members = picture.hosts.iter().filter(|(name, it)| votes(name) && it.synced).count();
        picture.instances.values().flatten().any(|it| {
            matches!(it.exclusivity, Exclusivity::Quorum { size } if members <= size.get() as usize)
        })
    }

    /// Returns whether a pause may have met state that could not be stored.
    fn is_lost_to_pause(&self, child: &ChildId, picture: &Picture) -> bool {
        self.paused.contains(child)
            && (self.has_seen_full_store || picture.last.get(child).is_some_and(|it| it.plan.huge))
    }

    fn loss_allowances(&self, child: &ChildId, picture: &Picture) -> Allowances {
        let holds = self.holds.get(child);

        Allowance::StateAfterFault.when(self.has_seen_fault || self.failed.contains(child))
            | Allowance::UnstoredState.when(self.is_lost_to_pause(child, picture))
            | Allowance::OverriddenHold.when(holds.is_some_and(|holds| holds.is_overridden))
            | Allowance::CollectedFork.when(holds.is_some_and(|holds| holds.may_be_retained_again))
    }

    /// Returns the time for a write to reach every member, and for their reports to return.
    fn propagation_time(&self, picture: &Picture) -> Duration {
        self.options.slack() + picture.delay * 4
    }

    fn on_change(&mut self, now: Timestamp, child: &ChildId, request: &str, picture: &Picture) {
        if request.starts_with("Hold(") || request.starts_with("Release(") {
            return;
        }
        let until = now + self.propagation_time(picture);
        let holds = self.holds.entry(child.clone()).or_default();
        holds.is_overridden |= now < holds.writing_until;
        holds.changing_until = until;
    }

    fn on_replacing(&mut self, now: Timestamp, child: &ChildId, picture: &Picture) {
        let until = now + self.propagation_time(picture);
        let holds = self.holds.entry(child.clone()).or_default();
        holds.is_overridden |= now < holds.changing_until;
        holds.writing_until = until;

        let expires = now.earlier_by(self.options.clock_skew) + self.options.retention;
        holds.fork_expires.get_or_insert(expires);
    }

    fn on_failure(&mut self, child: &ChildId) {
        self.moving.remove(child);
        self.failed_twice.extend(self.failed.replace(child.clone()));
    }
}

fn instance<'a>(
    picture: &'a Picture,
    host: &MemberName,
    child: &ChildId,
    run: RunId,
) -> Option<&'a Instance> {
    picture.of(child).iter().find(|it| it.host == *host && it.run == run)
}

/// Returns whether the starter's view still lacks an active member that has run the child. Its wait for agreement has
/// then expired (R6).
fn overlooks_last_holder(started: &Started, picture: &Picture) -> bool {
    let Some(last) = picture.last.get(&started.child) else { return false };
    let (Some(host), Some(holder)) =
        (picture.hosts.get(&started.host), picture.hosts.get(&last.host))
    else {
        return false;
    };

    let is_active =
        holder.boot == last.boot && !holder.leaving && !picture.cordoned.contains_key(&last.host);
    is_active && last.boot != started.boot && !host.view.contains_key(&last.boot)
}

/// Returns whether a fact shows a fault of a member, the network or the store, or an expired drain deadline.
fn is_fault(fact: &Fact, picture: &Picture) -> bool {
    match fact {
        Fact::Disturbed(what) => *what != STORE_SPACE,
        Fact::Sees { boot, status: None, .. } => {
            picture.hosts.values().any(|it| it.boot == *boot && !it.leaving)
        }
        _ => matches!(
            fact,
            Fact::Crashed { .. }
                | Fact::Evicted { .. }
                | Fact::Cut(_)
                | Fact::Unlinked { .. }
                | Fact::Forgotten { .. }
                | Fact::Clogged { .. }
                | Fact::Paused { .. }
                | Fact::Slowed { .. }
                | Fact::Jumped { .. }
                | Fact::Stepped { .. }
                | Fact::Twin { .. }
                | Fact::Abandoned { .. }
                | Fact::Delayed(_)
                | Fact::DataLost { .. }
                | Fact::Leaving { deadline: None, .. }
                | Fact::StopAsked { reason: "supervisor stopped" | "ownership lost", .. }
        ),
    }
}

impl Counted for SafeStops {
    fn ledger(&self) -> &Ledger {
        &self.ledger
    }
}

impl Law for SafeStops {
    fn name(&self) -> &'static str {
        "S25 safe stops"
    }

    fn on_observation(
        &mut self,
        now: Timestamp,
        observation: &Observation,
        picture: &Picture,
    ) -> Result<(), Violation> {
        match observation {
            Observation::RequestRead(boot, run) => drop(self.serving.insert((*boot, *run))),
            Observation::RequestAnswered(boot, run) => drop(self.serving.remove(&(*boot, *run))),
            Observation::PauseRequested(child) => drop(self.paused.insert(child.clone())),
            Observation::Replacing { child, .. } => self.on_replacing(now, child, picture),
            Observation::DeadlineExpired => self.has_seen_fault = true,
            _ => {}
        }
        Ok(())
    }

    fn on_fact(&mut self, now: Timestamp, fact: &Fact, picture: &Picture) -> Result<(), Violation> {
        // A member that leaves can take a quorum with it.
        let loses_quorum = matches!(fact, Fact::Stopped { .. }) && Self::is_at_quorum(picture);
        self.has_seen_fault = self.has_seen_fault || loses_quorum || is_fault(fact, picture);
        match fact {
            Fact::StopAsked { host, child, run, reason: "moving" } => {
                if let Some(stopped) = instance(picture, host, child, *run) {
                    return self.on_move(child, stopped, picture);
                }
            }
            // S7 allows a duplicate only after a partition or an expired wait for agreement.
            Fact::Started(it) if !it.plan.start_first && !picture.of(&it.child).is_empty() => {
                self.on_failure(&it.child);
            }
            // The other instance may have ended before its duplicate started.
            Fact::Started(started) if overlooks_last_holder(started, picture) => {
                self.on_failure(&started.child);
            }
            Fact::StopAsked { child, reason: "superseded", .. }
                if self.options.view_settle < picture.delay =>
            {
                self.on_failure(child);
            }
            Fact::Joined { .. } if self.options.disks => {
                for holds in self.holds.values_mut() {
                    holds.may_be_retained_again |= holds.fork_expires.is_some_and(|at| at <= now);
                }
            }
            Fact::Disturbed(STORE_SPACE) => self.has_seen_full_store = true,
            Fact::Ready { child, .. } => drop(self.moving.remove(child)),
            // "other" is the stop of an instance that missed its start timeout.
            Fact::Exited { child, exported: None, .. }
            | Fact::Stuck { child, .. }
            | Fact::StopAsked { child, reason: "other", .. } => self.on_failure(child),
            Fact::Exited { child, .. } => self.ledger.pass(self.loss_allowances(child, picture)),
            Fact::Asked { changes, what, .. } => {
                for (child, plan) in changes {
                    self.on_change(now, child, what, picture);
                    self.moving.remove(child);
                    // A client's stop deletes the state.
                    if plan.is_none() {
                        self.failed.insert(child.clone());
                    }
                }
            }
            Fact::HandoverLost { host, child }
                if !self.ledger.accepts(false, self.loss_allowances(child, picture)) =>
            {
                return self.broken(Some(child), format_args!("{host} lost state without a fault"));
            }
            _ => {}
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::{super::fixture::*, *};
    use crate::trace_event::Started;

    const RUN: RunId = RunId::new(1);

    /// Returns a cluster in which `c0` on `a` and `c1` on `b` form a ready group.
    fn world() -> World<SafeStops> {
        let options = Options { groups: true, ..Options::default() };
        let mut world = World::of(SafeStops::new(options), &["a", "b"]);
        for (host, id) in [("a", "c0"), ("b", "c1")] {
            let child: ChildId = id.parse().unwrap();
            let start = World::<SafeStops>::start_of(host, 1);
            world.see(&Fact::Started(Started { child: child.clone(), ..start })).unwrap();
            world.see(&Fact::Ready { host: name(host), child, run: RUN }).unwrap();
        }
        world
    }

    fn moves(host: &str, id: &str) -> Fact {
        Fact::StopAsked { host: name(host), child: id.parse().unwrap(), run: RUN, reason: "moving" }
    }

    #[test]
    fn move_waits_for_the_reply_even_after_a_fault() {
        let mut world = world();
        world.crashes("b");
        world.observe(&Observation::RequestRead(boot("a"), RUN)).unwrap();
        assert!(world.see(&moves("a", "c0")).is_err());
        world.observe(&Observation::RequestAnswered(boot("a"), RUN)).unwrap();
        world.see(&moves("a", "c0")).unwrap();
    }

    #[test]
    fn group_keeps_one_ready_child() {
        let mut world = world();
        world.see(&moves("a", "c0")).unwrap();
        assert!(world.see(&moves("b", "c1")).is_err());
    }

    #[test]
    fn state_is_lost_only_after_a_fault() {
        let lost = Fact::HandoverLost { host: name("a"), child: child() };
        let mut world = world();
        assert!(world.see(&lost).is_err());
        world.crashes("b");
        world.see(&lost).unwrap();
    }
}
