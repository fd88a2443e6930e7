//! Alarms: a child's request to run at a given time (R35).
//!
//! Every member has every alarm record, so a waiting alarm causes no traffic and survives any move. The rule for a due
//! alarm is level-triggered: the owner wakes an idle child, and the holder notifies each run until one has handled it.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use super::{
    Feature, Inspect, Node, Output, RequestError,
    child::{Alarm, Child},
    history::SpecPosition,
    outbox::Purpose,
    register,
    runs::{Local, Phase},
    timers::Timer,
    wire::{AlarmRecord, RecordError, Suspension, alarm_key, from_json, spec_key, to_json},
};
use crate::{
    id::{ChildId, RunId},
    membership::{Expect, Gone, Put},
    record::{Record, Stamp},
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

/// The alarms that are not due yet, and the changes that are being stored.
#[derive(Debug, Clone, Default)]
pub(super) struct Alarms {
    waiting: BTreeSet<(WallTime, ChildId)>,
    /// The latest change of each child, until the backend has responded to it.
    writes: BTreeMap<ChildId, Write>,
}

#[derive(Debug, Clone, Copy)]
struct Write {
    run: RunId,
    number: u64,
    at: Option<WallTime>,
    stamp: Stamp,
}

impl Node {
    pub(super) fn on_alarm_change(
        &mut self,
        id: &ChildId,
        run: RunId,
        number: u64,
        change: AlarmChange,
    ) {
        self.write_alarm(id, run, number, change.due_time(self.now.wall));
    }

    fn write_alarm(&mut self, id: &ChildId, run: RunId, number: u64, at: Option<WallTime>) {
        let local = self.children.get(id).and_then(Child::local);
        let Some(local) = local.filter(|it| it.run == Some(run)) else { return };
        if let Some(reason) = self.alarm_refusal(local) {
            return self.end_alarm_change(id, run, number, Some(reason));
        }
        let (kind, spec) = (local.spec.kind.clone(), SpecPosition::of(local.version));
        let Ok(value) = at.map(|at| to_json(&AlarmRecord { at, kind, spec })).transpose() else {
            return self.bug("cannot serialize an alarm");
        };
        let record = self.new_record(value);
        self.alarms.writes.insert(id.clone(), Write { run, number, at, stamp: record.stamp });
        let put = Put { key: alarm_key(id), record, expect: Expect::Newer };
        self.outbox.put(put, Purpose::Alarm(id.clone()));
    }

    fn alarm_refusal(&self, local: &Local) -> Option<String> {
        let member = self.members.lacking(Feature::Alarms).min().cloned();
        let upgrade = member.map(|member| {
            RequestError::NeedsUpgrade { feature: Feature::Alarms, member }.to_string()
        });
        upgrade.or_else(|| self.checkpoint_refusal(local).map(str::to_owned))
    }

    /// Removes the change that was written with `stamp`, unless a later one has replaced it.
    fn take_alarm_write(&mut self, id: &ChildId, stamp: Stamp) -> Option<Write> {
        self.alarms.writes.get(id).filter(|it| it.stamp == stamp)?;
        self.children.revisit(id);
        self.alarms.writes.remove(id)
    }

    /// Handles a write that the backend has stored, or has rejected permanently.
    pub(super) fn on_alarm_written(&mut self, id: &ChildId, stamp: Stamp, refusal: Option<String>) {
        if let Some(write) = self.take_alarm_write(id, stamp) {
            self.end_alarm_change(id, write.run, write.number, refusal);
        }
    }

    /// Repeats a write above the record of an earlier holder, which has been merged. It must not replace the alarm of a
    /// successor.
    pub(super) fn on_alarm_conflict(&mut self, id: &ChildId, stamp: Stamp) {
        let Some(Write { run, number, at, .. }) = self.take_alarm_write(id, stamp) else { return };
        let is_replaced = self.children.get(id).is_some_and(|child| {
            let overlaps = child.local().is_some_and(|it| {
                it.spec.handover == Handover::StartFirst && child.owner() == Some(self.boot)
            });
            child.is_held_elsewhere() && !overlaps
        });
        if is_replaced {
            let reason = "another instance has set a newer alarm".to_owned();
            self.end_alarm_change(id, run, number, Some(reason));
        } else {
            self.write_alarm(id, run, number, at);
        }
    }

    fn end_alarm_change(&mut self, id: &ChildId, run: RunId, number: u64, refusal: Option<String>) {
        if self.children.get(id).and_then(Child::local).is_some_and(|it| it.run == Some(run)) {
            // The response withdraws an earlier notification, so an alarm that is still due needs another.
            self.set_delivered(id, None);
            self.children.revisit(id);
            self.emit(Output::AlarmStored { child: id.clone(), run, number, refusal });
        }
    }

    /// Removes an alarm that a run has handled, unless it has been replaced.
    pub(super) fn on_alarm_handled(&mut self, id: &ChildId, run: RunId, number: u64) {
        let alarm = self.children.get(id).and_then(Child::alarm);
        let alarm = alarm.filter(|it| it.delivered_to == Some(run) && it.number() == number);
        if let Some(record) = alarm.map(Alarm::handled) {
            self.merge_shared(&alarm_key(id), record.clone());
            self.outbox.put_in_background(alarm_key(id), record);
        }
    }

    pub(super) fn merge_alarm(&mut self, id: &ChildId, record: &Record) -> Result<(), RecordError> {
        let known = self.children.get(id).and_then(Child::alarm);
        if known.is_none_or(|it| it.stamp < record.stamp) {
            let value = record.value.as_ref().map(|bytes| from_json(bytes)).transpose()?;
            self.replace_alarm(id, Some(Alarm { stamp: record.stamp, value, delivered_to: None }));
        }
        Ok(())
    }

    pub(super) fn replace_alarm(&mut self, id: &ChildId, alarm: Option<Alarm>) {
        let due_time = |alarm: Option<&Alarm>| Some(alarm?.value.as_ref()?.at);
        let child = if alarm.is_some() { self.children.entry(id) } else { self.children.edit(id) };
        let Some(child) = child else { return };
        let (before, after) = (due_time(child.alarm()), due_time(alarm.as_ref()));
        child.change_rare(|it| it.alarm = alarm.map(Box::new));
        if let Some(at) = before {
            self.alarms.waiting.remove(&(at, id.clone()));
        }
        if let Some(at) = after {
            self.alarms.waiting.insert((at, id.clone()));
            self.check_alarms();
        }
    }

    /// Drops an alarm that a snapshot lacks. If the store has lost data, writes the alarm back instead (R15).
    pub(super) fn sweep_alarm(&mut self, id: &ChildId, gone: &Gone) {
        let Some(child) = self.children.get(id).filter(|it| it.alarm().is_some()) else { return };
        let is_missing = gone.shared(&alarm_key(id));
        // Only the records of ended children are collected, so a missing alarm of a live child has been lost.
        if gone.rolled_back() || (is_missing && child.alarm_time().is_some()) {
            if let Some(record) = child.alarm().and_then(Alarm::to_record) {
                self.outbox.put_in_background(alarm_key(id), record);
            }
        } else if is_missing {
            self.replace_alarm(id, None);
        }
    }

    /// Queues the children whose alarm has become due, and sets the timer for the next one. The periodic sweep calls
    /// this too, because the wall clock can jump.
    pub(super) fn check_alarms(&mut self) {
        while let Some((at, _)) = self.alarms.waiting.first() {
            let left =
                Duration::from_millis(at.as_millis().saturating_sub(self.now.wall.as_millis()));
            if !left.is_zero() {
                if left <= self.config.sync_interval {
                    self.timers.arm_by(Timer::Alarms, self.now.mono + left);
                }
                return;
            }
            if let Some((_, id)) = self.alarms.waiting.pop_first() {
                self.children.revisit(&id);
            }
        }
    }

    /// Notifies the local run of a due alarm, or wakes the child if it is idle and this member owns it.
    pub(super) fn serve_alarm(&mut self, id: &ChildId) {
        let Some(child) = self.children.get(id) else { return };
        let Some((alarm, at)) = child.alarm().zip(child.alarm_time()) else { return };
        if at > self.now.wall {
            // The wall clock may have jumped back since the alarm left the queue.
            self.alarms.waiting.insert((at, id.clone()));
            return;
        }
        if self.alarms.writes.contains_key(id) {
            return;
        }
        let is_active =
            |it: &&Local| matches!(it.phase, Phase::Starting { .. } | Phase::Running { .. });
        let run = child.local().filter(is_active).and_then(|it| it.run);
        match (child.suspension(), run) {
            (None, Some(run)) if alarm.delivered_to != Some(run) => {
                let number = alarm.number();
                self.set_delivered(id, Some(run));
                self.emit(Output::AlarmDue { child: id.clone(), run, number, at });
            }
            (Some(Suspension::Idle), _) if child.owner() == Some(self.boot) => self.wake(id),
            (None | Some(Suspension::Idle | Suspension::Paused), _) => {}
        }
    }

    fn set_delivered(&mut self, id: &ChildId, run: Option<RunId>) {
        if let Some(child) = self.children.get_mut(id) {
            child.change_rare(|it| it.alarm.as_mut().map(|alarm| alarm.delivered_to = run));
        }
    }

    fn wake(&mut self, id: &ChildId) {
        if self.is_leaving() || self.context().takeover_gate.is_some() {
            return self.children.block(id);
        }
        let time = self.hlc.tick(self.now.wall);
        let known = self.children.get(id).and_then(Child::desired);
        let Some(record) = known.and_then(|it| register::woken(it, self.boot, time)) else {
            return self.bug("cannot serialize a stored spec");
        };
        self.merge_shared(&spec_key(id), record.clone());
        self.outbox.put_in_background(spec_key(id), record);
    }
}

impl Inspect<'_> {
    /// Returns the due time of a child's alarm, if it has one.
    pub fn alarm(self, id: &ChildId) -> Option<WallTime> {
        self.node().children.get(id)?.alarm_time()
    }

    /// Returns the records of the alarms that have not been handled.
    #[cfg(feature = "runtime")]
    pub(crate) fn alarm_records(self) -> BTreeMap<ChildId, Record> {
        let children = self.node().children.iter().filter(|(_, it)| it.alarm_time().is_some());
        children.filter_map(|(id, it)| Some((id.clone(), it.alarm()?.to_record()?))).collect()
    }
}
