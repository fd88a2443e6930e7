//! The requests of callers: reads, and writes with a key, with a ticket or with neither.

use std::{iter, pin::pin, time::Duration};

use pogo_core::mutant::is_mutated;
use pogo_runtime::{ChildError, Exit, ReplyTo};

use super::{
    Runner,
    containment::contain,
    turn::{Next, Room, Turn, load},
};
use crate::{
    Cause, Request, Response,
    commits::{Basis, Origin},
    error::Failure,
    json::Raw,
    keys::{self, Key},
    meter::Stopwatch,
    protocol::tickets::{self, Outcome, Ticket, Verdict},
    space,
    table::Handler,
    time::Time,
};

/// The room that any ticket needs, including a small reply.
const TICKET_BYTES: usize = tickets::ROW_BYTES + tickets::OUTCOME_BYTES + space::SMALL_REPLY_BYTES;

impl Runner<'_> {
    pub(super) async fn on_request(&mut self, request: &Request, to: ReplyTo<Response>) -> Exit {
        let time_left = to.time_left();
        let (index, handler) = self.kind.table().find(request.name());
        let stopwatch = Stopwatch::start(index);

        // A key or ticket is looked up even if this member lacks its handler.
        let reader = handler.filter(|handler| !handler.is_write);
        let (response, basis) = match reader {
            // A read of a draft that is refused would fail together with each write that precedes it.
            Some(handler) if request.stale || self.commits.is_refusing => {
                (self.read_stored(handler, request, time_left).await?, Basis::Stored)
            }
            Some(_) if self.commits.draft.state.is_none() => (Response::Missing, Basis::Draft),
            Some(_) => (self.respond(request, time_left, 0).await?, Basis::Draft),
            None => self.write(request, time_left).await?,
        };

        let turn = Some(stopwatch.stop());
        if let Response::NotApplied(failure) | Response::Cancelled(failure) = &response {
            self.condition.note_failure(handler, failure.cause);
        }

        // A stale read skips the gate, because its caller accepts an outdated value (R38).
        if (reader.is_some() && request.stale) || is_mutated("reply precedes its commit") {
            self.commits.meter.release(to, response, turn);
        } else {
            self.commits.reply(to, response, basis, turn);
        }
        Ok(())
    }

    /// Runs a read handler on the stored state, so that its response depends on no pending write.
    async fn read_stored(
        &mut self,
        handler: &Handler,
        request: &Request,
        time_left: Duration,
    ) -> Result<Response, ChildError> {
        let Some(json) = self.commits.stored.state.clone() else { return Ok(Response::Missing) };

        let Self { kind, child, .. } = *self;
        let alarm = self.commits.stored.alarm;
        let span = request.trace.span(child.id(), handler.name);
        let turn = async move {
            let mut instance = load(kind, child, Some(&json))?;
            instance.changes().alarm = alarm;
            handler.run(&mut *instance, &request.args).await
        };

        let turn = contain(child, handler.name, self.time_limit(time_left), turn);
        let result = self.commits.during(pin!(span.around(turn))).await?;
        Ok(result.unwrap_or_else(Response::NotApplied))
    }

    /// Runs the handler and applies its changes, if they leave room for a record of `added` bytes.
    async fn respond(
        &mut self,
        request: &Request,
        time_left: Duration,
        added: usize,
    ) -> Result<Response, ChildError> {
        Ok(match self.take_turn(request.name(), &request.args, &request.trace, time_left).await? {
            Turn::Changed { reply, next } => self
                .apply_request(next, added)
                .map_or_else(Response::NotApplied, |()| Response::Ok(reply)),
            Turn::Unchanged(response) => response,
        })
    }

    fn apply_request(&mut self, next: Next, added: usize) -> Result<(), Failure> {
        self.apply(next, Room { added, ..Room::default() })?;
        self.commits.mark_dirty(Origin::Client);
        Ok(())
    }

    async fn write(
        &mut self,
        request: &Request,
        time_left: Duration,
    ) -> Result<(Response, Basis), ChildError> {
        let now = self.now();
        self.expire_records(now);

        let response = if let Some(key) = &request.key {
            let key = Key::new(key, request.name(), &request.args);
            let mut keys = spellings(key, request);
            if let Some(repeated) = keys.find_map(|spelling| self.repeat_key(spelling, now)) {
                return Ok(repeated);
            }
            self.write_with_key(request, time_left, key, now).await?
        } else if let Some(ticket) = request.ticket() {
            self.write_with_ticket(request, time_left, ticket, now).await?
        } else {
            self.respond(request, time_left, 0).await?
        };

        Ok((response, Basis::Draft))
    }

    /// Returns the response for a key that has been used, and renews its lifetime.
    fn repeat_key(&mut self, key: Key, now: Time) -> Option<(Response, Basis)> {
        let drafted = self.commits.draft.keys.repeat(key, Time::ZERO)?;
        if self.commits.draft.keys.renew(key, now.after(self.settings.key_lifetime)) {
            self.commits.mark_dirty(Origin::Entity);
        }

        // A key that is stored does not depend on the draft, which may still be refused. The draft may have replaced an
        // extended one.
        let stored = self.commits.stored.keys.repeat(key, now);
        Some(stored.map_or((drafted, Basis::Draft), |response| (response, Basis::Stored)))
    }

    async fn write_with_key(
        &mut self,
        request: &Request,
        time_left: Duration,
        key: Key,
        now: Time,
    ) -> Result<Response, ChildError> {
        // A delayed attempt must not be applied after a later one with its key was rejected.
        let draft = &self.commits.draft;
        let challenge = |spelling| draft.rejections.challenge(spelling, request.nonce?, now);
        if let Some(nonce) = spellings(key, request).find_map(challenge) {
            return Ok(Response::Resend(nonce));
        }

        while self.commits.draft.keys.len() >= self.settings.max_keys {
            if !self.commits.draft.keys.forget_extended() {
                return Ok(Response::NotApplied(self.keys_full("raise `MAX_KEYS`")));
            }
        }

        let result =
            match self.take_turn(request.name(), &request.args, &request.trace, time_left).await? {
                Turn::Changed { reply, next } => {
                    self.apply_with_key(next, key, &reply).map(|()| Response::Ok(reply))
                }
                Turn::Unchanged(response @ Response::Rejected(_)) => {
                    self.record_rejection(key).map(|()| response)
                }
                Turn::Unchanged(response) => Ok(response),
            };
        Ok(result.unwrap_or_else(Response::NotApplied))
    }

    fn apply_with_key(&mut self, next: Next, key: Key, reply: &Raw) -> Result<(), Failure> {
        let limit = space::key_bytes(next.state_bytes());
        // Waiting would not help a reply that exceeds the limit by itself.
        let reply = Some(reply).filter(|json| keys::ENTRY_BYTES + json.get().len() <= limit);
        let added = keys::ENTRY_BYTES + reply.map_or(0, |json| json.get().len());

        self.commits.draft.keys.shrink_to(limit.saturating_sub(added));
        if self.commits.draft.keys.bytes() + added > limit {
            return Err(self.keys_full("make the state and the replies smaller"));
        }

        let expiry = self.now().after(self.settings.key_lifetime);
        self.apply_request(next, added)?;
        self.commits.draft.keys.insert(key, expiry, reply.cloned());
        Ok(())
    }

    fn record_rejection(&mut self, key: Key) -> Result<(), Failure> {
        self.commits.draft.reserve(keys::ENTRY_BYTES)?;

        let expiry = self.now().after(self.settings.key_lifetime);
        self.commits.draft.rejections.insert(key, expiry);
        self.commits.mark_dirty(Origin::Entity);
        Ok(())
    }

    fn keys_full(&self, remedy: &str) -> Failure {
        let count = self.commits.draft.keys.len();
        let reason = format!(
            "the entity has {count} keys that are younger than {:?}: wait, {remedy} or shorten `KEY_LIFETIME`",
            self.settings.key_lifetime
        );
        Failure::temporary(Cause::KeysFull, reason)
    }

    async fn write_with_ticket(
        &mut self,
        request: &Request,
        time_left: Duration,
        ticket: &Ticket,
        now: Time,
    ) -> Result<Response, ChildError> {
        let interrupted = || {
            Failure::temporary(
                Cause::Interrupted,
                "a crash or a broken connection interrupted it, and it has been cancelled",
            )
        };

        let response =
            match self.commits.draft.tickets.judge(ticket, self.settings.is_repeatable, now) {
                Verdict::Known(Outcome::Ok(reply)) => return Ok(Response::Ok(Raw::clone(reply))),
                Verdict::Known(Outcome::Applied) => return Ok(Response::ReplyLost),
                Verdict::Known(Outcome::Cancelled) => {
                    return Ok(Response::Cancelled(interrupted()));
                }
                Verdict::Expired(horizon) => return Ok(Response::Expired(horizon)),
                Verdict::Cancel => Response::NotApplied(interrupted()),
                Verdict::Run => self.respond(request, time_left, TICKET_BYTES).await?,
            };

        if let Response::Ok(reply) = &response {
            let outcome = if self.may_store(reply) {
                Outcome::Ok(Raw::clone(reply))
            } else {
                Outcome::Applied
            };
            self.commits.draft.tickets.record(ticket, outcome);
        } else if ticket.is_repeat {
            return Ok(self.cancel(ticket, response));
        }
        Ok(response)
    }

    fn may_store(&self, reply: &Raw) -> bool {
        let draft = &self.commits.draft;
        let len = reply.get().len();

        len <= space::SMALL_REPLY_BYTES
            || (len <= space::TICKET_REPLY_BYTES
                && draft.ticket_bytes() + len <= space::TICKETS_BYTES
                && draft.state_bytes() + draft.record_bytes() + len <= space::STATE_BYTES)
    }

    /// Makes the failure of a repeated attempt final, because an earlier one may still arrive.
    fn cancel(&mut self, ticket: &Ticket, response: Response) -> Response {
        if let Err(failure) = self.commits.draft.reserve(TICKET_BYTES) {
            return Response::NotApplied(failure);
        }

        self.commits.draft.tickets.record(ticket, Outcome::Cancelled);
        self.commits.mark_dirty(Origin::Entity);

        if let Response::NotApplied(failure) = response {
            Response::Cancelled(failure)
        } else {
            response
        }
    }
}

/// Returns `key`, and then the request's alias of it. The order matters if a checkpoint has both, for different writes.
fn spellings(key: Key, request: &Request) -> impl Iterator<Item = Key> {
    let alias = request.key_alias.as_deref().map(|alias| key.renamed(alias));
    iter::once(key).chain(alias)
}
