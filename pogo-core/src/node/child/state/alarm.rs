//! Delivers alarms: a child's requests to run at a given time (R35).
//!
//! Every member has the latest entry or its summary, so a waiting alarm causes no traffic and survives any move. The rule
//! for a due alarm is level-triggered: the owner wakes an idle child, and the holder notifies each run until one has
//! handled it.

use std::time::Duration;

use super::older_data::AlarmCopy;
use crate::{
    history::Alarm,
    id::{Kind, RunId},
    node::{
        Output,
        child::{Child, ChildView, Effect, Local},
        wire::Suspension,
    },
    time::WallTime,
};

/// An alarm that is still due after this long makes its child unhealthy. A move waits this long for its handler.
pub const ALARM_OVERDUE: Duration = Duration::from_secs(60);
/// The delay before a failed alarm is delivered again. It doubles with each failure.
const FIRST_RETRY: Duration = Duration::from_secs(1);
const LONGEST_RETRY: Duration = Duration::from_secs(60);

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
    /// Returns when the alarm is due after this change, or `None` if the change cancels it.
    pub fn due_time(self, now: WallTime) -> Option<WallTime> {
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

/// What a member knows about a child's alarm, besides the history.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(in crate::node) struct AlarmTracker {
    copy: Option<AlarmCopy>,
    /// The child's entry in the node's queue of alarms.
    queued: Option<WallTime>,
    due: Option<Box<Due>>,
}

/// The progress of a due alarm.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
struct Due {
    alarm: Alarm,
    /// The local run that has been notified.
    delivered_to: Option<RunId>,
    /// The length and the end of the latest backoff.
    backoff: Option<(Duration, WallTime)>,
    is_overdue: bool,
}

impl Child {
    pub(in crate::node) fn alarm_copy(&self) -> Option<&AlarmCopy> {
        self.rare().alarm.as_ref()?.copy.as_ref()
    }

    pub(super) fn set_alarm_copy(&mut self, copy: Option<AlarmCopy>) {
        self.track_alarm(|tracker| tracker.copy = copy);
    }

    pub(super) fn alarm_in_history(&self, kind: &Kind) -> Option<Alarm> {
        let head = self.state_head()?;
        // A child ignores the alarm that another kind has set (R35).
        head.alarm.map(|alarm| Alarm { at: alarm.at.filter(|_| head.kind == *kind), ..alarm })
    }

    /// Returns the stored alarm for a child of this kind.
    pub(super) fn stored_alarm(&self, kind: &Kind) -> Alarm {
        let in_history = self.alarm_in_history(kind);
        let in_copy =
            self.alarm_copy().and_then(|copy| copy.overrule(in_history, kind, self.life()));
        in_copy.or(in_history).unwrap_or_default()
    }

    /// Returns the alarm, including a change that the local instance is storing.
    pub(in crate::node) fn latest_alarm(&self) -> Alarm {
        let alarm = self
            .unacknowledged_alarm()
            .or_else(|| Some(self.stored_alarm(&self.live_spec()?.0.kind)));
        alarm.unwrap_or_default()
    }

    pub(super) fn unacknowledged_alarm(&self) -> Option<Alarm> {
        self.local()?.state.writing().unacknowledged_alarm()
    }

    pub(in crate::node) fn is_alarm_due(&self, now: WallTime) -> bool {
        self.latest_alarm().at.is_some_and(|at| at <= now)
    }

    /// Returns why the child is unhealthy, if its alarm is overdue.
    pub(in crate::node) fn alarm_problem(&self) -> Option<String> {
        self.is_alarm_overdue().then(|| {
            format!(
                "its alarm is overdue by more than {ALARM_OVERDUE:?}: the handler fails or hangs, the child does not \
                 wait in `alarm`, or it cannot run"
            )
        })
    }

    fn is_alarm_overdue(&self) -> bool {
        let due = self.rare().alarm.as_ref().and_then(|tracker| tracker.due.as_ref());
        due.is_some_and(|due| due.is_overdue)
    }

