//! S18: one child never causes another to stop.
//!
//! The valid causes of a stop are a client request, a start or idle timeout, a change of view or cordon, a
//! leaving member, and a duplicate instance. A child may also move after an offer (R21), which S8 checks.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use pogo_core::{id::ChildId, record::Stamp, time::Timestamp};

use super::{
    Allowance, Counted, Law, Ledger, Violation, knowledge::Knowledge, rebalancing::Offers,
};
use crate::{
    observation::Observation,
    observed_state::{Instance, Picture},
    trace_event::Fact,
};

/// A summary of the client requests for one child.
#[derive(Debug, Default)]
struct Asked {
    changed: bool,
    /// Whether the child was terminated or may complete.
    may_end: bool,
    may_pause: bool,
    last: Timestamp,
}

#[derive(Debug)]
pub(super) struct NoHarm {
    ledger: Ledger,
    start_timeout: Duration,
    knowledge: Knowledge,
    window: Duration,
    offers: Offers,
    /// The spec records from which a run went idle. The idle mark also stops a successor that has overtaken it (R32).
    suspended: BTreeSet<(ChildId, Option<Stamp>)>,
    asked: BTreeMap<ChildId, Asked>,
    /// When an operator last wrote each child's state. Like a client's request, a restore may restart the child.
    restored: BTreeMap<ChildId, Timestamp>,
    /// When any member's view or session last changed.
    shifted: Timestamp,
    /// When each child last had two instances.
    doubled: BTreeMap<ChildId, Timestamp>,
}

impl NoHarm {
    /// Creates the invariant. A lease renewal or probe response is valid for `window`.
    pub(super) fn new(start_timeout: Duration, knowledge: Knowledge, window: Duration) -> Self {
        Self {
            ledger: Ledger::default(),
            start_timeout,
            knowledge,
            window,
            offers: Offers::default(),
            suspended: BTreeSet::new(),
            asked: BTreeMap::new(),
            restored: BTreeMap::new(),
            shifted: Timestamp::ZERO,
            doubled: BTreeMap::new(),
        }
    }

    /// Returns whether a stop has a valid cause. `has_fault` says whether to accept those that need a fault.
    fn is_explained(
        &self,
        now: Timestamp,
        child: &ChildId,
        one: &Instance,
        reason: &str,
        has_fault: bool,
        picture: &Picture,
    ) -> bool {
        let asked = self.asked.get(child);
        // The start may have been delayed for as long as the pending request.
        let is_open = picture.open.values().flatten().any(|(other, _)| other == child)
            && asked.is_some_and(|it| one.held <= it.last);
        let asked_since = is_open
            || asked
                .is_some_and(|it| one.since <= it.last + self.knowledge.round_trips(2, picture));

        let cordoned = picture.cordoned.values().max().copied().unwrap_or_default();
        // A move may queue behind other moves (R7), so count from when the member first took the
        // child.
        let shifted =
            one.held <= self.shifted.max(cordoned) + self.knowledge.round_trips(1, picture);
        let leaving = picture.hosts.get(&one.host).is_some_and(|host| host.leaving);
        let has_gone_idle = self.suspended.contains(&(child.clone(), one.stamp));
        let is_restored = self
            .restored
            .get(child)
            .is_some_and(|written| one.since <= *written + self.knowledge.round_trips(2, picture));
        match reason {
            "terminated" => asked.is_some_and(|it| it.may_end),
            "idle" => has_gone_idle || has_fault,
            // A restore holds a child whose state it replaces, and pauses one that was created anew (R41).
            "paused" if is_restored || (has_fault && self.restored.contains_key(child)) => true,
            "paused" => asked.is_some_and(|it| it.may_pause) && (asked_since || has_fault),
            "replaced" => asked.is_some_and(|it| it.changed) && (asked_since || has_fault),
            "restarted" => {
                // Allow for clock drift.
                let timeout = self.start_timeout.mul_f64(0.99);
                let hangs = one.ready.is_none() && one.since + timeout <= now;
                // A start that precedes the idle mark gets a new version from that mark and the wake (R32).
                hangs || asked_since || is_restored || has_fault || has_gone_idle
            }
            "superseded" => has_fault || shifted || is_restored || self.doubled.contains_key(child),
            "supervisor stopped" => leaving,
            "moving" if self.offers.has_since(child, one.held) => true,

            _ => leaving || shifted || has_fault,
        }
    }
}

impl Counted for NoHarm {
    fn ledger(&self) -> &Ledger {
        &self.ledger
    }
}

