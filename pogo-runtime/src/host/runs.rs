//! Handles the inputs of an entity's run, its alarm and its exit.

use std::time::Duration;

use bytes::Bytes;
use pogo_core::{
    id::ChildId,
    membership::rows::EPOCH_LENGTH,
    mutant::is_mutated,
    node::{AlarmChange, ExitReason, Input, Output, RunEnd, StopReason},
    spec::Shutdown,
};

use super::{
    Cause, Effect, Host, OutboxStatus, Refusal, Timer, Workload,
    eviction::SENDER_TURN,
    row::time_until,
    slot::{Operation, Phase},
};

/// How long a handler may continue after a planned stop. By default, that of a message is cancelled after this time.
pub(super) const HANDLER_GRACE: Duration = Duration::from_secs(70);
/// How often the tag of a watched or ungated run is compared.
const REVIEW_INTERVAL: Duration = Duration::from_secs(10);
/// How long a watch lasts without a renewal.
const WATCH_LIFETIME: Duration = Duration::from_secs(25);
/// When an alarm is delivered again if its replacement was not stored.
const ALARM_RETRY: Duration = Duration::from_secs(1);

pub(super) const STUCK: &str =
    "its run does not exit after an abort: a handler may be blocking its thread";

impl Host {
    #[expect(clippy::wildcard_enum_match_arm, reason = "the other inputs concern only children")]
    pub(super) fn on_run_input(&mut self, input: Input) {
        match input {
            Input::ChildReady { child, .. } => self.on_ready(&child),
            Input::ChildCheckpoints { child, number, state, .. } => {
                self.on_checkpoint(&child, number, state, None);
            }
            Input::ChildCheckpointsWithAlarm { child, number, state, change, .. }
            | Input::ChildCheckpointsUnranked { child, number, state, change, .. } => {
                self.on_checkpoint(&child, number, state, Some(change));
            }
            Input::ChildConfirms { child, number, .. } => {
                self.note_use(&child);
                self.submit(&child, Operation::Confirm(Some(number)));
            }
            Input::ChildSetsAlarm { child, number, change, .. } => {
                self.submit(&child, Operation::Alarm { number, change });
            }
            // An effect begins only once it has its guard.
            Input::ChildBusy { child, number, .. } if !self.trials.withholds_work(&child) => {
                self.on_guard_request(&child, number);
            }
            Input::ChildIdle { child, .. } => self.on_guard_dropped(&child),
            Input::ChildHealth { child, unhealthy, .. } => self.set_health(&child, unhealthy),
            Input::ChildSuspends { child, .. } => {
                self.stop(&child, StopReason::Idle, Shutdown::Grace(HANDLER_GRACE));
            }
            Input::ChildRequests { child, are_open: false, .. } => self.acquit(&child),
            Input::ChildStuck { child, .. } => self.on_stuck(&child),
            Input::ChildExited { child, end, .. } => self.on_exit(&child, &end),
            _ => {}
        }
    }

    fn on_ready(&mut self, id: &ChildId) {
        let Some(slot) = self.slots.get(id) else { return };
        if let Some(kind) = self.kinds.get_mut(&slot.kind) {
            kind.schedule.note_ready(id);
        }

        if slot.row.notes.failures > 0 {
            self.submit(id, Operation::SetFailures(0, None));
        }
        self.time_trial(id);
    }

    pub(super) fn on_workload(&mut self, id: &ChildId, workload: Workload, outbox: OutboxStatus) {
        if let Some(slot) = self.slots.get_mut(id) {
            slot.next_workload = workload;
            slot.next_outbox = outbox;
        }
    }

    fn on_checkpoint(
        &mut self,
        id: &ChildId,
        number: u64,
        state: Bytes,
        alarm: Option<AlarmChange>,
    ) {
        let Some(slot) = self.slots.get(id) else { return };
        let workload = slot.next_workload;
        let outbox = slot.next_outbox;

        self.note_use(id);
        self.submit(id, Operation::Checkpoint { number, state, alarm, workload, outbox });
    }

