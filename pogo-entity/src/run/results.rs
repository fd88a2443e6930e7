//! The turns for the results of an entity's own messages and effects.

use pogo_runtime::{
    ChildError, Exit,
    internal::{self, entity_metrics::TurnOutcome},
};
use serde_json::value::{RawValue, to_raw_value};
use tokio::time::Instant;

use super::{
    Runner,
    events::BATCH_TIME,
    turn::{Room, Turn},
};
use crate::{
    Cause, LOG,
    commits::Origin,
    error::Failure,
    json::Raw,
    meter::Stopwatch,
    outbox::{Item, ParkedMessage, ResultHandler, Target},
    relay::{CALL_TIMEOUT, Report},
    trace::Caller,
};

/// How much of its error a parked message keeps.
const ERROR_CHARS: usize = 500;

impl Runner<'_> {
    /// Stores what an attempt has achieved, and lets the relay make the next one.
    pub(super) async fn on_report(&mut self, mut report: Report) -> Exit {
        let now = self.now();
        self.expire_records(now);
        if let Some(effect) = report.effect {
            self.commits.meter.count_effect(effect, report.failure.as_ref());
        }

        let Some(route) = self.commits.draft.outbox.route(report.channel) else {
            self.commits.relay.discard(&report);
            self.commits.dispatch_if_stored();
            return Ok(());
        };

        let to = route.to.clone();
        if report.failure.is_none() && route.channel.is_finished(report.position) {
            self.commits.draft.outbox.remove(report.channel);
            self.commits.mark_dirty(Origin::Entity);
        } else if let Err(failure) = self.settle(&report, &to).await? {
            // The relay ignores the failure of a report that has results.
            report.results.clear();
            report.failure = Some(failure);
        }

        if let Some(reason) = self.commits.relay.finish(&report, &to)
            && !to.is_parked_message()
            && self.kind.warnings().may_log_retry(now)
        {
            tracing::warn!(target: LOG, entity = %pogo_core::invisible::Escaped(self.child.id()), reason, "a delivery failed and will be retried");
        }

        self.commits.hold_until_stored(report.guard);
        self.commits.dispatch_if_stored();
        Ok(())
    }

    /// Removes each item that has a result, until a result can be neither handled nor parked, or the batch's time is up.
    async fn settle(
        &mut self,
        report: &Report,
        to: &Target,
    ) -> Result<Result<(), Failure>, ChildError> {
        let began = Instant::now();
        for (position, result) in (report.position..).zip(&report.results) {
            let route = self.commits.draft.outbox.route(report.channel);
            let Some(item) = route.and_then(|route| route.channel.awaiting(position)).cloned()
            else {
                break;
            };

            if let Some(then) = &item.then {
                let stopwatch = Stopwatch::start(self.kind.table().find(&then.name).0);
                let applied = self.take_result_turn(&item, then, result).await?;
                let outcome = applied.as_ref().map(|()| TurnOutcome::Ok);
                self.commits.meter.conclude(stopwatch.stop(), outcome);

                if let Err(Failure { cause, reason, .. }) = applied {
                    // A refused write has reset the draft, which is not the fault of this handler.
                    let is_reset = matches!(cause, Cause::StoreRefused | Cause::Unavailable);
                    let parked = item.with_args(Raw::clone(result));
                    if is_reset || to.is_parked() || !self.park(&item, Target::PARKED, parked) {
                        let reason = format!("its result handler {:?} fails: {reason}", then.name);
                        return Ok(Err(Failure::temporary(cause, reason)));
                    }
                }
            } else if let Err(failure) = self.park_if_failed(&item, to, result) {
                return Ok(Err(failure));
            }

            self.commits.draft.outbox.settle(report.channel);
            self.commits.mark_dirty(Origin::Entity);
            if began.elapsed() > BATCH_TIME {
                break;
            }
        }

        Ok(Ok(()))
    }

    /// Stores `parked` in place of `item`, so that the channel of that can continue. Returns whether there was room.
    fn park(&mut self, item: &Item, place: Target, parked: Item) -> bool {
        let draft = &mut *self.commits.draft;
        let added = draft.outbox.check_parking(&parked, item.bytes());
        let fits = added.is_some_and(|bytes| draft.reserve(bytes).is_ok());

        if fits {
            draft.outbox.push(place, parked, || self.ids.issue(self.child));
        }
        fits
    }

    /// Runs the result handler of `item` and applies its changes. The same commit removes that item.
    async fn take_result_turn(
        &mut self,
        item: &Item,
        then: &ResultHandler,
        result: &Raw,
    ) -> Result<Result<(), Failure>, ChildError> {
        let args = match self.handler(&then.name) {
            Ok(handler) => then.arguments(result, handler.parameters())?,
            Err(failure) => return Ok(Err(failure)),
        };

        // A result must not wait for the outbox, which only results can shrink.
        let room = Room { added: 0, removed: item.bytes(), outbox_reserve: usize::MAX };
        let sender = Caller::of_item(item.trace.as_ref());
        Ok(match self.take_turn(&then.name, &args, &sender, CALL_TIMEOUT).await? {
            Turn::Changed { next, .. } => self.apply(next, room),
            Turn::Unchanged(response) => Err(response.into_failure()),
        })
    }

    /// Parks a message without a result handler if it has failed, unless an operator has cancelled it.
    fn park_if_failed(
        &mut self,
        item: &Item,
        to: &Target,
        result: &RawValue,
    ) -> Result<(), Failure> {
        let result = serde_json::from_str::<Result<&RawValue, &RawValue>>(result.get());
        let (Ok(Err(error)), Target::Entity { .. }) = (result, to) else { return Ok(()) };

        let error: String = error.get().chars().take(ERROR_CHARS).collect();
        let outcome = if item.is_cancelled { "was cancelled" } else { "is parked" };
        let reason = format!("{:?} to {to} {outcome}: {error}", item.name);

        if !item.is_cancelled {
            let message = ParkedMessage { to: to.clone(), args: Raw::clone(&item.args), error };
            let parked =
                item.with_args(to_raw_value(&message).map_err(Failure::invalid_value)?.into());
            if !self.park(item, Target::PARKED_MESSAGE, parked) {
                let reason = "a message has failed, and the outbox has no room to park it: retry or drop its parked items";
                return Err(Failure::temporary(Cause::OutboxFull, reason));
            }
        }

        internal::report_dead_letter(self.child, reason);
        Ok(())
    }
}
