//! The record `alarm/<id>`, which is the only place where 0.3.0 looks for an alarm (R35).
//!
//! This release copies the alarm of the winning entry there. The record decides only if that entry has no alarm field, or
//! if a member of 0.3.0 has changed the record since.

use super::{
    commit::{Outcome, finish_commit},
    instance::{Write, WriteKind},
};
use crate::{
    id::{BootId, Kind},
    membership::Gone,
    node::{
        Feature,
        child::{Child, ChildView, Effect},
        history::Alarm,
        outbox::ChildWrite,
        wire::{AlarmRecord, RecordError, alarm_key, from_json, to_json},
    },
    record::{Record, Stage, Stamp, Version},
    spec::Handover,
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

    fn to_record(&self) -> Option<Record> {
        let value = self.value.as_ref().map(to_json).transpose().ok()?;
        Some(Record { stamp: self.stamp, value })
    }
}

impl Child {
    pub(in crate::node) fn alarm_copy(&self) -> Option<&AlarmCopy> {
        self.rare().alarm.as_ref()?.copy.as_ref()
    }

    /// Returns the record, unless it has the alarm of an earlier life or another kind.
    fn copy_for(&self, kind: &Kind) -> Option<&AlarmCopy> {
        let is_current = |it: &AlarmRecord| it.kind == *kind && !self.life().has_outlived(it.spec);
        self.alarm_copy().filter(|it| it.value.as_ref().is_none_or(is_current))
    }

    fn alarm_in_history(&self, kind: &Kind) -> Option<Alarm> {
        let head = self.state_head()?;
        head.alarm.map(|it| Alarm { at: it.at.filter(|_| head.kind == *kind), ..it })
    }

    /// Returns the stored alarm for a child of this kind.
    pub(super) fn stored_alarm(&self, kind: &Kind) -> Alarm {
        let entry = self.alarm_in_history(kind);
        let decides = |copy: &&AlarmCopy| {
            let Version { hlc, author, .. } = copy.stamp.version;
            entry.is_none_or(|it| author != COPY_AUTHOR && hlc >= it.changed)
        };
        match self.copy_for(kind).filter(decides) {
            Some(AlarmCopy { stamp, value: Some(it) }) => {
                Alarm { at: Some(it.at), changed: stamp.version.hlc }
            }
            Some(AlarmCopy { value: None, .. }) => Alarm { at: None, ..entry.unwrap_or_default() },
            None => entry.unwrap_or_default(),
        }
    }

    /// Returns the record if it has a change that the history lacks.
    #[cfg(feature = "runtime")]
    pub(in crate::node) fn alarm_outside_history(&self) -> Option<Record> {
        let (copy, kind) = (self.alarm_copy()?, &self.live_spec()?.0.kind);
        let in_history = self.alarm_in_history(kind).unwrap_or_default();
        copy.to_record().filter(|_| self.stored_alarm(kind).at != in_history.at)
    }

    /// Returns the copy of `alarm` that replaces the known record.
    fn next_copy(&self, alarm: Alarm) -> Option<Record> {
        let (kind, spec) = (self.live_spec()?.0.kind.clone(), self.life().at);
        let value = alarm.at.map(|at| to_json(&AlarmRecord { at, kind, spec })).transpose().ok()?;
        // With the current time, a late copy could replace a newer alarm that this member has not received.
        let above = self.alarm_copy().map_or(0, |it| it.stamp.version.hlc.saturating_add(1));
        let version = Version::of(alarm.changed.max(above), COPY_AUTHOR, value.as_deref());
        Some(Record { stamp: Stamp { version, stage: Stage::Live }, value })
    }
}

/// Copies the stored alarm in the background, if the record differs from it.
pub(super) fn update_copy(view: &mut ChildView<'_>) {
    let child = &*view.child;
    let Some((spec, _)) = child.live_spec() else { return };
    let alarm = child.stored_alarm(&spec.kind);
    let copied = child.copy_for(&spec.kind).and_then(|it| Some(it.value.as_ref()?.at));
    if alarm.at != copied
        && child.unacknowledged_alarm().is_none()
        && let Some(record) = child.next_copy(alarm)
    {
        super::merge_and_put(view, alarm_key(view.id), record, ChildWrite::Background);
    }
}

/// Acknowledges a commit whose entry is stored. If a member of 0.3.0 is live, an alarm change first waits for its copy.
pub(super) fn copy_and_acknowledge(view: &mut ChildView<'_>, write: Write) {
    let alarm = write.alarm.filter(|_| !view.member.members.all_support(Feature::FencedCompletion));
    if let Some((record, progress)) =
        alarm.and_then(|it| view.child.next_copy(it)).zip(view.child.progress())
    {
        progress.write = Some(Write { awaited_copy: Some(record.stamp), ..write });
        super::put_if_newer(view, alarm_key(view.id), record, ChildWrite::AlarmCopy);
    } else if let WriteKind::Commit(waiters) = &write.kind {
        if write.alarm.is_some() {
            update_copy(view);
        }
        finish_commit(view, waiters, Outcome::Stored);
    }
}

fn take_write(child: &mut Child, copy: Stamp) -> Option<Write> {
    child.progress()?.write.take_if(|it| it.awaited_copy == Some(copy))
}

/// Handles an awaited copy that the backend has stored, or has rejected permanently.
pub(in crate::node::child) fn on_copy_written(
    view: &mut ChildView<'_>,
    stamp: Stamp,
    refusal: Option<&str>,
) {
    if let Some(Write { kind: WriteKind::Commit(waiters), .. }) = take_write(view.child, stamp) {
        finish_commit(view, &waiters, refusal.map_or(Outcome::Stored, Outcome::Unknown));
    }
}

/// Repeats an awaited copy above the record of an earlier holder. It must not replace the alarm of a successor.
pub(in crate::node::child) fn on_copy_conflict(view: &mut ChildView<'_>, stamp: Stamp) {
    let overlaps = view.is_owner()
        && view.child.local().is_some_and(|it| it.spec().handover == Handover::StartFirst);
    if view.child.is_held_elsewhere() && !overlaps {
        on_copy_written(view, stamp, Some("another instance has set a newer alarm"));
    } else if let Some(write) = take_write(view.child, stamp) {
        copy_and_acknowledge(view, write);
    }
}

pub(in crate::node) fn replace_alarm_copy(view: &mut ChildView<'_>, copy: Option<AlarmCopy>) {
    view.child.track_alarm(|it| it.copy = copy);
    view.push(Effect::Changed);
}

/// Drops a record that a snapshot lacks. If the store has lost data, writes the record back instead (R15).
pub(in crate::node) fn sweep_alarm_copy(view: &mut ChildView<'_>, gone: &Gone) {
    let Some(copy) = view.child.alarm_copy() else { return };
    let is_missing = gone.shared(&alarm_key(view.id));
    // Only the records of ended children are collected, so a missing alarm of a live child has been lost.
    if gone.rolled_back() || (is_missing && view.child.latest_alarm().at.is_some()) {
        if let Some(record) = copy.to_record() {
            super::put_if_newer(view, alarm_key(view.id), record, ChildWrite::Background);
        }
    } else if is_missing {
        replace_alarm_copy(view, None);
    }
}
