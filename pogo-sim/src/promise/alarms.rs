//! An alarm fires, but never early, and never after it has been replaced or cancelled.

use std::collections::{BTreeMap, BTreeSet};

use pogo_core::time::WallTime;

use super::UserEvent;

/// The alarm of one child.
#[derive(Debug, Default)]
pub(super) struct Alarm {
    /// The changes by their number, from the latest acknowledged one on.
    changes: BTreeMap<u64, Option<WallTime>>,
    acknowledged: Option<u64>,
    fired: BTreeSet<WallTime>,
}

impl Alarm {
    pub(super) fn record(&mut self, event: &UserEvent) {
        match *event {
            UserEvent::AlarmChanged(number, due) => _ = self.changes.insert(number, due),
            UserEvent::AlarmAcknowledged(number) => {
                self.changes = self.changes.split_off(&number);
                self.acknowledged = self.acknowledged.max(Some(number));
            }
            UserEvent::AlarmFired { due, .. } => _ = self.fired.insert(due),
            _ => {}
        }
    }

    pub(super) fn check(&self, event: &UserEvent, is_durable: bool) -> Result<(), String> {
        let UserEvent::AlarmFired { due, clock } = *event else { return Ok(()) };

        if clock < due {
            return Err(format!("an alarm fires early, at {clock:?} instead of {due:?}"));
        }
        if is_durable && !self.changes.values().any(|time| *time == Some(due)) {
            return Err(format!("a replaced alarm fires, which was due at {due:?}"));
        }
        Ok(())
    }

    /// Checks that the alarm has fired, if it is due at `clock` and no later change may have replaced it.
    pub(super) fn check_fired(&self, clock: WallTime) -> Result<(), String> {
        let Some((number, Some(due))) = self.changes.last_key_value() else { return Ok(()) };

        if Some(*number) == self.acknowledged && *due <= clock && !self.fired.contains(due) {
            return Err(format!("the acknowledged alarm has not fired, which was due at {due:?}"));
        }
        Ok(())
    }
}
