//! Children that crash their member some time after they become ready (R11).

use std::{collections::BTreeMap, time::Duration};

use pogo_core::id::{ChildId, MemberName, RunId};

use super::{
    World,
    events::{ChildStep, Process, SimEvent},
};
use crate::plan::Op;

#[derive(Debug, Default)]
pub(super) struct FatalChildren {
    /// How long each fatal child runs before it crashes its member.
    lifetimes: BTreeMap<ChildId, Duration>,
}

impl World {
    pub(super) fn make_fatal(&mut self, child: ChildId, after: Duration) {
        self.fatal.lifetimes.insert(child, after);
    }

    /// Schedules the crash, if the run that has become ready is that of a fatal child.
    pub(super) fn plan_fatal_step(&mut self, process: &Process, child: &ChildId, run: RunId) {
        let Some(after) = self.fatal.lifetimes.get(child) else { return };
        let percent = 80 + self.draws.below("fatal", child.as_str(), self.now.as_nanos(), 41);
        let at = self.now + *after * u32::try_from(percent).unwrap_or(100) / 100;
        let event = SimEvent::Child(process.clone(), child.clone(), run, ChildStep::EndsProcess);
        self.queue.add(at, event);
    }

    /// Crashes a member, and restarts it as a service manager would.
    pub(super) fn end_process_of_fatal_child(&mut self, name: &MemberName) {
        if self.is_healing {
            return;
        }
        self.crash(name, false);
        let millis = 1_000 + self.draws.below("restart", name.as_str(), self.now.as_nanos(), 1_000);
        let at = self.now + Duration::from_millis(millis);
        self.queue.add(at, SimEvent::Restart(name.clone()));
    }

    /// Restarts a member that a child has crashed. After the plan, healing decides which members run.
    pub(super) fn restart_crashed(&mut self, name: MemberName) {
        if !self.is_healing {
            self.operate(Op::Boot(name));
        }
    }
}
