//! Finds the entity that kills its process, without delaying its neighbours for long (R47).
//!
//! A crash leaves no time to record its cause. A suspect therefore stores a *strike* before it runs, and removes its strikes
//! once it has survived its pending work. The more strikes a suspect has, the fewer others stand trial beside it.
//!
//! Effects and alarms can make a trial long. A suspect that finds no room therefore gets a *partial trial*, in which it only serves
//! requests and sends messages.

use std::{
    collections::{BTreeMap, BTreeSet},
    mem,
    time::Duration,
};

use bytes::Bytes;
use pogo_core::{
    id::{BootId, ChildId},
    mutant::is_mutated,
    node::{Output, StopReason},
    spec::Shutdown,
    time::WallTime,
};

use super::{
    Cause, Effect, Host, Refusal, Timer, Workload,
    row::{Row, after},
    runs::HANDLER_GRACE,
    slot::{Operation, Phase},
    work::Work,
};

/// How long each wake in a suspected shard begins a trial. The node forgets a crash after the same time.
pub(super) const SUSPICION: Duration = Duration::from_secs(90);
/// The loads of other members wait during a trial, so that they do not take its strike for a crash.
pub(super) const HOLD: Duration = Duration::from_secs(10);
/// The shortest trial. The callers that have waited for the failover retry within this time.
const TRIAL: Duration = Duration::from_secs(1);
const RECHECK: Duration = Duration::from_millis(100);

/// The strikes after which a row is quarantined. The last trial was alone.
const MAX_STRIKES: u8 = 4;
/// The request strikes after which a row gets no partial trial. This limits the crashes that those trials add.
const MAX_REQUEST_STRIKES: u8 = 2;
/// The first quarantine. Each later one is four times as long.
const QUARANTINE: Duration = Duration::from_secs(600);
const LONGEST_QUARANTINE: Duration = Duration::from_hours(24);
/// The total weight of the trials on one member.
const CAPACITY: usize = 64;

pub(crate) const QUARANTINE_REASON: &str =
    "its member has crashed each time that it ran; repair it, or retry it with `pogo restart`";
const AWAITS_TRIAL: &str =
    "it was running when its member crashed; the suspects start in turns to find the cause";

/// What a trial tests, and therefore which strikes it stores.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Scope {
    /// Alarms and effects.
    Work,
    /// Requests and messages. This is a partial trial.
    Requests,
    Both,
}

#[derive(Debug)]
struct Trial {
    scope: Scope,
    weight: usize,
    /// Whether a partial trial has withheld an alarm or an effect.
    has_withheld: bool,
}

/// The trials in progress.
#[derive(Debug, Default)]
pub(super) struct Trials {
    current: BTreeMap<ChildId, Trial>,
    /// The sum of their weights.
    total: usize,
    /// This process, once it has joined.
    me: Option<BootId>,
    /// The processes of the current members. Their strikes are not evidence of a crash.
    survivors: BTreeSet<BootId>,
}

impl Trials {
    pub(super) fn on_member_up(&mut self, boot: BootId, is_me: bool) {
        self.survivors.insert(boot);
        if is_me {
            self.me = Some(boot);
        }
    }

    pub(super) fn on_member_gone(&mut self, boot: BootId) {
        self.survivors.remove(&boot);
    }

    /// Removes the strikes whose processes are alive. Those have only lost the store before they could remove them.
    fn retract_strikes(&self, row: &mut Row) {
        let before = row.notes.struck_by.len();
        row.notes.struck_by.retain(|boot| !self.survivors.contains(boot));
        let retracted = u8::try_from(before - row.notes.struck_by.len()).unwrap_or(u8::MAX);

        if retracted > 0 && !is_mutated("strike of a live process counts") {
            row.status.strikes = row.status.strikes.saturating_sub(retracted);
            lift_quarantine(row);
        }
    }

