//! Gives each woken entity one of the member's places, or refuses it (R46).

use std::{
    collections::{BTreeMap, VecDeque},
    time::Duration,
};

use pogo_core::{
    id::{ChildId, RunId},
    spec::limits,
    time::Timestamp,
};

use super::{
    Cause, Effect, Host, Refusal, Timer, Wake,
    loads::unreadable,
    runs::STUCK,
    slot::{Phase, Slot},
};

/// How long a wake waits for a place.
const PLACE_TIMEOUT: Duration = Duration::from_secs(1);
/// How long requests cannot start an entity after its run has failed.
const RESTART_DELAY: Duration = Duration::from_secs(1);
/// The limit for all checkpoints in memory is this much for each place, and at least [`MIN_BYTES`].
const BYTES_PER_PLACE: usize = 16 << 10;
const MIN_BYTES: usize = 16 << 20;

/// The wakes that wait for a place, each with its deadline.
#[derive(Debug, Default)]
pub(super) struct Admission {
    messages: VecDeque<(Wake, Timestamp)>,
    others: VecDeque<(Wake, Timestamp)>,
    /// The errors of the runs that have just failed.
    failures: BTreeMap<ChildId, String>,
}

impl Admission {
    fn queue(&mut self, cause: Cause) -> &mut VecDeque<(Wake, Timestamp)> {
        if cause == Cause::Message { &mut self.messages } else { &mut self.others }
    }

    pub(super) fn allow_restart(&mut self, id: &ChildId) {
        self.failures.remove(id);
    }
}

impl Host {
    /// Returns how many entities may be in memory after a wake. Senders could otherwise take the places that their receivers need.
    fn places(&self, cause: Cause) -> usize {
        let limit = self.config.max_running;
        if cause == Cause::Message { limit } else { limit - limit.div_ceil(8) }
    }

    pub(super) fn max_bytes(&self) -> usize {
        self.config.max_running.saturating_mul(BYTES_PER_PLACE).max(MIN_BYTES)
    }

    pub(super) fn on_wake(&mut self, wake: Wake) {
        if self.resolve_without_place(&wake) {
            return;
        }

        let queue = self.admission.queue(wake.cause);
        if queue.len() < limits::CALLS_OPEN {
            queue.push_back((wake, self.now.mono + PLACE_TIMEOUT));
        } else {
            self.refuse(&wake, Refusal::Busy);
        }
    }

    pub(super) fn admit(&mut self) {
        for cause in [Cause::Message, Cause::Call] {
            while let Some((wake, deadline)) = self.admission.queue(cause).pop_front() {
                if self.resolve_without_place(&wake) {
                    continue;
                }

                if self.slots.len() < self.places(cause) {
                    self.open_slot(wake);
                } else if deadline <= self.now.mono {
                    self.refuse(&wake, Refusal::Busy);
                } else {
                    self.admission.queue(cause).push_front((wake, deadline));
                    break;
                }
            }

            let waiting = self.admission.queue(cause).len();
            if waiting > 0 {
                self.free_places(self.slots.len() + waiting - self.places(cause), cause);
            }
        }
        self.free_bytes();
    }

    /// Handles a wake whose entity is in memory or cannot be loaded. Returns `false` for any other.
    fn resolve_without_place(&mut self, wake: &Wake) -> bool {
        let refusal = if let Some(slot) = self.slots.get_mut(&wake.id) {
            if slot.cause == Cause::Due {
                slot.cause = wake.cause;
            }
            match slot.phase {
                Phase::Loading | Phase::Striking => return true,
                Phase::Running => {
                    self.emit(Effect::Woken(wake.id.clone(), Ok(())));
                    return true;
                }
                Phase::Stuck if slot.shard_run.is_some() => Refusal::Failing(STUCK.to_owned()),
                Phase::Stuck | Phase::Stopping | Phase::Exited => Refusal::NotHere,
            }
        } else if self.shard_run(wake).is_none() && !self.config.duplicates_shards {
            Refusal::NotHere
        } else if let Some(reason) = self.admission.failures.get(&wake.id) {
            Refusal::Failing(reason.clone())
        } else if let Some((error, _)) = self.loads.pause(self.now.mono) {
            unreadable(error)
        } else {
            return false;
        };

        self.refuse(wake, refusal);
        true
    }

    fn shard_run(&self, wake: &Wake) -> Option<RunId> {
        self.kinds.get(&wake.kind)?.serving.get(&wake.shard).copied()
    }

    fn refuse(&mut self, wake: &Wake, refusal: Refusal) {
        if wake.cause != Cause::Due {
            self.emit(Effect::Woken(wake.id.clone(), Err(refusal)));
        } else if let Some(kind) = self.kinds.get_mut(&wake.kind) {
            // The row stays due, so the next scan finds it again.
            kind.schedule.finish(&wake.id);
        }
    }

    fn open_slot(&mut self, wake: Wake) {
        let shard_run = self.shard_run(&wake);
        if let Some(shard) = shard_run.and_then(|it| self.shards.get_mut(&it)) {
            shard.entities.insert(wake.id.clone());
        }

        self.last_run = self.last_run.next();
        self.loads.queue.push_back((wake.id.clone(), self.last_run));
        self.slots.insert(wake.id.clone(), Box::new(Slot::new(wake, shard_run, self.last_run)));
    }

    pub(super) fn delay_restart(&mut self, id: &ChildId, reason: String) {
        if self.admission.failures.len() < limits::CALLS_OPEN {
            self.admission.failures.insert(id.clone(), reason);
            self.timers.arm(Timer::Restart(id.clone()), self.now.mono + RESTART_DELAY);
        }
    }
}
