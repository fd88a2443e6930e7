//! Alarms: a child's request to run at a given time (R35).
//!
//! Every member has every alarm record, so a waiting alarm causes no traffic and survives any move. The rule for a due
//! alarm is level-triggered: the owner wakes an idle child, and the holder notifies each run until one has handled it.

use std::time::Duration;

use super::{Alarm, fence::write_refusal, marks::wake};
use crate::{
    id::RunId,
    membership::Gone,
    node::{
        Feature, Output, RequestError,
        child::{Child, ChildView, Effect, Local, MemberFacts},
        history::SpecPosition,
        outbox::ChildWrite,
        wire::{AlarmRecord, Suspension, alarm_key, to_json},
    },
    record::Stamp,
    spec::Handover,
    time::WallTime,
};

/// A run's change to its alarm.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum AlarmChange {
    /// Sets the alarm to this time.
    At(WallTime),
    /// Sets the alarm to this long from now.
    After(Duration),
    /// Removes the alarm.
    Cancel,
}

impl AlarmChange {
    fn due_time(self, now: WallTime) -> Option<WallTime> {
        match self {
            Self::At(at) => Some(at),
            Self::After(delay) => {
                // `now` has been rounded down, and an alarm must not be early.
                let delay = u64::try_from(delay.as_nanos().div_ceil(1_000_000) + 1);
                let at = now.as_millis().saturating_add(delay.unwrap_or(u64::MAX));
                Some(WallTime::from_millis(at))
            }
            Self::Cancel => None,
        }
    }
}

/// A change that is being stored.
#[derive(Debug, Clone, Copy)]
pub(in crate::node::child) struct AlarmWrite {
    run: RunId,
    number: u64,
    at: Option<WallTime>,
    stamp: Stamp,
}

/// Stores or refuses the change `number` of a run.
pub(in crate::node) fn on_alarm_change(
    view: &mut ChildView<'_>,
    run: RunId,
    number: u64,
    change: AlarmChange,
) {
    write_alarm(view, run, number, change.due_time(view.member.now.wall));
}

fn write_alarm(view: &mut ChildView<'_>, run: RunId, number: u64, at: Option<WallTime>) {
    let Some(local) = view.child.local_with(run) else { return };
    if let Some(reason) = alarm_refusal(view.member, local) {
        return respond(view, run, number, Some(reason));
    }
    let (kind, spec) = (local.spec().kind.clone(), SpecPosition::of(local.version()));
    let Ok(value) = at.map(|at| to_json(&AlarmRecord { at, kind, spec })).transpose() else {
        return view.bug("cannot serialize an alarm");
    };
    let record = view.generators.new_record(view.member.now, view.member.boot, value);
    let write = AlarmWrite { run, number, at, stamp: record.stamp };
    view.child.change_rare(|it| it.alarm_write = Some(Box::new(write)));
    super::put_if_newer(view, alarm_key(view.id), record, ChildWrite::Alarm);
}

fn alarm_refusal(member: &MemberFacts<'_>, local: &Local) -> Option<String> {
    let older = member.members.lacking(Feature::Alarms).min().cloned();
    let upgrade = older
        .map(|member| RequestError::NeedsUpgrade { feature: Feature::Alarms, member }.to_string());
    upgrade.or_else(|| write_refusal(member, local).map(str::to_owned))
}

/// Removes the change that was written with `stamp`, unless a later one has replaced it.
fn take_write(view: &mut ChildView<'_>, stamp: Stamp) -> Option<AlarmWrite> {
    let write = view.child.change_rare(|it| it.alarm_write.take_if(|it| it.stamp == stamp))?;
    view.push(Effect::Revisit);
    Some(*write)
}

/// Handles a write that the backend has stored, or has rejected permanently.
pub(in crate::node) fn on_alarm_written(
    view: &mut ChildView<'_>,
    stamp: Stamp,
    refusal: Option<String>,
) {
    if let Some(write) = take_write(view, stamp) {
        respond(view, write.run, write.number, refusal);
    }
}