impl Law for NoHarm {
    fn name(&self) -> &'static str {
        "S18 no harm from one child"
    }

    fn on_observation(
        &mut self,
        now: Timestamp,
        observation: &Observation,
        picture: &Picture,
    ) -> Result<(), Violation> {
        self.offers.observe(now, observation);
        match observation {
            Observation::Suspends(boot, child) => {
                let instances = picture.of(child).iter().filter(|it| it.boot == *boot);
                self.suspended.extend(instances.map(|it| (child.clone(), it.stamp)));
            }
            Observation::OperatorWritesState(child) => {
                self.restored.insert(child.clone(), now);
            }
            Observation::PauseRequested(child) => {
                self.asked.entry(child.clone()).or_default().may_pause = true;
            }
            _ => {}
        }
        Ok(())
    }

    fn on_fact(&mut self, now: Timestamp, fact: &Fact, picture: &Picture) -> Result<(), Violation> {
        match fact {
            Fact::Asked { changes, .. } => {
                for (child, wanted) in changes {
                    let first = !self.asked.contains_key(child);
                    let asked = self.asked.entry(child.clone()).or_default();
                    asked.changed |= !first;
                    asked.may_end |= wanted.is_none_or(|plan| plan.may_complete());
                    asked.last = now;
                }
            }
            Fact::Replied { .. } => {
                for (child, _) in picture.changes_by(fact) {
                    self.asked.entry(child.clone()).or_default().last = now;
                }
            }
            // A draining member is in no view, but counts towards a quorum until it has left.
            Fact::Sees { status: None, .. }
            | Fact::Views { .. }
            | Fact::Leaving { .. }
            | Fact::Stopped { .. }
            | Fact::Booted { .. }
            | Fact::Joined { .. } => self.shifted = now,
            Fact::Started(started) if !picture.of(&started.child).is_empty() => {
                self.doubled.insert(started.child.clone(), now);
            }
            Fact::StopAsked { host, child, run, reason } => {
                let mut all = picture.of(child).iter();
                let Some(one) = all.find(|one| one.host == *host && one.run == *run) else {
                    return Ok(());
                };
                let is_explained =
                    |has_fault| self.is_explained(now, child, one, reason, has_fault, picture);
                let has_fault = !self.knowledge.is_stable_since(one.since, picture);
                // At this delay, too few responses arrive in time to keep a lease or quorum.
                let is_slow = picture.delay * 4 >= self.window && *reason == "ownership lost";
                let allowances =
                    Allowance::StopAfterFault.when(is_slow || (has_fault && is_explained(true)));
                if !self.ledger.accepts(is_explained(false), allowances) {
                    return self.broken(
                        Some(child),
                        format_args!("{host} stopped the child ({reason}) without a valid cause"),
                    );
                }
            }
            _ => {}
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::{super::fixture::*, *};
    use crate::plan::ChildPlan;

    fn world() -> World<NoHarm> {
        let second = Duration::from_secs(1);
        let mut world =
            World::of(NoHarm::new(second * 5, knowledge(1, 5), second * 5), &["a", "b"]);
        world.at(8);
        world.asks(Some(ChildPlan::default())).unwrap();
        world.at(10);
        world.starts("a", 1).unwrap();
        world.at(20);
        world
    }

    fn told(reason: &'static str) -> Fact {
        let host = name("a");
        let child = child();
        let run = pogo_core::id::RunId::new(1);
        Fact::StopAsked { host, child, run, reason }
    }

    #[test]
    fn stop_without_a_cause_is_a_violation() {
        let mut world = world();
        world.readies("a", 1).unwrap();
        for reason in [
            "terminated",
            "replaced",
            "restarted",
            "moving",
            "superseded",
            "draining",
            "idle",
            "paused",
        ] {
            assert!(world.see(&told(reason)).is_err(), "{reason}");
        }
    }

    #[test]
    fn restart_termination_and_replacement_explain_a_stop() {
        let mut world = world();
        world.see(&told("restarted")).unwrap();
        world.asks(None).unwrap();
        world.see(&told("terminated")).unwrap();
        world.asks(Some(ChildPlan { value: 1, ..ChildPlan::default() })).unwrap();
        world.see(&told("replaced")).unwrap();
    }

    /// The member that completed the quorum had been draining, so its exit changes no view.
    #[test]
    fn member_loss_explains_a_quorum_loss() {
        let mut world = world();
        assert!(world.see(&told("ownership lost")).is_err());
        let mut world = self::world();
        world.loses("a", "b");
        world.see(&told("ownership lost")).unwrap();
    }

    /// A slow network delays the replace, and the old version starts meanwhile.
    #[test]
    fn change_explains_a_stop_once_it_is_acknowledged() {
        let mut world = world();
        world.asks(Some(ChildPlan { value: 1, ..ChildPlan::default() })).unwrap();
        world.at(30);
        world.starts("a", 2).unwrap();
        world.at(40);
        let told = Fact::StopAsked {
            host: name("a"),
            child: child(),
            run: pogo_core::id::RunId::new(2),
            reason: "replaced",
        };
        assert!(world.see(&told).is_err(), "the run started after the change");
        world.answers().unwrap();
        world.see(&told).unwrap();
    }

    /// The move queues behind another move, and the child restarts meanwhile.
    #[test]
    fn cause_of_a_move_survives_a_restart_in_place() {
        let mut world = world();
        world.views("a", &["a", "b", "c"]);
        world.exits("a", 1).unwrap();
        world.at(60);
        world.starts("a", 2).unwrap();
        world.at(70);
        world.stops("a", 2).unwrap();
    }

    #[test]
    fn view_change_leave_and_duplicate_explain_a_stop() {
        let mut world = world();
        world.views("a", &["a", "b", "c"]);
        world.see(&told("moving")).unwrap();
        let mut world = self::world();
        world.see(&Fact::Leaving { host: name("a"), deadline: None }).unwrap();
        world.see(&told("supervisor stopped")).unwrap();
        let mut world = self::world();
        world.starts("b", 1).unwrap();
        world.see(&told("superseded")).unwrap();
    }

    #[test]
    fn offer_explains_the_move_of_one_instance() {
        let mut world = world();
        world.offers("b").unwrap();
        world.stops("a", 1).unwrap();
        world.exits("a", 1).unwrap();
        world.at(30);
        world.starts("b", 1).unwrap();
        assert!(world.stops("b", 1).is_err());
    }

    #[test]
    fn idle_timeout_and_pause_explain_a_stop() {
        let mut world = world();
        world.observe(&Observation::Suspends(boot("a"), child())).unwrap();
        world.see(&told("idle")).unwrap();
        world.asks(Some(ChildPlan::default())).unwrap();
        assert!(world.see(&told("paused")).is_err());
        world.observe(&Observation::PauseRequested(child())).unwrap();
        world.see(&told("paused")).unwrap();
    }
}
