//! S28: an alarm is delivered at or after its time on the holder's wall clock, and only to the life that set it (R35).
//!
//! In steady state, a child's last change has been delivered if it is an acknowledged alarm and is overdue. That is not
//! required if:
//! * The child has no running instance, or may have ended since the alarm was set.
//! * Changes by two processes were concurrent, so that either may win.
//! * The process that set the alarm has since reported that a history of the child has lost (R9).
//! * The write may have been lost with its members or with the store's data.

use std::collections::BTreeMap;

use pogo_core::{
    id::{BootId, ChildId},
    time::{Timestamp, WallTime},
};

use super::{
    Allowance, Allowances, Counted, Law, Ledger, Violation,
    knowledge::{AckedWrite, Knowledge},
};
use crate::{
    observation::Observation, observed_state::Picture, oracle::Change, plan::BackendKind,
    steady_state::Rest, trace_event::Fact,
};

#[derive(Debug)]
pub(super) struct Alarms {
    ledger: Ledger,
    knowledge: Knowledge,
    backend: BackendKind,
    children: BTreeMap<ChildId, History>,
    clocks: BTreeMap<BootId, WallTime>,
    /// Whether some process is outside the checked cluster, so that its writes may never arrive.
    has_outsider: bool,
}

/// The changes to one child's alarm.
#[derive(Debug, Default)]
struct History {
    changes: Vec<AlarmWrite>,
    /// How many of `changes` belong to lives that have ended.
    ended: usize,
    /// The reasons why an earlier change may win against the last one.
    conflicts: Allowances,
    /// Whether a process has exited that may have had the only copy of the last change.
    may_be_lost: bool,
    /// Whether the writer of the last change has since reported a losing history. The alarm is part of its history.
    is_on_fork: bool,
}

#[derive(Debug)]
struct AlarmWrite {
    by: BootId,
    number: u64,
    requested: Timestamp,
    /// The due time, or `None` for a cancellation.
    at: Option<WallTime>,
    acked: Option<AckedWrite>,
    is_delivered: bool,
}

impl Alarms {
    pub(super) fn new(knowledge: Knowledge, backend: BackendKind) -> Self {
        let children = BTreeMap::new();
        let clocks = BTreeMap::new();
        Self {
            ledger: Ledger::default(),
            knowledge,
            backend,
            children,
            clocks,
            has_outsider: false,
        }
    }

    fn on_request(&mut self, child: &ChildId, write: AlarmWrite, picture: &Picture) {
        let history = self.children.entry(child.clone()).or_default();
        let is_known = |it: &AckedWrite| self.knowledge.must_have(write.by, it, picture);
        let previous = history.changes.last().filter(|it| it.by != write.by);
        let is_ordered = previous
            .is_none_or(|it| !history.may_be_lost && it.acked.as_ref().is_some_and(is_known));
        if !is_ordered || picture.of(child).len() > 1 {
            history.conflicts.insert(Allowance::ForkedHistory);
        }
        history.is_on_fork = false;
        history.changes.push(write);
    }

    fn on_fork_reported(&mut self, child: &ChildId, by: BootId) {
        if let Some(history) = self.children.get_mut(child) {
            history.is_on_fork |= history.changes.last().is_some_and(|it| it.by == by);
        }
    }

    fn on_delivery(
        &mut self,
        child: &ChildId,
        at: WallTime,
        picture: &Picture,
    ) -> Result<(), Violation> {
        let history = self.children.entry(child.clone()).or_default();
        let mut is_valid = false;
        let mut has_fault = false;
        for (index, write) in history.changes.iter_mut().enumerate() {
            if write.at == Some(at) {
                write.is_delivered = true;
                is_valid |= index >= history.ended;
                has_fault |= !self.knowledge.is_stable_since(write.requested, picture);
            }
        }
        if self.ledger.accepts(is_valid, Allowance::MissedStop.when(has_fault && history.ended > 0))
        {
            return Ok(());
        }
        self.broken(Some(child), format_args!("this life has not set the alarm for {at:?}"))
    }

    fn suspect_data_loss(&mut self) {
        for history in self.children.values_mut() {
            history.conflicts.insert(Allowance::DataLoss);
        }
    }

    /// Returns the due time of an alarm that the child should have received.
    fn overdue(&self, child: &ChildId, history: &History, rest: &Rest<'_>) -> Option<WallTime> {
        let last = history.changes.last().filter(|it| it.acked.is_some())?;
        let holder = rest.picture.of(child).iter().find(|it| it.is_running())?;
        let wall = *self.clocks.get(&holder.boot)?;
        let may_end = |it: &Change| it.wanted.is_none_or(|plan| plan.may_complete());
        let due = last.at.filter(|at| *at <= wall)?;
        let may_have_ended =
            rest.oracle.is_declared(child) || rest.oracle.changes(child).iter().any(may_end);
        let allowances = history.conflicts
            | Allowance::ForkedHistory.when(history.is_on_fork)
            | Allowance::UnreplicatedWrite.when(self.has_outsider || history.may_be_lost)
            | Allowance::EndedChild.when(may_have_ended);
        (!self.ledger.accepts(last.is_delivered, allowances)).then_some(due)
    }
}

impl Counted for Alarms {
    fn ledger(&self) -> &Ledger {
        &self.ledger
    }
}