    /// Requests bypass the host, so it infers one from a commit of an entity that is not due.
    fn note_use(&mut self, id: &ChildId) {
        if let Some(slot) = self.slots.get_mut(id)
            && slot.cause == Cause::Due
            && !slot.row.is_due(self.now.wall)
        {
            slot.cause = Cause::Call;
        }
    }

    pub(super) fn on_watched(&mut self, id: &ChildId) {
        let Some(slot) = self.slots.get_mut(id) else { return };
        slot.watched_until = self.now.mono + WATCH_LIFETIME;
        self.rank(id);
    }

    /// Delivers the alarm if it is due, and otherwise sets its timer.
    pub(super) fn arm_alarm(&mut self, id: &ChildId) {
        let Some(slot) = self.slots.get_mut(id) else { return };
        let is_waiting = slot.phase == Phase::Running && !slot.is_ringing;
        let Some(at) = slot.row.notes.alarm.filter(|_| is_waiting) else { return };

        let left = time_until(at, self.now.wall);
        if !left.is_zero() {
            self.timers.arm(Timer::Alarm(id.clone()), self.now.mono + left);
        } else if !self.trials.withholds_work(id) {
            slot.is_ringing = true;
            let due = Output::AlarmDue { child: id.clone(), run: slot.run, number: 0, at };
            self.emit(Effect::Run(due));
        }
    }

    /// Withdraws a delivered alarm after an attempt to change it, and arms the one that is now stored.
    pub(super) fn on_alarm_written(&mut self, id: &ChildId, number: u64, refusal: Option<String>) {
        let Some(slot) = self.slots.get_mut(id) else { return };
        slot.is_ringing = false;

        let is_stored = refusal.is_none();
        let result = Output::AlarmStored { child: id.clone(), run: slot.run, number, refusal };
        self.emit(Effect::Run(result));

        if is_stored {
            self.arm_alarm(id);
        } else {
            self.timers.arm_by(Timer::Alarm(id.clone()), self.now.mono + ALARM_RETRY);
        }
    }

    /// Arms the next review, unless the entity needs none. All reviews of a second share one timeout, and therefore one store request.
    pub(super) fn arm_review(&mut self, id: &ChildId) {
        let Some(slot) = self.slots.get(id) else { return };
        let is_plain = slot.row.exists()
            && !slot.row.is_due(self.now.wall)
            && slot.row.notes.workload == Workload::None
            && slot.watched_until <= self.now.mono
            && self.kinds.get(&slot.kind).is_some_and(|kind| kind.is_gated);
        if is_plain {
            return self.timers.disarm(Timer::Review(id.clone()));
        }

        let fraction = Duration::from_nanos(self.now.mono.as_nanos() % 1_000_000_000);
        let at = self.now.mono.earlier_by(fraction) + REVIEW_INTERVAL;
        self.timers.arm_by(Timer::Review(id.clone()), at);
    }

    /// Makes the periodic checks of a running entity.
    pub(super) fn review(&mut self, id: &ChildId) {
        let Some(slot) = self.slots.get(id).filter(|it| it.phase == Phase::Running) else { return };
        let Some(kind) = self.kinds.get_mut(&slot.kind) else { return };
        let age = self.now.mono.since(slot.started);

        // A purge would make the store refuse the first write of this run.
        let nears_purge = !slot.row.exists() && age >= EPOCH_LENGTH / 2;
        // Only a stop deletes a vacant row. The watch then continues without one.
        let is_watched = slot.watched_until > self.now.mono;
        if nears_purge || (is_watched && slot.row.is_vacant()) {
            return self.stop(id, StopReason::Idle, Shutdown::Grace(HANDLER_GRACE));
        }

        // An outbox that cannot be delivered must not keep other rows from being woken.
        if age >= SENDER_TURN && !slot.is_ringing && !slot.has_guard {
            kind.schedule.finish(id);
        }

        let needs_comparison = !kind.is_gated || is_watched;
        self.renew_due_time(id);
        if needs_comparison {
            self.verify(id);
        }
        self.arm_review(id);
    }

