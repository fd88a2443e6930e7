//! Keeps the record `alarm/<id>` equal to the alarm in the history, for members of 0.3.0 (R35).

use super::{
    super::{
        machines::Write,
        record_write::{merge_and_put, put_if_newer},
    },
    alarm_copy::AlarmCopy,
};
use crate::{
    history::Alarm,
    membership::Gone,
    node::{
        Feature,
        child::{Child, ChildView, Effect},
        send_queue::ChildWrite,
        wire::alarm_key,
    },
    record::Record,
};

impl Child {
    /// Returns the record if it has a change that the history lacks.
    #[cfg(feature = "runtime")]
    pub(in crate::node) fn alarm_outside_history(&self) -> Option<Record> {
        let copy = self.alarm_copy()?;
        let kind = &self.live_spec()?.0.kind;
        let in_history = self.alarm_in_history(kind).unwrap_or_default();
        copy.to_record().filter(|_| self.stored_alarm(kind).at != in_history.at)
    }

    fn next_copy(&self, alarm: Alarm) -> Option<Record> {
        AlarmCopy::next(self.alarm_copy(), alarm, self.live_spec()?.0.kind.clone(), self.life())
    }
}

/// Copies the stored alarm in the background, if the record differs from it.
pub(in crate::node::child) fn update_copy(view: &mut ChildView<'_>) {
    let child = &*view.child;
    let Some((spec, _)) = child.live_spec() else { return };
    let alarm = child.stored_alarm(&spec.kind);
    let copy = child.alarm_copy().filter(|copy| copy.is_current(&spec.kind, child.life()));

    if alarm.at != copy.and_then(AlarmCopy::due_time)
        && child.unacknowledged_alarm().is_none()
        && let Some(record) = child.next_copy(alarm)
    {
        merge_and_put(view, alarm_key(view.id), record, ChildWrite::Background);
    }
}

/// Returns the copy that must be stored before `write` is acknowledged, if a member of 0.3.0 is live.
pub(in crate::node::child) fn required_copy(view: &ChildView<'_>, write: &Write) -> Option<Record> {
    let alarm = write.alarm.filter(|_| !view.member.members.all_support(Feature::FencedCompletion));
    view.child.next_copy(alarm?)
}

/// Writes `copy`, and makes the stored `write` wait for it.
pub(in crate::node::child) fn await_copy(view: &mut ChildView<'_>, write: Write, copy: Record) {
    let Some(machines) = view.child.machines() else { return };
    machines.writing.await_copy(write, copy.stamp);
    put_if_newer(view, alarm_key(view.id), copy, ChildWrite::AlarmCopy);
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
