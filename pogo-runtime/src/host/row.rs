//! What the host knows about a stored row, and how it derives the row's due time (R46).

use std::time::Duration;

use bytes::Bytes;
use pogo_core::{
    id::BootId,
    membership::rows::{Expected, LoadedRow, RowChange, RowEpoch, RowStatus, Tag},
    mutant::is_mutated,
    time::WallTime,
};
use serde::{Deserialize, Serialize};

use super::OutboxStatus;

/// The flag of a row whose latest run has failed.
pub(crate) const FAILING: u16 = 1;
pub(crate) const PAUSED: u16 = 2;
pub(crate) const QUARANTINED: u16 = 4;
/// The flag of a row that only retains a replaced state.
pub(crate) const FORK: u16 = 8;

/// The due time of a row whose outbox needs an attempt at once. It precedes every alarm.
pub(crate) const AT_ONCE: WallTime = WallTime::from_millis(0);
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

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Pause {
    /// The row is due, so that its host stops any run and confirms the pause.
    Requested,
    Confirmed,
}

/// The host's data in a row. It is stored as JSON, unless the due time is just the alarm.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Notes {
    pub(crate) alarm: Option<WallTime>,
    pub(crate) workload: Workload,
    #[serde(skip_serializing_if = "OutboxStatus::is_default")]
    pub(crate) outbox: OutboxStatus,
    /// The number of successive runs that have failed.
    pub(crate) failures: u8,
    /// The error of the latest one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) error: Option<Box<str>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) pause: Option<Pause>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) quarantined_until: Option<WallTime>,
    /// The processes that have stored the latest strikes.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) struck_by: Vec<BootId>,
    /// The number of trials that may have crashed their member with a request or a message.
    #[serde(skip_serializing_if = "is_zero")]
    pub(crate) request_strikes: u8,
}

#[expect(clippy::trivially_copy_pass_by_ref, reason = "serde passes a reference")]
const fn is_zero(count: &u8) -> bool {
    *count == 0
}

impl Notes {
    pub(crate) fn read(status: RowStatus, stored: &[u8]) -> Self {
        let stored = Some(stored).filter(|it| !it.is_empty());
        stored
            .and_then(|it| serde_json::from_slice(it).ok())
            .unwrap_or_else(|| Self { alarm: status.due, ..Self::default() })
    }

    /// Returns the one flag that describes the row best.
    const fn flag(&self) -> u16 {
        if self.pause.is_some() {
            PAUSED
        } else if self.quarantined_until.is_some() {
            QUARANTINED
        } else if self.failures > 0 {
            FAILING
        } else {
            0
        }
    }

    fn due(&self, now: WallTime) -> Option<WallTime> {
        match self.pause {
            Some(Pause::Requested) => return Some(now),
            Some(Pause::Confirmed) => return None,
            None => {}
        }

        let due = match self.workload {
            Workload::None => self.alarm?,
            Workload::Cleanup if is_mutated("vacant row is never due") => self.alarm?,
            Workload::Outbox => self.retry_time(now).unwrap_or(AT_ONCE),
            Workload::Cleanup => self.alarm.unwrap_or_else(|| after(now, CLEANUP_DELAY)),
        };
        let due = due.max(self.quarantined_until.unwrap_or(AT_ONCE));
        if self.failures == 0 {
            return Some(due);
        }

        let delay = Duration::from_secs(2_u64.saturating_pow(self.failures.into()));
        Some(due.max(after(now, delay.min(LONGEST_POSTPONEMENT))))
    }

    /// Returns when a sender whose items have all failed must run again. It is never in the past, because that means overdue.
    fn retry_time(&self, now: WallTime) -> Option<WallTime> {
        let retry = self.outbox.retry?.at;
        Some(self.alarm.map_or(retry, |alarm| alarm.min(retry)).max(now))
    }

    fn encode(&self) -> Bytes {
        if *self == (Self { alarm: self.alarm, ..Self::default() }) {
            return Bytes::new();
        }
        serde_json::to_vec(self).unwrap_or_default().into()
    }
}

/// A row without its value.
#[derive(Debug, Clone)]
pub(crate) struct Row {
    pub(crate) expected: Expected,
    pub(crate) status: RowStatus,
    pub(crate) notes: Notes,
    /// The size of the value, or `None` if the row is missing or a tombstone. An empty value is no checkpoint.
    pub(super) bytes: Option<usize>,
}

impl Row {
    /// Returns a new row, which replaces the missing one or the tombstone `expected`.
    pub(crate) fn new(expected: Expected, notes: Notes) -> Self {
        Self { notes, ..Self::absent(expected) }
    }

    pub(super) fn unloaded() -> Self {
        Self::absent(Expected::Missing(RowEpoch::default()))
    }

    fn absent(expected: Expected) -> Self {
        Self { expected, status: RowStatus::default(), notes: Notes::default(), bytes: None }
    }

    pub(crate) fn of(loaded: &LoadedRow) -> Self {
        if matches!(loaded.expected, Expected::Missing(_))
            && is_mutated("insert ignores the horizon")
        {
            return Self::absent(Expected::Missing(RowEpoch(u64::MAX)));
        }
        let Some(contents) = &loaded.contents else { return Self::absent(loaded.expected) };

        let notes = Notes::read(loaded.status, &contents.notes);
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

    pub(crate) fn has_same_notes(&self, other: &Self) -> bool {
        self.notes == other.notes && self.status.strikes == other.status.strikes
    }

    /// Removes everything that the host knows about the entity, so that the row only waits for its deletion.
    pub(crate) fn clear(&mut self) {
        self.notes = Notes { workload: Workload::Cleanup, ..Notes::default() };
        self.status.strikes = 0;
    }

    pub(super) fn is_due(&self, now: WallTime) -> bool {
        self.status.due.is_some_and(|it| it <= now)
    }

    /// Returns the write of this row's notes and strikes, and the row after it. Without a `value`, the stored one stays.
    pub(crate) fn write(self, tag: Tag, value: Option<Bytes>, now: WallTime) -> (RowChange, Self) {
        let due = self.notes.due(now);
        self.write_due_at(tag, value, due)
    }

    /// Like [`write`](Self::write), with a due time that does not follow from the notes.
    pub(super) fn write_due_at(
        self,
        tag: Tag,
        value: Option<Bytes>,
        due: Option<WallTime>,
    ) -> (RowChange, Self) {
        let Self { notes, status, bytes, .. } = self;
        let status = RowStatus { due, flags: notes.flag(), ..status };
        let bytes = value.as_ref().map(Bytes::len).or(bytes).unwrap_or_default();

        let change = RowChange::Write { tag, status, value, notes: notes.encode() };
        (change, Self { expected: Expected::Tag(tag), status, notes, bytes: Some(bytes) })
    }

    /// Returns the write of a tombstone, and the row after it.
    pub(super) fn tombstone(tag: Tag) -> (RowChange, Self) {
        (RowChange::Delete(tag), Self::absent(Expected::Tag(tag)))
    }
}

pub(crate) fn after(time: WallTime, delay: Duration) -> WallTime {
    let millis = u64::try_from(delay.as_millis()).unwrap_or(u64::MAX);
    WallTime::from_millis(time.as_millis().saturating_add(millis))
}

pub(crate) const fn time_until(time: WallTime, now: WallTime) -> Duration {
    Duration::from_millis(time.as_millis().saturating_sub(now.as_millis()))
}