/// Repeats a write above the record of an earlier holder, which has been merged. It must not replace the alarm of a
/// successor.
pub(in crate::node) fn on_alarm_conflict(view: &mut ChildView<'_>, stamp: Stamp) {
    let Some(AlarmWrite { run, number, at, .. }) = take_write(view, stamp) else { return };
    let overlaps = view.is_owner()
        && view.child.local().is_some_and(|it| it.spec().handover == Handover::StartFirst);
    if view.child.is_held_elsewhere() && !overlaps {
        respond(view, run, number, Some("another instance has set a newer alarm".to_owned()));
    } else {
        write_alarm(view, run, number, at);
    }
}

fn respond(view: &mut ChildView<'_>, run: RunId, number: u64, refusal: Option<String>) {
    if view.child.local_with(run).is_some() {
        // The response withdraws an earlier notification, so an alarm that is still due needs another.
        set_delivered(view.child, None);
        view.push(Effect::Revisit);
        view.emit(Output::AlarmStored { child: view.id.clone(), run, number, refusal });
    }
}

/// Removes an alarm that a run has handled, unless it has been replaced.
pub(in crate::node) fn on_alarm_handled(view: &mut ChildView<'_>, run: RunId, number: u64) {
    let is_current = |it: &&Alarm| it.delivered_to == Some(run) && it.number() == number;
    if let Some(record) = view.child.alarm().filter(is_current).map(Alarm::handled) {
        super::merge_and_put(view, alarm_key(view.id), record, ChildWrite::Background);
    }
}

/// Replaces the local copy of the alarm record.
pub(in crate::node) fn replace_alarm(view: &mut ChildView<'_>, alarm: Option<Alarm>) {
    let due_time = |alarm: Option<&Alarm>| Some(alarm?.value.as_ref()?.at);
    let (from, to) = (due_time(view.child.alarm()), due_time(alarm.as_ref()));
    view.child.change_rare(|it| it.alarm = alarm.map(Box::new));
    view.push(Effect::Changed);
    view.push(Effect::AlarmMoved { from, to });
}

/// Drops an alarm that a snapshot lacks. If the store has lost data, writes the alarm back instead (R15).
pub(in crate::node) fn sweep_alarm(view: &mut ChildView<'_>, gone: &Gone) {
    let Some(alarm) = view.child.alarm() else { return };
    let is_missing = gone.shared(&alarm_key(view.id));
    // Only the records of ended children are collected, so a missing alarm of a live child has been lost.
    if gone.rolled_back() || (is_missing && view.child.alarm_time().is_some()) {
        if let Some(record) = alarm.to_record() {
            super::put_if_newer(view, alarm_key(view.id), record, ChildWrite::Background);
        }
    } else if is_missing {
        replace_alarm(view, None);
    }
}

/// Notifies the local run of a due alarm, or wakes the child if it is idle and this member owns it.
/// `may_start` is whether this member can take over children now.
pub(in crate::node) fn serve_alarm(view: &mut ChildView<'_>, may_start: bool) {
    let Some((alarm, at)) = view.child.alarm().zip(view.child.alarm_time()) else { return };
    if at > view.member.now.wall {
        // The wall clock may have jumped back since the alarm left the queue.
        return view.push(Effect::AlarmWaits(at));
    }
    if view.child.rare().alarm_write.is_some() {
        return;
    }
    match (view.child.suspension(), view.child.local().and_then(Local::active_run)) {
        (None, Some(run)) if alarm.delivered_to != Some(run) => {
            let number = alarm.number();
            set_delivered(view.child, Some(run));
            view.emit(Output::AlarmDue { child: view.id.clone(), run, number, at });
        }
        (Some(Suspension::Idle), _) if view.is_owner() && may_start => wake(view),
        (Some(Suspension::Idle), _) if view.is_owner() => view.push(Effect::Blocked),
        (None | Some(Suspension::Idle | Suspension::Paused), _) => {}
    }
}

fn set_delivered(child: &mut Child, run: Option<RunId>) {
    child.change_rare(|it| it.alarm.as_mut().map(|alarm| alarm.delivered_to = run));
}
