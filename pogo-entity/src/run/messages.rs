//! The turns for the messages that an entity receives.

use std::{collections::BTreeSet, pin::pin};

use pogo_core::mutant::is_mutated;
use pogo_runtime::{
    ChildError, Exit, ReplyTo,
    internal::{self, entity_metrics::TurnOutcome, is_live, sharding::is_hosted},
};
use serde_json::value::{RawValue, to_raw_value};
use tokio::time::Instant;

use super::{
    Runner,
    events::BATCH_TIME,
    turn::{Room, Turn},
};
use crate::{
    Cause, Consistency, Delivery, DeliveryError, Response,
    commits::{Basis, Origin},
    error::Failure,
    json::Raw,
    meter::Stopwatch,
    protocol::{
        channel::{Header, UniqueId},
        inbox::{Generations, MARKER_BYTES, ROW_BYTES, sender_bytes},
    },
    relay::CALL_TIMEOUT,
    space,
    trace::Caller,
    wire::{Batch, Message, Receipt, Relayed},
};

/// The number of confirmations after which a generation is outdated for all senders.
const RECENT_CONFIRMATIONS: usize = 2_048;
const REASON_CHARS: usize = 500;
/// The most channels that a run remembers as harmless. A stopped sender never closes its channel.
const HARMLESS_CHANNELS: usize = 2_048;

/// What one run knows about its senders.
pub(super) struct Senders {
    pub(super) generations: Generations,
    /// The open channels from which this run has received a message that was no suspect. Messages are handled in order, so
    /// no earlier run has begun a later one. A run that moves passes them on.
    harmless: BTreeSet<UniqueId>,
}

impl Senders {
    fn note_batch(&mut self, batch: &Batch) {
        let Some(first) = batch.messages.first() else {
            self.harmless.remove(&batch.header.channel);
            return;
        };

        if !first.is_suspect {
            if self.harmless.len() >= HARMLESS_CHANNELS {
                self.harmless.pop_first();
            }
            self.harmless.insert(batch.header.channel);
        }
    }
}