    /// Modifies the tracker, which is allocated only while it has content.
    fn track_alarm<T>(&mut self, change: impl FnOnce(&mut AlarmTracker) -> T) -> T {
        self.change_rare(|rare| {
            let result = change(rare.alarm.get_or_insert_default());
            rare.alarm.take_if(|tracker| **tracker == AlarmTracker::default());
            result
        })
    }
}

/// Returns the alarm that results from `change`.
pub(super) fn changed_alarm(view: &mut ChildView<'_>, change: AlarmChange) -> Alarm {
    let hlc = &mut view.generators.hlc;
    let now = view.member.now.wall;
    hlc.observe(view.child.latest_alarm().changed);
    Alarm { at: change.due_time(now), changed: hlc.tick(now) }
}

/// Notifies the local run of a due alarm, and queues the child for the alarm's next step. Returns whether the alarm waits
/// for a run.
pub(super) fn serve_alarm(view: &mut ChildView<'_>) -> bool {
    let child = &mut *view.child;
    let now = view.member.now.wall;
    let spec = child.live_spec().filter(|_| child.suspension() != Some(Suspension::Paused));
    let alarm = spec.map_or_default(|(spec, _)| child.stored_alarm(&spec.kind));

    // A change that is being stored may replace the alarm, so no run is notified meanwhile (R35).
    let local = child.local().filter(|local| {
        !child.has_outlived(local) && local.state.writing().unacknowledged_alarm().is_none()
    });
    let run = local.and_then(Local::active_run).filter(|_| child.suspension().is_none());

    let was_overdue = child.is_alarm_overdue();
    let overdue_at = alarm.at.map(|at| later(at, ALARM_OVERDUE));

    let id = view.id;
    let effects = &mut *view.effects;
    let is_ready = child.track_alarm(|tracker| {
        let known = tracker.due.take().filter(|due| due.alarm == alarm);
        let retry_at = known.as_ref().and_then(|due| due.backoff).map(|(_, end)| end);
        let steps = [alarm.at, retry_at, overdue_at].into_iter().flatten();
        let next_step = steps.filter(|at| *at > now).min();
        // The entry is always renewed, because the wall clock may have jumped back since it left the queue.
        let from = std::mem::replace(&mut tracker.queued, next_step);
        effects.push(Effect::AlarmMoved { from, to: next_step });

        let Some(at) = alarm.at.filter(|at| *at <= now) else { return false };
        let due = tracker.due.insert(known.unwrap_or_default());
        due.alarm = alarm;
        due.is_overdue = overdue_at <= Some(now);

        let is_ready = retry_at <= Some(now);
        if let Some(run) = run.filter(|run| is_ready && due.delivered_to != Some(*run)) {
            due.delivered_to = Some(run);
            effects.push(Effect::Output(Output::AlarmDue {
                child: id.clone(),
                run,
                number: alarm.changed,
                at,
            }));
        }
        is_ready
    });

    if was_overdue != view.child.is_alarm_overdue() {
        view.push(Effect::Changed);
    }
    is_ready
}

/// Delays the next delivery of a due alarm after a failure, unless it is already in backoff.
pub(in crate::node::child) fn delay_alarm(view: &mut ChildView<'_>) {
    let now = view.member.now.wall;
    change_due(view, |due| {
        if due.backoff.is_none_or(|(_, end)| end <= now) {
            let delay = due.backoff.map_or(FIRST_RETRY, |(last, _)| LONGEST_RETRY.min(last * 2));
            due.backoff = Some((delay, later(now, delay)));
        }
    });
}

/// Forgets that `run` was notified. The response to its change withdraws that notification.
pub(super) fn withdraw_delivery(view: &mut ChildView<'_>, run: RunId) {
    change_due(view, |due| due.delivered_to = due.delivered_to.filter(|notified| *notified != run));
}

fn change_due(view: &mut ChildView<'_>, change: impl FnOnce(&mut Due)) {
    view.child.track_alarm(|tracker| tracker.due.as_deref_mut().map(change));
    view.push(Effect::Revisit);
}

fn later(time: WallTime, by: Duration) -> WallTime {
    let millis = u64::try_from(by.as_millis()).unwrap_or(u64::MAX);
    WallTime::from_millis(time.as_millis().saturating_add(millis))
}
