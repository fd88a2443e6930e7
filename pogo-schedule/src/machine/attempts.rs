//! Repeats a run that has not succeeded, with a growing delay and a bounded number of attempts.

use std::time::{Duration, SystemTime};

use super::{
    Machine,
    queue::{LATE, repeats_first_attempt},
};
use crate::{
    RunRecord, Schedule,
    record::{from_millis, to_millis},
    schedule::LONGEST_DELAY,
    state::{Pending, Repeat},
};

/// Limits the size of the checkpoint if a frequent job keeps failing.
const MAX_REPEATS: usize = 20;

impl Machine<'_> {
    /// Returns the number of the active run's attempt.
    pub(crate) fn attempt(&self) -> u32 {
        self.progress.active.as_ref().map_or(1, |it| it.failures.saturating_add(1))
    }

    /// Counts a failed attempt of `pending`, and plans another one if any is left.
    pub(super) fn plan_repeat(&mut self, pending: Pending) {
        let failures = pending.failures.saturating_add(1);
        let attempts = self.schedule.attempts;
        if failures >= attempts {
            return;
        }

        let reason = Some(format!("attempt {failures} of {attempts} did not succeed"));
        let run = RunRecord { delayed: reason.clone(), reason, ..pending.run };
        let pending = Pending { run, failures, ..pending };
        let at = to_millis(self.now.wall + delay(self.schedule, failures));
        self.add_repeat(Repeat { pending, at });
    }

    /// Lets repeated runs wait for their due times outside the queue if the clock is far behind, so that they block no other run.
    pub(super) fn postpone_early_repeats(&mut self) {
        let limit = self.now.wall + LATE;
        let is_early =
            |pending: &Pending| repeats_first_attempt(pending) && pending.run.due > limit;

        while let Some(index) = self.progress.queue.iter().position(is_early)
            && let Some(pending) = self.progress.queue.remove(index)
        {
            self.add_repeat(Repeat { at: to_millis(pending.run.due), pending });
            self.is_dirty = true;
        }
    }

    fn add_repeat(&mut self, repeat: Repeat) {
        if self.progress.repeats.len() >= MAX_REPEATS {
            self.progress.repeats.pop_front();
        }
        self.progress.repeats.push_back(repeat);
    }

    /// Queues one run whose delay has ended. All other runs take precedence.
    pub(super) fn queue_repeat(&mut self) {
        let now = self.now.wall;
        for Repeat { pending, at } in &mut self.progress.repeats {
            // The clock may have been set back.
            if !repeats_first_attempt(pending) {
                *at = to_millis(now + delay(self.schedule, pending.failures)).min(*at);
            }
        }

        if self.next_repeat().is_some_and(|at| at <= now) {
            let repeats = &mut self.progress.repeats;
            let index = repeats.iter().position(|it| from_millis(it.at) <= now);
            self.progress
                .queue
                .extend(index.and_then(|it| repeats.remove(it)).map(|it| it.pending));
        }
    }

    /// Returns when the next run is repeated, unless another run is in its way.
    pub(super) fn next_repeat(&self) -> Option<SystemTime> {
        let is_idle = !self.is_stopping && !self.is_active() && self.progress.queue.is_empty();
        self.progress.repeats.iter().map(|it| from_millis(it.at)).min().filter(|_| is_idle)
    }
}

fn delay(schedule: &Schedule, failures: u32) -> Duration {
    let factor = 2_u32.saturating_pow(failures.saturating_sub(1));
    schedule.backoff.saturating_mul(factor).min(LONGEST_DELAY)
}
