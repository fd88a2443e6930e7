//! What the host knows about a stored row, and how it derives the row's due time (R46).

use std::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::{
    membership::rows::{Expected, LoadedRow, RowChange, RowEpoch, RowStatus, Tag},
    mutant::is_mutated,
    time::WallTime,
};

/// The flag of a row whose latest run has failed.
const FAILING: u16 = 1;
/// The due time of a row with an outbox. It precedes every alarm.
pub(super) const AT_ONCE: WallTime = WallTime::from_millis(0);
/// When a vacant row is woken, in case its own run has not deleted it.
const CLEANUP_DELAY: Duration = Duration::from_secs(60);
const LONGEST_POSTPONEMENT: Duration = Duration::from_secs(300);

/// The work that a checkpoint needs apart from its alarm. The host does not decode checkpoints, so the entity reports this.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Workload {
    /// No work is pending.
    #[default]
    None,
    /// The outbox must be delivered.
    Outbox,
    /// The entity has neither a state nor messages, so its row must be deleted eventually.
    Cleanup,
}

/// The host's data in a row. It is stored as JSON, unless the due time is just the alarm.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Notes {
    pub(super) alarm: Option<WallTime>,
    pub(super) workload: Workload,
    /// The number of successive runs that have failed.
    pub(super) failures: u8,
}

impl Notes {
    fn due(self, now: WallTime) -> Option<WallTime> {
        let due = match self.workload {
            Workload::None => self.alarm?,
            Workload::Cleanup if is_mutated("vacant row is never due") => self.alarm?,
            Workload::Outbox => AT_ONCE,
            Workload::Cleanup => self.alarm.unwrap_or_else(|| after(now, CLEANUP_DELAY)),
        };
        if self.failures == 0 {
            return Some(due);
        }

        let delay = Duration::from_secs(2_u64.saturating_pow(self.failures.into()));
        Some(due.max(after(now, delay.min(LONGEST_POSTPONEMENT))))
    }

    fn encode(self) -> Bytes {
        if self == (Self { alarm: self.alarm, ..Self::default() }) {
            return Bytes::new();
        }
        serde_json::to_vec(&self).unwrap_or_default().into()
    }
}

/// A row without its value.
#[derive(Debug, Clone, Copy)]
pub(super) struct Row {
    pub(super) expected: Expected,
    pub(super) status: RowStatus,
    pub(super) notes: Notes,
    /// The size of the value, or `None` if the row is missing or a tombstone.
    pub(super) bytes: Option<usize>,
}

impl Row {
    pub(super) fn unloaded() -> Self {
        Self::absent(Expected::Missing(RowEpoch::default()))
    }

    fn absent(expected: Expected) -> Self {
        Self { expected, status: RowStatus::default(), notes: Notes::default(), bytes: None }
    }

    pub(super) fn of(loaded: &LoadedRow) -> Self {
        if matches!(loaded.expected, Expected::Missing(_))
            && is_mutated("insert ignores the horizon")
        {
            return Self::absent(Expected::Missing(RowEpoch(u64::MAX)));
        }
        let Some(contents) = &loaded.contents else { return Self::absent(loaded.expected) };

        let stored = Some(&contents.notes).filter(|it| !it.is_empty());
        let notes = stored
            .and_then(|it| serde_json::from_slice(it).ok())
            .unwrap_or_else(|| Notes { alarm: loaded.status.due, ..Notes::default() });
        let bytes = Some(contents.value.len());
        Self { expected: loaded.expected, status: loaded.status, notes, bytes }
    }

    pub(super) const fn exists(&self) -> bool {
        self.bytes.is_some()
    }

    /// Returns whether the row only waits for its deletion.
    pub(super) fn is_vacant(&self) -> bool {
        self.notes.workload == Workload::Cleanup && self.notes.alarm.is_none()
    }

    pub(super) fn is_due(&self, now: WallTime) -> bool {
        self.status.due.is_some_and(|it| it <= now)
    }

    /// Returns a write, and the row after it. Without a `value`, the stored one stays.
    pub(super) fn write(
        &self,
        tag: Tag,
        notes: Notes,
        value: Option<Bytes>,
        now: WallTime,
    ) -> (RowChange, Self) {
        let failing = if notes.failures > 0 { FAILING } else { 0 };
        let flags = (self.status.flags & !FAILING) | failing;
        let status = RowStatus { due: notes.due(now), flags, ..self.status };

        let bytes = value.as_ref().map(Bytes::len).or(self.bytes);
        let row = Self { expected: Expected::Tag(tag), status, notes, bytes };
        (RowChange::Write { tag, status, value, notes: notes.encode() }, row)
    }

    /// Returns the write of a tombstone, and the row after it.
    pub(super) fn tombstone(tag: Tag) -> (RowChange, Self) {
        (RowChange::Delete(tag), Self::absent(Expected::Tag(tag)))
    }
}

pub(super) fn after(time: WallTime, delay: Duration) -> WallTime {
    let millis = u64::try_from(delay.as_millis()).unwrap_or(u64::MAX);
    WallTime::from_millis(time.as_millis().saturating_add(millis))
}

pub(super) const fn time_until(time: WallTime, now: WallTime) -> Duration {
    Duration::from_millis(time.as_millis().saturating_sub(now.as_millis()))
}
