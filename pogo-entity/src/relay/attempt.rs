//! One attempt to deliver messages, to run an effect or to handle a parked result.

use std::{fmt::Display, panic::AssertUnwindSafe, sync::Arc, time::Duration};

use futures_util::{
    FutureExt,
    future::{AbortRegistration, Abortable, Aborted},
};
use pogo_core::invisible::Escaped;
use pogo_runtime::{
    CallError,
    internal::{self, sharding},
};
use serde_json::value::{RawValue, to_raw_value};
use tokio::time::{sleep, timeout};

use super::{CALL_TIMEOUT, Report, moves};
use crate::{
    Cause, Consistency, EffectContext, EffectId, LOG, Request, Response,
    error::Failure,
    gate,
    handlers::report_panic,
    json::Raw,
    kind::{EntityChild, Kind},
    outbox::{Item, ReceiverSettings, Route, Target},
    protocol::channel::Generation,
    time::{Time, backoff},
    trace::Caller,
    wire::{Batch, Message, Receipt, Relayed},
};

const BATCH_MESSAGES: usize = 64;
const FIRST_MESSAGE_RETRY: Duration = Duration::from_millis(100);
const LONGEST_MESSAGE_RETRY: Duration = Duration::from_secs(10);
const FIRST_EFFECT_RETRY: Duration = Duration::from_secs(1);
const PARKED_REASON: &str = "a message has failed and is parked: list it with `pogo state ID --items`, and then use `--retry` or `--drop`";

/// Returns the position after the messages that one attempt carries.
pub(super) fn batch_end(Route { channel, .. }: &Route) -> u64 {
    channel.settled() + channel.items().len().min(BATCH_MESSAGES) as u64
}

/// Returns the backoff after `attempts` in this run. It is at least the time for which the route `failed_before` this run.
pub(super) fn retry_delay(
    route: &Route,
    attempts: u32,
    failed_before: Duration,
) -> Option<Duration> {
    // The handler of a parked result has failed before.
    let failures = attempts.saturating_add(route.to.is_parked().into());
    let factor = 2_u32.saturating_pow(failures.checked_sub(1)?);
    // The host has already waited for the first attempt of this run.
    let least = if attempts == 0 { Duration::ZERO } else { failed_before };

    let delay = match route.to {
        Target::Entity { .. } => {
            (FIRST_MESSAGE_RETRY * factor).max(least).min(LONGEST_MESSAGE_RETRY)
        }
        Target::Effect(_) => (FIRST_EFFECT_RETRY * factor).max(least),
    };
    Some(backoff(delay, (route.channel.id(), attempts)))
}

pub(super) struct Attempt {
    pub(super) child: EntityChild,
    pub(super) kind: Arc<dyn Kind>,
    /// A copy of the stored route.
    pub(super) route: Route,
    pub(super) generation: Option<Generation>,
    /// The messages before this position are [suspects](Message::is_suspect).
    pub(super) suspect_until: u64,
    /// The backoff before a retry.
    pub(super) delay: Option<Duration>,
    /// See [`Batch::is_last_attempt`].
    pub(super) is_last: bool,
}

impl Attempt {
    /// Returns a report even if the attempt is interrupted, so that the next one never overlaps it.
    pub(super) async fn run(self, interruption: AbortRegistration) -> Report {
        let mut is_unanswered = false;
        let result = Abortable::new(self.complete(&mut is_unanswered), interruption).await;
        let report = result.unwrap_or_else(|Aborted| {
            let failure =
                Failure::temporary(Cause::Interrupted, "an operator has cancelled an item");
            Report { failure: Some(failure), ..Report::of(&self.route) }
        });

        Report { lost_until: is_unanswered.then(|| batch_end(&self.route)), ..report }
    }

    /// `is_unanswered` is true while the receiver may have the messages, and has not responded.
    async fn complete(&self, is_unanswered: &mut bool) -> Report {
        if let Some(delay) = self.delay {
            sleep(delay).await;
        }

        let mut report = Report::of(&self.route);
        let result = match &self.route.to {
            Target::Entity { settings, .. } => {
                self.deliver(settings, is_unanswered).await.map(|receipt| {
                    report.results = receipt.results;
                    report.failure = receipt.failure;
                    report.generation = Some(receipt.generation);
                })
            }
            Target::Effect(_) if report.is_parked => {
                self.pass_gate().await.map(|item| report.results.push(Raw::clone(&item.args)))
            }
            // Its failing attempts keep the problem reported, also after a move or an eviction.
            Target::Effect(_) if self.route.to.is_parked_message() => Err(PARKED_REASON.to_owned()),
            Target::Effect(name) => self.attempt_effect(name, &mut report).await,
        };

        if let Err(reason) = result {
            report.failure = Some(Failure::temporary(Cause::Unavailable, reason));
        }
        report
    }