    /// Begins a trial, and returns its scope. Returns `None` if the row must wait.
    fn begin(&mut self, id: &ChildId, row: &Row, is_requested: bool) -> Option<Scope> {
        let strikes = row.status.strikes;
        let weight = match strikes {
            _ if is_mutated("suspects stand trial together") => 0,
            0 => 0,
            1 => 1,
            2 => CAPACITY / 8,
            _ => CAPACITY,
        };
        let may_be_partial = is_requested
            && strikes < MAX_STRIKES
            && row.notes.request_strikes < MAX_REQUEST_STRIKES
            && !is_mutated("suspect gets no partial trial");

        let (scope, weight) = if self.total + weight <= CAPACITY {
            (if is_requested { Scope::Both } else { Scope::Work }, weight)
        } else if may_be_partial {
            (Scope::Requests, 0)
        } else {
            return None;
        };

        self.total += weight;
        self.current.insert(id.clone(), Trial { scope, weight, has_withheld: false });
        Some(scope)
    }

    /// Returns whether the entity must not begin an alarm or an effect, because its trial is partial.
    pub(super) fn withholds_work(&mut self, id: &ChildId) -> bool {
        let Some(trial) = self.current.get_mut(id) else { return false };
        trial.has_withheld = trial.scope == Scope::Requests;
        trial.has_withheld
    }

    /// Ends the trial of an entity that has one. Returns whether that has withheld work.
    pub(super) fn end(&mut self, id: &ChildId) -> Option<bool> {
        let trial = self.current.remove(id)?;
        self.total -= trial.weight;
        Some(trial.has_withheld)
    }
}

pub(super) fn strike(row: &mut Row, scope: Scope, by: Option<BootId>) {
    if scope != Scope::Work {
        row.notes.request_strikes = row.notes.request_strikes.saturating_add(1);
    }
    if scope == Scope::Requests {
        return;
    }

    // The write creates a row, which must be deleted unless the run stores something.
    if !row.exists() {
        row.notes.workload = Workload::Cleanup;
    }
    row.status.strikes = row.status.strikes.saturating_add(1);
    row.notes.quarantined_until = None;

    let struck_by = &mut row.notes.struck_by;
    struck_by.extend(by);
    struck_by.drain(..struck_by.len().saturating_sub(MAX_STRIKES.into()));
}

pub(super) fn remove_strikes(row: &mut Row) {
    row.status.strikes = 0;
    row.notes.request_strikes = 0;
    row.notes.struck_by.clear();
}

pub(super) fn quarantine(row: &mut Row, now: WallTime) {
    let retries = row.status.strikes.saturating_sub(MAX_STRIKES);
    let length = QUARANTINE.saturating_mul(4_u32.saturating_pow(retries.into()));
    row.notes.quarantined_until = Some(after(now, length.min(LONGEST_QUARANTINE)));
    // The next trial must be alone, even if an operator ends the quarantine.
    row.notes.request_strikes = MAX_REQUEST_STRIKES;
}

/// Ends a quarantine. The next run stands trial alone, so a fatal entity crashes only one more member.
pub(crate) fn lift_quarantine(row: &mut Row) {
    row.status.strikes = row.status.strikes.min(MAX_STRIKES - 1);
    row.notes.quarantined_until = None;
}

impl Host {
    /// Starts the run of a loaded row, unless it must stand trial first or is quarantined.
    pub(super) fn start_or_try(&mut self, id: &ChildId, inherited: Option<Bytes>) {
        let Some(slot) = self.slots.get_mut(id) else { return };
        let shard = slot.shard_run.and_then(|run| self.shards.get(&run));
        let is_suspected = shard.is_some_and(|it| it.suspected_until > self.now.mono);

        if slot.row.status.strikes == 0 && (!is_suspected || is_mutated("wake stores no strike")) {
            return self.start_run(id, inherited);
        }

        self.trials.retract_strikes(&mut slot.row);
        let strikes = slot.row.status.strikes;
        match slot.row.notes.quarantined_until {
            Some(until) if until > self.now.wall => self.abandon_load(id, Refusal::Quarantined),
            None if strikes >= MAX_STRIKES => {
                self.emit(Effect::Failed(id.clone(), format!("quarantined: {QUARANTINE_REASON}")));
                self.refuse_and_store(id, Refusal::Quarantined, Operation::Quarantine);
            }
            _ => self.begin_trial(id, inherited),
        }
    }