impl Law for Alarms {
    fn name(&self) -> &'static str {
        "S28 alarms"
    }

    fn on_fact(&mut self, now: Timestamp, fact: &Fact, picture: &Picture) -> Result<(), Violation> {
        self.knowledge.record(now, fact, picture);
        match fact {
            Fact::Abandoned { .. } | Fact::Twin { .. } => self.has_outsider = true,
            Fact::DataLost { .. } => self.suspect_data_loss(),
            // A store has only one history.
            Fact::HandoverLost { host, child } if self.backend != BackendKind::Store => {
                if let Some(process) = picture.hosts.get(host) {
                    self.on_fork_reported(child, process.boot);
                }
            }
            // The process may have had the last copy of a write.
            Fact::Crashed { .. } | Fact::Stopped { .. }
                if self.backend == BackendKind::Gossip || picture.divided =>
            {
                self.children.values_mut().for_each(|it| it.may_be_lost = true);
            }
            _ => {}
        }
        Ok(())
    }

    fn on_observation(
        &mut self,
        now: Timestamp,
        observation: &Observation,
        picture: &Picture,
    ) -> Result<(), Violation> {
        match observation {
            Observation::AlarmRequested { child, boot, number, at } => {
                let by = *boot;
                let number = *number;
                let at = *at;
                let write =
                    AlarmWrite { by, number, requested: now, at, acked: None, is_delivered: false };
                self.on_request(child, write, picture);
            }
            Observation::AlarmAcked(child, number) => {
                if let Some(history) = self.children.get_mut(child)
                    && let Some(last) = history.changes.last_mut().filter(|it| it.number == *number)
                {
                    history.may_be_lost = false;
                    last.acked = Some(AckedWrite::new(last.by, now, picture));
                }
            }
            Observation::AlarmDelivered { child, at, wall } => {
                if wall < at {
                    let what = format_args!("the alarm for {at:?} was delivered at {wall:?}");
                    return self.broken(Some(child), what);
                }
                return self.on_delivery(child, *at, picture);
            }
            Observation::LifeEnded(child) => {
                if let Some(history) = self.children.get_mut(child) {
                    history.ended = history.changes.len();
                }
            }
            // The snapshot has the alarm of the life that is revived.
            Observation::Restoring { child, revived: Some(_), .. } => {
                if let Some(history) = self.children.get_mut(child) {
                    history.ended = 0;
                }
            }
            Observation::WallClock(boot, wall) => {
                self.clocks.insert(*boot, *wall);
            }
            Observation::WritesLost => self.suspect_data_loss(),
            _ => {}
        }
        Ok(())
    }

    fn at_rest(&mut self, _: Timestamp, rest: &Rest<'_>) -> Result<(), Violation> {
        for (child, history) in &self.children {
            if let Some(at) = self.overdue(child, history, rest) {
                let what = format_args!("the acknowledged alarm for {at:?} was not delivered");
                return self.broken(Some(child), what);
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::{super::fixture::*, *};

    const DUE: WallTime = WallTime::from_millis(100);

    fn with_alarm() -> World<Alarms> {
        let mut world = World::of(Alarms::new(knowledge(1, 5), BackendKind::Hub), &["a"]);
        world.at(60);
        world.starts("a", 1).unwrap();
        world.readies("a", 1).unwrap();
        let child = child();
        let boot = boot("a");
        world
            .observe(&Observation::AlarmRequested { child, boot, number: 1, at: Some(DUE) })
            .unwrap();
        world
    }

    fn delivers(world: &mut World<Alarms>, millis: u64) -> Result<(), Violation> {
        let wall = WallTime::from_millis(millis);
        world.observe(&Observation::AlarmDelivered { child: child(), at: DUE, wall })
    }

    #[test]
    fn delivery_before_the_due_time_or_to_a_later_life_is_a_violation() {
        let mut world = with_alarm();
        assert!(delivers(&mut world, 99).is_err());
        delivers(&mut world, 100).unwrap();
        world.observe(&Observation::LifeEnded(child())).unwrap();
        assert!(delivers(&mut world, 101).is_err());
    }

    #[test]
    fn reported_fork_excuses_only_an_earlier_alarm() {
        let mut world = with_alarm();
        world.observe(&Observation::WallClock(boot("a"), DUE)).unwrap();
        world.observe(&Observation::AlarmAcked(child(), 1)).unwrap();
        world.see(&Fact::HandoverLost { host: name("a"), child: child() }).unwrap();
        world.rests().unwrap();

        let again = Observation::AlarmRequested {
            child: child(),
            boot: boot("a"),
            number: 2,
            at: Some(DUE),
        };
        world.observe(&again).unwrap();
        world.observe(&Observation::AlarmAcked(child(), 2)).unwrap();
        assert!(world.rests().is_err());
    }

    #[test]
    fn acknowledged_alarm_must_be_delivered_once_it_is_due() {
        let mut world = with_alarm();
        world.observe(&Observation::WallClock(boot("a"), DUE)).unwrap();
        world.rests().unwrap();
        world.observe(&Observation::AlarmAcked(child(), 1)).unwrap();
        assert!(world.rests().is_err());
        delivers(&mut world, 100).unwrap();
        world.rests().unwrap();
    }
}
