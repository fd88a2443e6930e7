//! The turn of the alarm handler, and its retries.

use std::time::Duration;

use pogo_runtime::{
    Exit,
    internal::entity_metrics::{HandlerIndex, TurnOutcome},
};
use tracing::Instrument;

use super::{
    Runner,
    containment::contain,
    turn::{Next, Room},
};
use crate::{
    Cause, LOG,
    commits::{Origin, Retry},
    error::Failure,
    gate,
    meter::Stopwatch,
    time::{Time, backoff},
};

const FIRST_RETRY: Duration = Duration::from_secs(1);

impl Runner<'_> {
    /// Runs the alarm handler if it is due. The child's alarm may be earlier, or the clock may have been set back since.
    pub(super) async fn on_alarm(&mut self) -> Exit {
        // The alarm handler must start from stored state.
        self.commits.flush().await?;

        // The gate can wait for a partition to heal, so check the time again afterwards.
        if let Some(alarm) = self.commits.draft.alarm.filter(|_| self.is_alarm_due())
            && gate::pass(self.child, self.settings).await.is_ok()
            && self.is_alarm_due()
        {
            let stopwatch = Stopwatch::start(HandlerIndex::ALARM);
            let result = self.take_alarm_turn().await;
            self.commits
                .meter
                .conclude(stopwatch.stop(), result.as_ref().map(|()| TurnOutcome::Ok));

            match result {
                Ok(()) => {
                    self.commits.retry = None;
                    self.commits.mark_dirty(Origin::Entity);
                }
                Err(failure) => self.retry_alarm(alarm, &failure.reason),
            }
        }

        let now = self.now();
        // A rejected write may have expired the draft's replies without storing that.
        if self.commits.stored.is_purge_due(now) {
            self.expire_records(now);
            self.commits.mark_dirty(Origin::Entity);
        }

        self.commits.replace_alarm().await
    }

    fn is_alarm_due(&self) -> bool {
        self.commits.handler_time() <= Some(self.now())
    }

    async fn take_alarm_turn(&mut self) -> Result<(), Failure> {
        let now = self.now();
        self.expire_records(now);

        // The handler starts without an alarm, so the alarm repeats only if the handler sets it again.
        let instance = self.begin_turn(None);
        let previous = self.previous();
        let span = tracing::info_span!(target: LOG, "alarm", entity = %pogo_core::invisible::Escaped(self.child.id()));
        let turn = async move {
            let mut instance = instance()?;
            instance
                .alarm()
                .await
                .map_err(|error| Failure::temporary(Cause::Other, error.to_string()))?;
            Next::of(instance, previous)
        };

        let limit = self.settings.alarm_timeout.unwrap_or(Duration::MAX);
        let next = contain(self.child, "alarm", limit, turn).instrument(span).await?;
        self.apply(next, Room::default())
    }

    fn retry_alarm(&mut self, alarm: Time, reason: &str) {
        let now = self.now();
        // Waiting as long as the alarm is late doubles the delay, also across moves and crashes.
        let delay = backoff(now.since(alarm).max(FIRST_RETRY), (self.child.id().as_str(), now));
        self.commits.retry = Some(Retry { alarm, at: now.after(delay) });

        if self.kind.warnings().may_log_retry(now) {
            tracing::warn!(target: LOG, entity = %pogo_core::invisible::Escaped(self.child.id()), reason, retry_in = ?delay, "the alarm handler failed");
        }
        self.condition.alarm_problem = Some(format!("its alarm handler fails: {reason}"));
    }
}