impl Runner<'_> {
    pub(super) async fn on_relayed(&mut self, relayed: &Relayed, to: ReplyTo<Response>) -> Exit {
        if let Relayed::Drop(place) = relayed {
            self.on_drop(*place, to);
            return Ok(());
        }
        if let Relayed::Retry(place) = relayed {
            self.on_retry(*place, to);
            return Ok(());
        }

        if let Err(refusal) = self.gate_confirmation(relayed).await? {
            to.send(Response::NotApplied(refusal));
            return Ok(());
        }
        let inherited = match self.inherit_harmless(relayed).await? {
            Ok(channels) => channels,
            Err(refusal) => {
                to.send(Response::NotApplied(refusal));
                return Ok(());
            }
        };

        let create = || {
            let generations = Generations::new(self.ids.issue(self.child), RECENT_CONFIRMATIONS);
            Box::new(Senders { generations, harmless: BTreeSet::new() })
        };
        let senders = self.senders.get_or_insert_with(create);
        senders.harmless.extend(inherited);

        let generations = &mut senders.generations;
        let Relayed::Batch(batch) = relayed else {
            // This needs no gate, because no other instance accepts this generation.
            to.send(Response::Receipt(Box::new(Receipt::new(generations.current()))));
            return Ok(());
        };

        let admission = self.commits.draft.inbox.admit(&batch.header, generations);
        let mut receipt = Box::new(Receipt::new(generations.current()));
        if admission.is_current {
            senders.note_batch(batch);
        }

        let now = self.now();
        self.expire_records(now);
        if admission.has_forgotten {
            self.commits.mark_dirty(Origin::Entity);
        }

        if admission.is_current {
            self.receive(batch, &mut receipt).await?;
        } else if !batch.messages.is_empty() {
            receipt.failure = Some(Failure::temporary(
                Cause::Interrupted,
                "the attempt was outdated when it arrived",
            ));
        }

        self.commits.reply(to, Response::Receipt(receipt), Basis::Draft, None);
        Ok(())
    }

    /// Makes a sender's confirmation pass the gate even if the kind is available. Otherwise an outdated run would acknowledge it,
    /// and the row would keep the results for ever.
    async fn gate_confirmation(
        &mut self,
        relayed: &Relayed,
    ) -> Result<Result<(), Failure>, ChildError> {
        let is_ungated =
            self.settings.consistency == Consistency::Available && is_hosted(self.child);
        let is_confirmation = matches!(relayed, Relayed::Batch(batch) if batch.messages.is_empty());
        if !is_ungated || is_mutated("confirmation is ungated") || !is_confirmation {
            return Ok(Ok(()));
        }

        let confirmed = self.commits.during(pin!(internal::confirm(self.child))).await?;
        Ok(confirmed.map_err(|error| Failure::temporary(Cause::Unavailable, error.to_string())))
    }

    /// Marks the harmless channels in the draft, because this run has taken its last turn.
    pub(super) fn hand_over_harmless(&mut self) {
        let Some(senders) = &self.senders else { return };
        let draft = &mut *self.commits.draft;
        let room = space::TOTAL_BYTES.saturating_sub(draft.state_bytes() + draft.record_bytes());

        let marked = senders.harmless.iter().filter(|channel| draft.inbox.mark_harmless(**channel));
        if marked.take(room / MARKER_BYTES).count() > 0 {
            self.commits.mark_dirty(Origin::Entity);
        }
    }

    /// Returns the channels that the previous run has marked as harmless, if `relayed` has messages of one.
    ///
    /// The marks are removed from the checkpoint first. They would otherwise hide a crash of this run.
    async fn inherit_harmless(
        &mut self,
        relayed: &Relayed,
    ) -> Result<Result<Vec<UniqueId>, Failure>, ChildError> {
        let is_marked = matches!(relayed, Relayed::Batch(batch)
            if !batch.messages.is_empty() && self.commits.stored.inbox.is_harmless(batch.header.channel));
        if !is_marked {
            return Ok(Ok(Vec::new()));
        }

        let channels = self.commits.draft.inbox.take_harmless();
        self.commits.mark_dirty(Origin::Entity);
        Ok(self.store_draft().await?.map(|()| channels))
    }

    /// Handles the new messages of a current attempt in order, until one cannot get a result yet.
    async fn receive(&mut self, batch: &Batch, receipt: &mut Receipt) -> Result<(), ChildError> {
        let Batch { header, messages, .. } = batch;
        let began = Instant::now();

        // A repeated attempt begins with the messages that already have a result. They must not run again.
        let known = self.commits.draft.inbox.results(header).len();
        for (index, message) in messages.iter().enumerate().skip(known) {
            let limit = self.result_limit();
            if limit == space::RESULT_BYTES {
                self.condition.note_inbox_has_room();
            }

            // A sender that has used its share of the inbox must confirm its results first.
            if index > 0 && (began.elapsed() > BATCH_TIME || self.result_bytes(header) > limit) {
                break;
            }

            let mut outcome = self.receive_one(batch, index, message).await?;
            if self.is_suspect(header, message) {
                // A stored start marker would blame this message for a crash in the next turn.
                outcome = outcome.and(self.store_draft().await?);
            }

            if let Err(failure) = outcome {
                if failure.cause == Cause::Busy {
                    self.condition.note_inbox_is_full();
                }
                receipt.failure = Some(failure);
                break;
            }
        }

        let results = self.commits.draft.inbox.results(header);
        receipt.results = results.iter().take(messages.len()).cloned().collect();
        Ok(())
    }

    /// Adds the result of the first new message to the draft, or returns why it has none yet.
    async fn receive_one(
        &mut self,
        batch: &Batch,
        index: usize,
        message: &Message,
    ) -> Result<Result<(), Failure>, ChildError> {
        let attempt = if self.result_limit() == 0 {
            Err(inbox_full())
        } else if message.is_cancelled {
            let reason = "an operator has cancelled it".to_owned();
            self.refuse(DeliveryError::Failed { reason, cause: Cause::Cancelled })
        } else if self.has_crashed(&batch.header)? {
            self.refuse_after_crash(message)
        } else if self.is_suspect(&batch.header, message) {
            self.take_marked_turn(batch, message).await?
        } else {
            self.take_message_turn(message).await?
        };

        let is_last = batch.is_last_attempt && index == 0;
        Ok(self.conclude(attempt, is_last).map(|result| {
            self.commits.draft.inbox.record(&batch.header, result);
            self.record_sender(batch);
            self.commits.mark_dirty(Origin::Client);
        }))
    }

    /// Returns whether the message may have crashed a member. Its sender cannot tell that from a timeout or its own move.
    fn is_suspect(&self, header: &Header, message: &Message) -> bool {
        let is_harmless = |senders: &Senders| senders.harmless.contains(&header.channel);
        message.is_suspect && !self.senders.as_deref().is_some_and(is_harmless)
    }

    /// Returns whether a process has begun to handle the first new message, and is gone.
    fn has_crashed(&self, header: &Header) -> Result<bool, ChildError> {
        let Some(process) = self.commits.draft.inbox.started_by(header) else { return Ok(false) };
        // A refused write or an interrupted run leaves a start marker too.
        Ok(!is_live(&self.child.supervisor()?, process))
    }

    fn refuse_after_crash(&mut self, message: &Message) -> Result<Raw, Failure> {
        let reason = format!(
            "a member failed while the handler {:?} of {:?} ran a repeated message; it is not run again, because its input may have crashed that member",
            message.name,
            self.child.id()
        );
        internal::report_failed_handler(self.child, reason.clone());
        self.refuse(DeliveryError::Failed { reason, cause: Cause::Crashed })
    }

    /// Stores a start marker, and then runs the handler. If that crashes this member, the next run finds the marker.
    async fn take_marked_turn(
        &mut self,
        batch: &Batch,
        message: &Message,
    ) -> Result<Result<Raw, Failure>, ChildError> {
        if let Err(failure) = self.commits.draft.reserve(ROW_BYTES + MARKER_BYTES) {
            return Ok(Err(failure));
        }

        self.commits
            .draft
            .inbox
            .set_started_by(&batch.header, internal::boot(&self.child.supervisor()?));
        self.record_sender(batch);
        self.commits.mark_dirty(Origin::Entity);
        if let Err(failure) = self.store_draft().await? {
            return Ok(Err(failure));
        }

        // The draft is not dirty, so the stored marker stays until the turn has ended.
        self.commits.draft.inbox.set_started_by(&batch.header, None);
        let attempt = self.take_message_turn(message).await?;
        self.commits.mark_dirty(Origin::Entity);
        Ok(attempt)
    }

    /// Waits until the draft is stored. Returns the refusal if it has been reset instead.
    async fn store_draft(&mut self) -> Result<Result<(), Failure>, ChildError> {
        // An earlier refusal must not count for this write. Its reset has also outdated the decoded state.
        if self.commits.refusal.take().is_some() {
            self.decoded = None;
        }

        self.commits.flush().await?;
        Ok(self.commits.refusal.clone().map_or(Ok(()), Err))
    }

    /// Names the sender in its row, if there is room.
    fn record_sender(&mut self, Batch { header, sender, .. }: &Batch) {
        let draft = &mut *self.commits.draft;
        if let Some(sender) = sender
            && draft.inbox.lacks_sender(header.channel)
            && draft.reserve(sender_bytes(sender)).is_ok()
        {
            draft.inbox.set_sender(header.channel, sender.clone());
        }
    }

    /// Returns the size of the largest result that the inbox admits now.
    ///
    /// Stopped senders never confirm their results. The room for small results keeps a few large ones from blocking all senders.
    fn result_limit(&self) -> usize {
        match self.commits.draft.inbox_bytes() {
            ..space::CROWDED_INBOX_BYTES => space::RESULT_BYTES,
            space::CROWDED_INBOX_BYTES..space::INBOX_BYTES => space::SMALL_RESULT_BYTES,
            _ => 0,
        }
    }

    fn result_bytes(&self, header: &Header) -> usize {
        self.commits.draft.inbox.results(header).iter().map(|result| result.get().len()).sum()
    }

    /// Runs the handler of a message, applies its changes and counts the attempt.
    async fn take_message_turn(
        &mut self,
        message: &Message,
    ) -> Result<Result<Raw, Failure>, ChildError> {
        let (index, handler) = self.kind.table().find(&message.name);
        let stopwatch = Stopwatch::start(index);
        let sender = Caller::of_item(message.trace.as_ref());
        let turn = self.take_turn(&message.name, &message.args, &sender, CALL_TIMEOUT).await?;

        let is_rejected = matches!(turn, Turn::Unchanged(Response::Rejected(_)));
        let outcome = if is_rejected { TurnOutcome::Rejected } else { TurnOutcome::Ok };
        let attempt = self.apply_message(message, turn);
        if attempt.as_ref().is_err_and(|failure| failure.cause == Cause::Busy) {
            // Waiting for room in the inbox is backpressure, and not a failure of the handler.
            return Ok(attempt);
        }

        self.commits.meter.conclude(stopwatch.stop(), attempt.as_ref().map(|_| outcome));
        if let Err(failure) = &attempt {
            self.condition.note_failure(handler, failure.cause);
        }
        Ok(attempt)
    }

    fn apply_message(&mut self, message: &Message, turn: Turn) -> Result<Raw, Failure> {
        match turn {
            Turn::Changed { reply, next } => {
                let reply = if message.wants_result { &*reply } else { RawValue::NULL };
                self.encode(&Ok(reply)).and_then(|result| {
                    let room = Room {
                        added: row_bytes(&result),
                        removed: 0,
                        outbox_reserve: space::OUTBOX_RESERVE_BYTES,
                    };

                    let has_outgoing = next.has_outgoing();
                    // Two full entities that waited for each other's outbox would deadlock.
                    self.apply(next, room).map_err(|failure| Failure {
                        is_retryable: failure.is_retryable && !has_outgoing,
                        ..failure
                    })?;
                    Ok(result)
                })
            }
            Turn::Unchanged(Response::Rejected(error)) => {
                self.refuse(DeliveryError::Rejected(&error))
            }
            Turn::Unchanged(response) => Err(response.into_failure()),
        }
    }

    /// Returns the result of a message, for which the draft then has room. After an error, the sender tries again.
    fn conclude(&mut self, attempt: Result<Raw, Failure>, is_last: bool) -> Result<Raw, Failure> {
        match attempt {
            // The sender cannot count timeouts, because it has stopped waiting by then.
            Err(Failure { reason, is_retryable: false, cause, .. })
                if is_last || cause == Cause::TimedOut =>
            {
                self.refuse(DeliveryError::Failed {
                    reason: reason.chars().take(REASON_CHARS).collect(),
                    cause,
                })
            }
            result => result,
        }
    }

    fn refuse(&mut self, error: DeliveryError<&RawValue>) -> Result<Raw, Failure> {
        let result = self.encode(&Err(error))?;
        self.commits.draft.reserve(row_bytes(&result))?;
        Ok(result)
    }

    fn encode(&self, result: &Delivery<&RawValue, &RawValue>) -> Result<Raw, Failure> {
        let json = to_raw_value(result).map_err(Failure::invalid_value)?;

        let len = json.get().len();
        if len > space::RESULT_BYTES {
            return Err(Failure::too_large("the result of the message", len, space::RESULT_BYTES));
        }
        if len > space::SMALL_RESULT_BYTES && len > self.result_limit() {
            return Err(inbox_full());
        }

        Ok(json.into())
    }
}

fn inbox_full() -> Failure {
    Failure::temporary(Cause::Busy, "too many of its senders have not confirmed their results")
}

fn row_bytes(result: &RawValue) -> usize {
    ROW_BYTES + result.get().len()
}
