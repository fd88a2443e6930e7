//! S20: the state of a superseded instance reaches the surviving instance, or the loss is reported
//! (R8, R9).
//!
//! The check is excused if a fault occurs meanwhile, a client changes the child, or the survivor
//! stops first. It is also excused with three instances, because the simulator cannot tell which
//! one is the survivor.

use std::collections::{BTreeMap, VecDeque};

use pogo_core::{
    id::{ChildId, MemberName, RunId},
    time::Timestamp,
};

use super::{
    Allowance, Allowances, Counted, Law, Ledger, Violation,
    knowledge::{Knowledge, all_reachable},
};
use crate::{
    observed_state::{Instance, Picture},
    trace_event::Fact,
};

/// A state in transit, and the instance that must receive it.
#[derive(Debug)]
struct PendingState {
    state: u64,
    to: (MemberName, RunId),
    /// Whether the survivor has received the state, or its loss was reported.
    is_settled: bool,
    allowances: Allowances,
}

#[derive(Debug)]
pub(super) struct Absorbed {
    ledger: Ledger,
    knowledge: Knowledge,
    owed: BTreeMap<ChildId, PendingState>,
    /// The delivery deadline of each state, earliest first.
    due: VecDeque<(Timestamp, ChildId, u64)>,
    /// When a client last changed each child.
    asked: BTreeMap<ChildId, Timestamp>,
    /// When a client last made a change that ends the child's life, and with it the state of its instances (R9).
    ended: BTreeMap<ChildId, Timestamp>,
    /// When a process last crashed. Its instances can supersede others until the crash is detected.
    lost: Option<Timestamp>,
}

impl Absorbed {
    pub(super) fn new(knowledge: Knowledge) -> Self {
        Self {
            ledger: Ledger::default(),
            knowledge,
            owed: BTreeMap::new(),
            due: VecDeque::new(),
            asked: BTreeMap::new(),
            ended: BTreeMap::new(),
            lost: None,
        }
    }

    fn pending(&mut self, child: &ChildId) -> Option<&mut PendingState> {
        self.owed.get_mut(child).filter(|it| !it.is_settled)
    }

    /// Records the exit of an instance. A newer state replaces one that is still in transit.
    fn on_end(
        &mut self,
        now: Timestamp,
        child: &ChildId,
        ended: &Instance,
        state: Option<u64>,
        picture: &Picture,
    ) {
        if let Some(owed) = self.pending(child)
            && (state.is_some() || owed.to == (ended.host.clone(), ended.run))
        {
            owed.allowances.insert(Allowance::SurvivorChanged);
        }
        let yields = match ended.stopping {
            Some("superseded") => true,
            Some("moving") => ended.plan.start_first,
            _ => false,
        };
        let is_detected = |at| self.knowledge.is_detected(at, now, picture);
        let was_asked = self.asked.get(child).is_some_and(|at| !is_detected(*at));
        let is_fault_free = self.lost.is_none_or(is_detected) && all_reachable(picture);
        // A member that has missed the stop can also start the old spec afterwards.
        let is_older = picture.of(child).iter().any(|it| it.stamp > ended.stamp);
        let is_outlived = self.ended.get(child).is_some_and(|at| *at >= ended.held || is_older);

        let Some(state) = state.filter(|_| yields) else { return };
        let mut others = picture.of(child).iter().filter(|one| one.boot != ended.boot);
        let third = picture
            .last
            .get(child)
            .filter(|last| last.boot != ended.boot && last.told.is_some_and(|at| !is_detected(at)));
        let Some(survivor) = others.next() else { return };
        let is_single = others.next().is_none()
            && survivor.is_running()
            && third.is_none_or(|third| third.boot == survivor.boot);
        let allowances = Allowance::StateAfterFault.when(!is_fault_free)
            | Allowance::EndedChild.when(is_outlived)
            | Allowance::SurvivorChanged.when(was_asked || !is_single);
        let to = (survivor.host.clone(), survivor.run);
        self.owed.insert(child.clone(), PendingState { state, to, is_settled: false, allowances });
        // The state may be forwarded by a third instance that was superseded meanwhile.
        let until = self.knowledge.detected_by(now, picture);
        let at = self.due.partition_point(|(due, ..)| *due <= until);
        self.due.insert(at, (until, child.clone(), state));
    }

