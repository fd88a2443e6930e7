//! The record `alarm/<id>`, which is the only place where 0.3.0 looks for an alarm (R35).
//!
//! This release copies the alarm of the winning entry there. The record decides only if that entry has no alarm field, or
//! if a member of 0.3.0 has changed the record since.

use crate::{
    history::{Alarm, Life},
    id::{BootId, Kind},
    node::wire::{AlarmRecord, RecordError, from_json, to_json},
    record::{Record, Stage, Stamp, Version},
    time::WallTime,
};

/// The author of every copy. No process has this id, so any other author is a member of 0.3.0.
const COPY_AUTHOR: BootId = BootId::from_random(0);

/// The newest known record `alarm/<id>`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(in crate::node) struct AlarmCopy {
    stamp: Stamp,
    /// `None` if the alarm was cancelled or handled.
    value: Option<AlarmRecord>,
}

impl AlarmCopy {
    pub(in crate::node) fn decode(record: &Record) -> Result<Self, RecordError> {
        let value = record.value.as_ref().map(|bytes| from_json(bytes)).transpose()?;
        Ok(Self { stamp: record.stamp, value })
    }

    pub(in crate::node) const fn stamp(&self) -> Stamp {
        self.stamp
    }

    pub(super) fn due_time(&self) -> Option<WallTime> {
        Some(self.value.as_ref()?.at)
    }

    pub(super) fn to_record(&self) -> Option<Record> {
        let value = self.value.as_ref().map(to_json).transpose().ok()?;
        Some(Record { stamp: self.stamp, value })
    }

    /// Returns whether the record has no alarm of an earlier life or another kind.
    pub(super) fn is_current(&self, kind: &Kind, life: Life) -> bool {
        self.value
            .as_ref()
            .is_none_or(|record| record.kind == *kind && !life.has_outlived(record.spec))
    }

    /// Returns the alarm of this record, if it replaces the alarm `in_history`.
    pub(in crate::node::child) fn overrule(
        &self,
        in_history: Option<Alarm>,
        kind: &Kind,
        life: Life,
    ) -> Option<Alarm> {
        let Version { hlc, author, .. } = self.stamp.version;
        let decides = self.is_current(kind, life)
            && in_history.is_none_or(|alarm| author != COPY_AUTHOR && hlc >= alarm.changed);
        decides.then(|| match self.due_time() {
            Some(at) => Alarm { at: Some(at), changed: hlc },
            None => Alarm { at: None, ..in_history.unwrap_or_default() },
        })
    }

    /// Returns the copy of `alarm` that replaces the `known` record.
    pub(super) fn next(
        known: Option<&Self>,
        alarm: Alarm,
        kind: Kind,
        life: Life,
    ) -> Option<Record> {
        let record = alarm.at.map(|at| AlarmRecord { at, kind, spec: life.at });
        let value = record.as_ref().map(to_json).transpose().ok()?;

        // With the current time, a late copy could replace a newer alarm that this member has not received.
        let above = known.map_or(0, |copy| copy.stamp.version.hlc.saturating_add(1));
        let version = Version::of(alarm.changed.max(above), COPY_AUTHOR, value.as_deref());
        Some(Record { stamp: Stamp { version, stage: Stage::Live }, value })
    }
}
