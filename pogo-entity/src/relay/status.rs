//! Describes an outbox to the host of a sharded entity, which then knows when the entity must run (R46).

use std::time::Duration;

use pogo_core::time::WallTime;
use pogo_runtime::internal::sharding::{self, OutboxRetry, OutboxStatus};

use super::{Progress, Relay, Step, active_routes};
use crate::{
    outbox::{Outbox, Route},
    time::Time,
};

/// How long a message counts as urgent although it fails. Most failures within this time are a move or a restart of its receiver.
const URGENT_TIME: Duration = Duration::from_secs(10);

impl Progress {
    /// Describes an attempt that begins after `delay`. Returns `None` if the entity should stay in memory for it.
    pub(super) fn retry_after(
        &self,
        delay: Duration,
        route: &Route,
        now: Time,
    ) -> Option<OutboxRetry> {
        let failing_for = self.since.elapsed();
        // Only this run knows how often the receiver's handler has failed.
        let is_urgent = failing_for < URGENT_TIME || self.handler_failures > 0;
        if is_urgent && !route.to.is_effect() {
            return None;
        }

        Some(OutboxRetry {
            at: WallTime::from_millis(now.after(delay).as_millis()),
            failing_since: WallTime::from_millis(now.before(failing_for).as_millis()),
        })
    }
}

impl Relay {
    /// Returns the status of the stored outbox, or of one that is about to be stored.
    fn status_of(&self, outbox: &Outbox) -> OutboxStatus {
        let retry_of = |route: &Route| {
            let progress = self.channels.get(&route.channel.id())?;
            progress.retry.filter(|_| progress.step == Step::of(route))
        };
        let combine = |one: Option<OutboxRetry>, other: Option<OutboxRetry>| {
            let (one, other) = one.zip(other)?;
            let failing_since = one.failing_since.max(other.failing_since);
            Some(OutboxRetry { at: one.at.min(other.at), failing_since })
        };

        let routes = outbox.routes();
        let retries = active_routes(&*self.kind, outbox).map(retry_of);
        OutboxStatus {
            has_only_effects: !routes.is_empty() && routes.iter().all(|route| route.to.is_effect()),
            retry: retries.reduce(combine).flatten(),
        }
    }

    /// Returns the status that the checkpoint with this outbox reports.
    pub(crate) fn status_for_checkpoint(&mut self, outbox: &Outbox) -> OutboxStatus {
        self.reported = self.status_of(outbox);
        self.reported
    }

    /// Reports the status of the stored outbox, if that has changed.
    pub(crate) fn report_status(&mut self, stored: &Outbox) {
        let status = self.status_of(stored);
        if status != self.reported {
            self.reported = status;
            sharding::report_outbox(&self.child, status);
        }
    }

    /// Returns how long the items had been failing in earlier runs.
    pub(super) fn inherited_failure_time(&self) -> Duration {
        let Some(retry) = self.reported.retry else { return Duration::ZERO };
        let now = Time::from(self.child.now());
        Duration::from_millis(now.as_millis().saturating_sub(retry.failing_since.as_millis()))
    }
}