    fn check_due(&mut self, now: Timestamp) -> Result<(), Violation> {
        while self.due.front().is_some_and(|(at, ..)| *at < now) {
            let Some((_, child, state)) = self.due.pop_front() else { break };
            if let Some(owed) = self.owed.get(&child).filter(|owed| owed.state == state)
                && !self.ledger.accepts(owed.is_settled, owed.allowances)
            {
                let survivor = &owed.to.0;
                return self.broken(
                    Some(&child),
                    format_args!("{survivor} never received the superseded state {state}"),
                );
            }
        }
        Ok(())
    }
}

impl Counted for Absorbed {
    fn ledger(&self) -> &Ledger {
        &self.ledger
    }
}

impl Law for Absorbed {
    fn name(&self) -> &'static str {
        "S20 absorbed"
    }

    fn on_fact(&mut self, now: Timestamp, fact: &Fact, picture: &Picture) -> Result<(), Violation> {
        // A graceful leave is no fault, because the member writes its states first.
        if fact.is_trouble() && !matches!(fact, Fact::Stopped { .. }) {
            for owed in self.owed.values_mut().filter(|it| !it.is_settled) {
                owed.allowances.insert(Allowance::StateAfterFault);
            }
        }
        match fact {
            Fact::Exited { host, child, run, exported, .. } => {
                let mut all = picture.of(child).iter();
                if let Some(ended) = all.find(|one| one.host == *host && one.run == *run) {
                    self.on_end(now, child, ended, *exported, picture);
                }
            }
            Fact::StopAsked { host, child, run, .. } => {
                if let Some(owed) = self.pending(child).filter(|it| it.to == (host.clone(), *run)) {
                    owed.allowances.insert(Allowance::SurvivorChanged);
                }
            }
            Fact::Absorbed { child, state, .. } => {
                if let Some(owed) = self.pending(child) {
                    owed.is_settled = owed.state == *state;
                }
            }
            Fact::Crashed { .. } | Fact::Abandoned { .. } => self.lost = Some(now),
            Fact::HandoverLost { child, .. } => {
                if let Some(owed) = self.pending(child) {
                    owed.is_settled = true;
                }
            }
            Fact::Asked { .. } | Fact::Replied { .. } => {
                for (child, wanted) in picture.changes_by(fact) {
                    if wanted.is_none_or(|it| it.may_complete()) {
                        self.ended.insert(child.clone(), now);
                    }
                    if let Some(owed) = self.pending(child) {
                        owed.allowances.insert(Allowance::SurvivorChanged);
                    }
                    self.asked.insert(child.clone(), now);
                }
            }
            _ => {}
        }
        self.check_due(now)
    }
}

#[cfg(test)]
mod tests {
    use super::{super::fixture::*, *};

    /// Returns a cluster in which `b` has superseded `a`, and `a` has handed over state 7.
    fn superseded() -> World<Absorbed> {
        let mut world = World::of(Absorbed::new(knowledge(0, 5)), &["a", "b"]);
        for host in ["a", "b"] {
            world.starts(host, 1).unwrap();
            world.readies(host, 1).unwrap();
        }
        let host = name("a");
        let run = RunId::new(1);
        let reason = "superseded";
        world.see(&Fact::StopAsked { host: host.clone(), child: child(), run, reason }).unwrap();
        let how = "ended normally".to_owned();
        world.see(&Fact::Exited { host, child: child(), run, how, exported: Some(7) }).unwrap();
        world
    }

    fn is_kept_after(world: &mut World<Absorbed>) -> bool {
        world.at(9);
        world.see(&Fact::Phase("later")).is_ok()
    }

    #[test]
    fn state_that_never_reaches_the_survivor_is_a_violation() {
        let absorbed =
            |state| Fact::Absorbed { host: name("b"), child: child(), run: RunId::new(1), state };
        assert!(!is_kept_after(&mut superseded()));
        for (state, is_kept) in [(7, true), (6, false)] {
            let mut world = superseded();
            world.see(&absorbed(state)).unwrap();
            assert_eq!(is_kept_after(&mut world), is_kept);
        }
    }

    #[test]
    fn reported_loss_or_stopped_survivor_needs_no_delivery() {
        let mut world = superseded();
        world.see(&Fact::HandoverLost { host: name("a"), child: child() }).unwrap();
        assert!(is_kept_after(&mut world), "the loss was reported");
        let mut world = superseded();
        world.stops("b", 1).unwrap();
        assert!(is_kept_after(&mut world), "the survivor stops");
        let mut world = superseded();
        world.crashes("b");
        assert!(is_kept_after(&mut world), "the survivor's member crashed");
    }
}
