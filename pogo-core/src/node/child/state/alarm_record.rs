//! The local copy of a child's alarm record (R35).

use crate::{
    id::{BootId, RunId},
    node::{
        child::Child,
        wire::{AlarmRecord, RecordError, from_json, to_json},
    },
    record::{Record, Stage, Stamp, Version},
    time::WallTime,
};

/// The newest known alarm record of a child.
#[derive(Debug, Clone)]
pub(in crate::node) struct Alarm {
    stamp: Stamp,
    /// `None` if the alarm was cancelled or handled.
    pub(super) value: Option<AlarmRecord>,
    /// The local run that has been notified of this alarm.
    pub(super) delivered_to: Option<RunId>,
}

impl Alarm {
    pub(in crate::node) fn decode(record: &Record) -> Result<Self, RecordError> {
        let value = record.value.as_ref().map(|bytes| from_json(bytes)).transpose()?;
        Ok(Self { stamp: record.stamp, value, delivered_to: None })
    }

    pub(in crate::node) const fn stamp(&self) -> Stamp {
        self.stamp
    }

    /// Returns the number by which a run refers to this alarm.
    pub(super) const fn number(&self) -> u64 {
        self.stamp.version.hlc
    }

    pub(in crate::node) fn to_record(&self) -> Option<Record> {
        let value = self.value.as_ref().map(to_json).transpose().ok()?;
        Some(Record { stamp: self.stamp, value })
    }

    /// Returns the tombstone that marks this alarm as handled. It sorts directly above the alarm, so a delayed write
    /// cannot remove a later one.
    pub(in crate::node) fn handled(&self) -> Record {
        let Version { hlc, author, .. } = self.stamp.version;
        let author = BootId::from_random(author.bits().saturating_add(1));
        let stamp = Stamp { version: Version::of(hlc, author, None), stage: Stage::Live };
        Record { stamp, value: None }
    }
}

impl Child {
    pub(in crate::node) fn alarm(&self) -> Option<&Alarm> {
        self.rare().alarm.as_deref()
    }

    /// Returns the due time of the alarm, unless it belongs to an earlier life or another kind.
    pub(in crate::node) fn alarm_time(&self) -> Option<WallTime> {
        let value = self.alarm()?.value.as_ref()?;
        let (spec, _) = self.live_spec()?;
        (spec.kind == value.kind && !self.life().has_outlived(value.spec)).then_some(value.at)
    }

    pub(in crate::node) fn is_alarm_due(&self, now: WallTime) -> bool {
        self.alarm_time().is_some_and(|at| at <= now)
    }
}