    fn begin_trial(&mut self, id: &ChildId, inherited: Option<Bytes>) {
        let Some(slot) = self.slots.get_mut(id) else { return };
        let has_messages = matches!(Work::of(&slot.row.notes), Work::Outbox | Work::MessageRetries);
        let is_requested = slot.cause != Cause::Due || has_messages;

        let Some(scope) = self.trials.begin(id, &slot.row, is_requested) else {
            return self.defer(id, Refusal::Waiting(AWAITS_TRIAL.to_owned()));
        };
        slot.phase = Phase::Striking;
        self.submit(id, Operation::Strike { scope, by: self.trials.me, inherited });
    }

    /// Starts the run after its strike, unless the store has refused that.
    pub(super) fn on_struck(
        &mut self,
        id: &ChildId,
        inherited: Option<Bytes>,
        refusal: Option<String>,
    ) {
        let Some(slot) = self.slots.get_mut(id).filter(|it| it.phase == Phase::Striking) else {
            return;
        };
        let Some(reason) = refusal else { return self.start_run(id, inherited) };

        slot.phase = Phase::Exited;
        let reason = format!("members have crashed, and its start cannot be recorded: {reason}");
        self.emit(Effect::Woken(id.clone(), Err(Refusal::Waiting(reason))));
    }

    /// Begins the time that a suspect must survive, because its run is ready.
    pub(super) fn time_trial(&mut self, id: &ChildId) {
        if self.trials.current.contains_key(id) {
            self.timers.arm(Timer::Trial(id.clone()), self.now.mono + TRIAL);
        }
    }

    /// Waits for a suspect's alarm and effects, and then for the requests that it has read.
    pub(super) fn review_trial(&mut self, id: &ChildId) {
        let Some(slot) = self.slots.get(id) else { return };
        // Endless work must not keep the other suspects waiting.
        let deadline = slot.started + HANDLER_GRACE;
        if deadline <= self.now.mono {
            return self.acquit(id);
        }

        if slot.is_ringing || slot.has_guard {
            self.timers.arm(Timer::Trial(id.clone()), self.now.mono + RECHECK);
            self.retract_request_strike(id);
        } else {
            let run = slot.run;
            self.emit(Effect::Run(Output::AwaitRequests { child: id.clone(), run, number: 0 }));
            self.timers.arm(Timer::Trial(id.clone()), deadline);
        }
    }

    /// Narrows a trial that only waits for its work, so that a later crash is not blamed on the entity's requests.
    fn retract_request_strike(&mut self, id: &ChildId) {
        if let Some(trial) = self.trials.current.get_mut(id)
            && mem::replace(&mut trial.scope, Scope::Work) == Scope::Both
            && let Some(slot) = self.slots.get(id)
        {
            let earlier = slot.row.notes.request_strikes.saturating_sub(1);
            self.submit(id, Operation::SetRequestStrikes(earlier));
        }
    }

    /// Removes the strikes of an entity that has survived its trial. Does nothing for any other.
    pub(super) fn acquit(&mut self, id: &ChildId) {
        let Some(has_withheld) = self.trials.end(id) else { return };
        self.timers.disarm(Timer::Trial(id.clone()));

        // The work is still suspect. It keeps the row due, so a later wake begins a full trial.
        if has_withheld {
            self.submit(id, Operation::SetRequestStrikes(0));
            return self.stop(id, StopReason::Idle, Shutdown::Grace(HANDLER_GRACE));
        }

        if let Some(run) = self.slots.get(id).map(|it| it.run) {
            self.emit(Effect::Run(Output::ResumeRequests { child: id.clone(), run }));
        }
        self.submit(id, Operation::Acquit);
    }
}
