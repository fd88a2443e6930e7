//! Simulates writes by strict instances to an external resource that checks fencing tokens (S2).
//!
//! Writes are delayed, so they can arrive after their instance exits or is paused, or after its
//! successor's first writes.

use std::time::Duration;

use pogo_core::id::{ChildId, RunId};

use super::{
    World,
    events::{ChildStep, Process, SimEvent},
};
use crate::trace_event::Fact;

/// Mean time between two writes of an instance.
const MEAN_INTERVAL: Duration = Duration::from_secs(3);
/// The mean network delay of a write.
const MEAN_LATENCY: Duration = Duration::from_millis(300);

impl World {
    /// Schedules an instance's next write at a random time, if it has a fencing token.
    pub(super) fn write_later(&mut self, process: Process, child: &ChildId, run: RunId) {
        let Some(up) = self.current(&process) else { return };
        let Some(found) = up.runs.get_mut(&(child.clone(), run)) else { return };
        if found.token.is_none() {
            return;
        }
        found.writes += 1;
        let purpose = format!("write {}", found.writes);
        let after = self.run_draw(&purpose, &process, child, run, MEAN_INTERVAL);
        let writes = SimEvent::Child(process, child.clone(), run, ChildStep::Writes);
        self.queue.add(self.now + after, writes);
    }

    pub(super) fn write(&mut self, process: &Process, child: &ChildId, run: RunId) {
        let Some(up) = self.current(process) else { return };
        let Some(found) = up.runs.get(&(child.clone(), run)) else { return };
        let Some(token) = found.token else { return };
        let purpose = format!("way of write {}", found.writes);
        let latency = self.run_draw(&purpose, process, child, run, MEAN_LATENCY);
        self.record(Fact::Writes { host: process.host.clone(), child: child.clone(), run });
        self.queue.add(self.now + latency, SimEvent::Write(child.clone(), token));
        self.write_later(process.clone(), child, run);
    }
}
