//! Simulated children that set, replace, cancel and handle alarms (R35).

use std::{collections::BTreeMap, time::Duration};

use pogo_core::{
    id::{ChildId, MemberName, RunId},
    node::{AlarmChange, Input},
    time::WallTime,
};

use super::{
    World,
    events::{ChildStep, Process, SimEvent},
};
use crate::{plan::Op, promise::UserEvent};

/// The shortest time between two changes, so that a mean of zero cannot stop virtual time.
const MIN_INTERVAL: Duration = Duration::from_millis(10);
/// The mean time that an instance takes to handle an alarm.
const HANDLING_TIME: Duration = Duration::from_millis(50);
/// The share of changes that cancel the alarm, per mille.
const CANCELS: u32 = 200;

/// The children that use alarms.
#[derive(Debug, Default)]
pub(super) struct Alarms {
    /// The mean delay of each child's alarms.
    delays: BTreeMap<ChildId, Duration>,
    /// The number of changes so far, which is also the sequence number of the latest one.
    changes: u64,
}

/// An instance's action on its alarm.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum AlarmStep {
    Changes,
    /// The instance has handled the alarm with this number.
    Handled(u64),
}

impl World {
    /// Makes each running instance of `child` change its alarm, and schedules the next change.
    pub(super) fn change_alarms(&mut self, child: ChildId, every: Duration) {
        if self.is_healing {
            return;
        }
        self.alarms.delays.insert(child.clone(), every);
        let running = self.picture.of(&child).iter().filter(|it| it.is_running());
        let runs: Vec<_> =
            running.filter_map(|it| Some((self.process(&it.host)?.0, it.run))).collect();
        for (process, run) in runs {
            let step = ChildStep::Alarm(AlarmStep::Changes);
            self.dispatch(SimEvent::Child(process, child.clone(), run, step));
        }
        let counter = self.now.as_nanos();
        let after = self.draws.exponential("alarm change", child.as_str(), counter, every);
        let next = SimEvent::Op(Op::Alarm { child, every });
        self.queue.add(self.now + after.max(MIN_INTERVAL), next);
    }

    pub(super) fn alarm_step(
        &mut self,
        process: &Process,
        child: &ChildId,
        run: RunId,
        step: AlarmStep,
    ) {
        // Real children manage their own alarms.
        if self.current(process).is_none_or(|up| up.real.is_some()) {
            return;
        }

        let host = &process.host;
        let child = child.clone();
        if let AlarmStep::Handled(number) = step {
            return self.handle(
                host,
                "handled alarm",
                Input::ChildHandledAlarm { child, run, number },
            );
        }
        self.alarms.changes += 1;
        let number = self.alarms.changes;
        let mean = self.alarms.delays.get(&child).copied().unwrap_or_default();
        let delay = self.draws.exponential("alarm delay", child.as_str(), number, mean);
        let delay = u64::try_from(delay.as_millis()).unwrap_or(u64::MAX);
        let due = WallTime::from_millis(self.clock(host).wall.as_millis().saturating_add(delay));
        let cancels = self.draws.chance("alarm cancelled", child.as_str(), number, CANCELS);
        let at = (!cancels).then_some(due);
        self.show_in_run(host, &child, run, |_| UserEvent::AlarmChanged(number, at));
        let change = at.map_or(AlarmChange::Cancel, AlarmChange::At);
        self.handle(host, "sets alarm", Input::ChildSetsAlarm { child, run, number, change });
    }

    /// Executes `AlarmDue`.
    pub(super) fn alarm_due(
        &mut self,
        host: &MemberName,
        child: ChildId,
        run: RunId,
        number: u64,
        at: WallTime,
    ) {
        let Some((process, _)) = self.process(host) else { return };
        let wall = self.clock(host).wall;
        self.show_in_run(host, &child, run, |_| UserEvent::AlarmFired { due: at, clock: wall });

        let after = self.draws.exponential("alarm handled", child.as_str(), number, HANDLING_TIME);
        let step = ChildStep::Alarm(AlarmStep::Handled(number));
        self.queue.add(self.now + after, SimEvent::Child(process, child, run, step));
    }

    /// Returns whether an alarm must wake `child` without a call: every member considers it due and knows an owner.
    pub(super) fn must_wake_by_alarm(&self, child: &ChildId) -> bool {
        self.expected_hosts().filter_map(|host| self.process(host)).all(|(_, up)| {
            let node = up.node.inspect();
            let wall = up.clock.read(self.now).wall;
            node.is_ready()
                && node.owner(child).is_some()
                && node.alarm(child).is_some_and(|at| at <= wall)
        })
    }
}
