//! Reads the alarms and states that earlier formats store outside the history.
//!
//! # The record `alarm/<id>` (R35)
//!
//! 0.3.0 stores an alarm only in this record. Later releases up to 0.8.0 copy the alarm of the winning entry there. In all
//! releases, the record decides in two cases:
//!
//! * The winning entry has no alarm field, or there is no entry.
//! * The record is not a copy, and was written after the entry's last alarm change.
//!
//! This release stores no alarm there. It deletes a record that the history contradicts, because that alarm would return
//! if the entry were lost.

use super::{
    forks::send_fork,
    record_write::{merge_and_put, put_if_newer},
};
use crate::{
    history::{Alarm, Delivery, Entry, Life},
    id::{BootId, Kind},
    membership::Gone,
    node::{
        child::{ChildView, Effect},
        send_queue::ChildWrite,
        wire::{AlarmRecord, RecordError, alarm_key, from_json, to_json},
    },
    record::{Record, Stage, Stamp, Version},
    time::WallTime,
};

/// The author of every copy and of its deletion. No process has this id.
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

    fn due_time(&self) -> Option<WallTime> {
        Some(self.value.as_ref()?.at)
    }

    fn to_record(&self) -> Option<Record> {
        let value = self.value.as_ref().map(to_json).transpose().ok()?;
        Some(Record { stamp: self.stamp, value })
    }

    /// Returns whether the record has no alarm of an earlier life or another kind.
    fn is_current(&self, kind: &Kind, life: Life) -> bool {
        self.value
            .as_ref()
            .is_none_or(|record| record.kind == *kind && !life.has_outlived(record.spec))
    }

    /// Returns the alarm of this record, if it replaces the alarm `in_history`.
    pub(super) fn overrule(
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

    /// Returns the tombstone that replaces this record, because the history has `alarm`. It overrules no entry.
    fn deletion(&self, alarm: Alarm) -> Record {
        // 0.8.0 stamps its next copy above this, so the clock value need not be current.
        let hlc = alarm.changed.max(self.stamp.version.hlc.saturating_add(1));
        let version = Version::of(hlc, COPY_AUTHOR, None);
        Record { stamp: Stamp { version, stage: Stage::Live }, value: None }
    }
}

impl crate::node::child::Child {
    /// Returns the record if it has a change that the history lacks.
    pub(in crate::node) fn alarm_outside_history(&self) -> Option<Record> {
        let copy = self.alarm_copy()?;
        let kind = &self.live_spec()?.0.kind;
        let in_history = self.alarm_in_history(kind).unwrap_or_default();
        copy.to_record().filter(|_| self.stored_alarm(kind).at != in_history.at)
    }
}

/// Deletes the record in the background, if its alarm has been cancelled, handled or replaced.
///
/// A record that equals the history stays. An owner of 0.8.0 would write it again at once.
pub(super) fn delete_stale_alarm_copy(view: &mut ChildView<'_>) {
    let child = &*view.child;
    let Some(((spec, _), copy)) = child.live_spec().zip(child.alarm_copy()) else { return };
    let alarm = child.stored_alarm(&spec.kind);

    if copy.is_current(&spec.kind, child.life())
        && copy.due_time().is_some_and(|at| Some(at) != alarm.at)
    {
        let tombstone = copy.deletion(alarm);
        merge_and_put(view, alarm_key(view.id), tombstone, ChildWrite::Background);
    }
}

pub(in crate::node) fn replace_alarm_copy(view: &mut ChildView<'_>, copy: Option<AlarmCopy>) {
    view.child.set_alarm_copy(copy);
    view.push(Effect::Changed);
}

/// Drops a record that a snapshot lacks. If the store has lost data, writes the record back instead (R15).
pub(in crate::node) fn sweep_alarm_copy(view: &mut ChildView<'_>, gone: &Gone) {
    let Some(copy) = view.child.alarm_copy() else { return };
    let is_missing = gone.shared(&alarm_key(view.id));
    // Only the records of ended children are collected, so a missing alarm of a live child has been lost.
    if gone.rolled_back() || (is_missing && view.child.latest_alarm().at.is_some()) {
        if let Some(record) = copy.to_record() {
            put_if_newer(view, alarm_key(view.id), record, ChildWrite::Background);
        }
    } else if is_missing {
        replace_alarm_copy(view, None);
    }
}

/// Turns a state record that is addressed to this member into a fork. 0.2.0 passes on a superseded state in this way.
pub(super) fn receive_state(view: &mut ChildView<'_>, record: &Record) {
    if let Some(entry) = Entry::read_addressed(record) {
        send_fork(view, &entry, view.member.boot, Delivery::ADDRESSED);
    }
}