    async fn deliver(
        &self,
        settings: &RawValue,
        is_unanswered: &mut bool,
    ) -> Result<Receipt, String> {
        let to = crate::json::decode(settings).map_err(describe)?;
        let generation = match self.generation.filter(|_| !self.may_have_been_evicted(&to)) {
            Some(known) => known,
            None => receipt(self.call(&to, Relayed::Probe).await)?.generation,
        };

        // The order matters: if a successor settles these messages after the gate, that outdates the generation.
        // Even an available kind needs this proof, or an outdated instance would repeat its messages.
        internal::confirm(&self.child).await.map_err(describe)?;

        let channel = &self.route.channel;
        let positions = channel.settled()..batch_end(&self.route);
        let messages = channel.items().iter().zip(positions).map(|(item, position)| Message {
            name: item.name.clone(),
            args: Raw::clone(&item.args),
            wants_result: item.then.is_some(),
            is_cancelled: item.is_cancelled,
            is_suspect: position < self.suspect_until,
            trace: item.trace.clone(),
        });
        let batch = Batch {
            header: channel.header(generation),
            messages: messages.collect(),
            is_last_attempt: self.is_last,
            sender: Some(self.child.id().clone()),
        };

        // The flag is set before the call, because an interruption can drop this future during the call.
        *is_unanswered = true;
        let response = self.call(&to, Relayed::Batch(batch)).await;
        *is_unanswered = response.as_ref().is_err_and(CallError::may_have_run);
        receipt(response)
    }

    /// Returns whether the receiver may have stopped during this attempt's delay. Its next run has another generation.
    fn may_have_been_evicted(&self, to: &ReceiverSettings) -> bool {
        let is_row = |member| sharding::placed_child(&member, &to.spec.id) != to.spec.id;
        self.delay.is_some() && self.child.supervisor().is_ok_and(is_row)
    }

    async fn call(&self, to: &ReceiverSettings, body: Relayed) -> Result<Box<RawValue>, CallError> {
        let request = to_raw_value(&Request::relayed(body)).map_err(|error| {
            CallError::Illegible { id: to.spec.id.clone(), reason: error.to_string() }
        })?;

        let member = self.child.supervisor()?;
        let consistency =
            if to.is_available { Consistency::Available } else { Consistency::Deployment };
        sharding::call_receiver(
            &member,
            &to.spec,
            consistency,
            to.is_sharded,
            &request,
            CALL_TIMEOUT,
        )
        .await
    }

    /// Returns the single item of the channel, once this instance is known to be current.
    async fn pass_gate(&self) -> Result<&Item, String> {
        gate::pass(&self.child, self.kind.settings()).await.map_err(describe)?;
        Ok(self.route.channel.items().front().ok_or("its argument is missing")?)
    }

    /// Returns an error if the effect has not begun. Otherwise the report has its outcome.
    async fn attempt_effect(&self, name: &str, report: &mut Report) -> Result<(), String> {
        let index = self.kind.table().effect(name).ok_or("this member has no such effect")?;

        // The gate comes last, because the guard may have to wait for a move.
        report.guard = Some(moves::begin_effect(&self.child).await);
        let item = self.pass_gate().await?;

        let cx = EffectContext {
            id: EffectId(self.route.channel.id()),
            kind: self.kind.settings().kind,
            entity: self.child.id().clone(),
            supervisor: self.child.supervisor().map_err(describe)?,
            age: item
                .since
                .map_or(Duration::ZERO, |start| Time::from(self.child.now()).since(start)),
        };
        let span = Caller::of_item(item.trace.as_ref()).child_span(|parent| {
            tracing::info_span!(target: LOG, parent: parent, "effect", entity = %Escaped(self.child.id()), effect = name, id = %cx.id)
        });

        let effect = self.kind.run_effect(index, &item.args, cx).ok_or("it has no code")?;
        let limit = self.kind.settings().effect_timeout;
        let result =
            match timeout(limit, span.around(AssertUnwindSafe(effect).catch_unwind())).await {
                Ok(Ok(result)) => result,
                Ok(Err(panic)) => Err(report_panic(&self.child, name, &*panic)),
                Err(_) => {
                    let reason = format!("it did not finish within {limit:?} (`EFFECT_TIMEOUT`)");
                    Err(Failure::temporary(Cause::TimedOut, reason))
                }
            };

        report.effect = Some(self.kind.table().effect_label(index));
        match result {
            Ok(value) => report.results.push(value),
            Err(failure) => report.failure = Some(failure),
        }
        Ok(())
    }
}

fn receipt(response: Result<Box<RawValue>, CallError>) -> Result<Receipt, String> {
    let response: Response = crate::json::decode(&response.map_err(describe)?).map_err(describe)?;
    if let Response::Receipt(receipt) = response {
        Ok(*receipt)
    } else {
        Err(response.into_failure().reason)
    }
}

fn describe(error: impl Display) -> String {
    error.to_string()
}