    /// Stops every run, because other members have taken over the shards meanwhile.
    pub(super) fn on_session_ended(&mut self) {
        if is_mutated("entity outlives its session") {
            return;
        }

        for id in self.slots.keys().cloned().collect::<Vec<_>>() {
            self.stop(&id, StopReason::OwnershipLost, Shutdown::default());
        }
    }

    pub(super) fn stop(&mut self, id: &ChildId, reason: StopReason, shutdown: Shutdown) {
        let Some(slot) = self.slots.get_mut(id) else { return };
        match slot.phase {
            Phase::Loading => self.abandon_load(id, Refusal::NotHere),
            // The strike may be in flight, so the slot must stay.
            Phase::Striking => {
                slot.phase = Phase::Exited;
                self.emit(Effect::Woken(id.clone(), Err(Refusal::NotHere)));
                self.acquit(id);
            }
            Phase::Running | Phase::Stopping => {
                slot.phase = Phase::Stopping;
                self.candidates.remove(slot);

                let stop = Output::StopChild { child: id.clone(), run: slot.run, reason, shutdown };
                self.emit(Effect::Run(stop));
            }
            Phase::Stuck | Phase::Exited => {}
        }
    }

    fn on_stuck(&mut self, id: &ChildId) {
        let Some(slot) = self.slots.get_mut(id).filter(|it| it.phase == Phase::Stopping) else {
            return;
        };
        slot.phase = Phase::Stuck;

        self.emit(Effect::Failed(id.clone(), STUCK.to_owned()));
        self.set_health(id, Some(STUCK.to_owned()));
    }

    fn on_exit(&mut self, id: &ChildId, end: &RunEnd) {
        let Some(slot) = self.slots.get_mut(id) else { return };
        let has_failed = slot.phase == Phase::Running && end.reason != ExitReason::Normal;
        let is_held = slot.holds_until.take().is_some();
        let row = slot.row.clone();

        slot.phase = Phase::Exited;
        // The first operation may be in flight.
        let unsent = slot.operations.split_off(slot.operations.len().min(1));
        self.candidates.remove(slot);

        // However the run has ended, it has not killed its process.
        for operation in unsent {
            if matches!(operation, Operation::Acquit | Operation::SetRequestStrikes(_)) {
                self.submit(id, operation);
            }
        }
        self.acquit(id);

        if has_failed {
            self.emit(Effect::Failed(id.clone(), end.reason.to_string()));
            self.delay_restart(id, end.reason.to_string());
            if row.exists() && (row.notes.failures == 0 || row.is_due(self.now.wall)) {
                let error = Some(end.reason.to_string().into());
                self.submit(
                    id,
                    Operation::SetFailures(row.notes.failures.saturating_add(1), error),
                );
            }
        } else if end.finished && row.exists() {
            self.submit(id, Operation::Delete);
        } else {
            self.remember_alarm(id);
        }

        if is_held {
            self.submit(id, Operation::Hold(Duration::ZERO));
        }
        self.remove_if_finished(id);
    }

    pub(super) fn remove_if_finished(&mut self, id: &ChildId) {
        let slot = self.slots.get(id);
        if slot.is_some_and(|it| it.phase == Phase::Exited && it.operations.is_empty()) {
            self.remove(id);
        }
    }

    /// Frees the place of an entity that has no run and no pending commit.
    pub(super) fn remove(&mut self, id: &ChildId) {
        self.leave_shard(id);
        self.forget_straggler(id);
        self.trials.end(id);
        let Some(slot) = self.slots.remove(id) else { return };

        for timer in [Timer::Alarm, Timer::Review, Timer::Hold, Timer::Trial] {
            self.timers.disarm(timer(id.clone()));
        }
        if let Some(kind) = self.kinds.get_mut(&slot.kind) {
            kind.schedule.finish(id);
        }
        self.candidates.end_eviction(slot.run);
    }
}
