//! Executes the faults that follow an event.

use std::time::Duration;

use pogo_core::id::MemberName;

use super::{World, events::SimEvent};
use crate::plan::{Op, Trigger};

/// The time after which a service manager restarts a process.
const RESTART_DELAY: Duration = Duration::from_secs(1);

impl World {
    /// Schedules the oldest fault that waits for this event on `member`.
    pub(super) fn trigger(&mut self, trigger: Trigger, member: &MemberName) {
        let waiting = self.triggered_faults.iter().position(|fault| fault.trigger == trigger);
        let Some(index) = waiting.filter(|_| !self.is_healing) else { return };
        let fault = self.triggered_faults.remove(index);

        let at = self.now + fault.delay;
        let member = member.clone();
        if let Some(lasts) = fault.pause {
            self.queue.add(at, SimEvent::Op(Op::Pause { member, lasts }));
        } else {
            self.queue.add(at + RESTART_DELAY, SimEvent::Restart(member.clone()));
            self.queue.add(at, SimEvent::Op(Op::Crash { member, silent: false }));
        }
    }
}
