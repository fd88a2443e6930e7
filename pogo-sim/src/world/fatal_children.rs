//! Children that crash their member some time after they become ready (R11).

use std::{collections::BTreeMap, time::Duration};

use pogo_core::id::{BootId, ChildId, MemberName, RunId};

use super::{
    World,
    events::{ChildStep, Process, SimEvent},
};
use crate::plan::Op;

/// The number of member crashes from which the start of a child may be delayed (R11).
const DELAYING_CRASHES: usize = 4;
/// A child that has run for longer than this is no suspect (R11).
const LONGEST_RUN: Duration = Duration::from_secs(90);

#[derive(Debug, Default)]
pub(super) struct FatalChildren {
    /// How long each fatal child runs before it crashes its member.
    lifetimes: BTreeMap<ChildId, Duration>,
    /// The processes that crashed while they ran each child, with their names.
    crashes: BTreeMap<ChildId, BTreeMap<BootId, MemberName>>,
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

    /// Counts the crash of a member against the children that it runs, once they may be delayed for it.
    pub(super) fn suspect_children(&mut self, name: &MemberName) {
        for (child, instances) in &self.picture.instances {
            let Some(instance) = instances.iter().find(|it| it.host == *name) else { continue };
            // A member measures the run from the report that it has seen last, which may have been delayed.
            let seen_by = instance.ready.unwrap_or(self.now).max(self.picture.disturbed);
            if self.now > seen_by + LONGEST_RUN + self.options.detection {
                continue;
            }
            let crashes = self.fatal.crashes.entry(child.clone()).or_default();
            crashes.insert(instance.boot, name.clone());
            if crashes.len() >= DELAYING_CRASHES && crashes.values().any(|it| it != name) {
                self.picture.strikes.entry(child.clone()).or_default().extend(crashes.keys());
            }
        }
    }
}
