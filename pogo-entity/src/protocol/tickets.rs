//! The entity's side of tickets: it remembers the outcome of a write for as long as the caller may ask for it.

use std::{collections::VecDeque, ops::Not, time::Duration};

use pogo_core::id::BootId;
use serde::{Deserialize, Serialize};

use super::small_map::SmallMap;
use crate::time::Time;

/// How long a row outlasts its deadline. An entity that is created again relies on clocks that differ by less than this.
pub(crate) const CLOCK_SKEW: Duration = Duration::from_secs(30);

/// Identifies a write in each of its attempts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub(crate) struct Ticket {
    pub(crate) caller: BootId,
    pub(crate) number: u64,
    /// The lowest number for which the caller still awaits an outcome from this entity.
    pub(crate) floor: u64,
    /// When the caller stops waiting.
    pub(crate) deadline: Time,
    /// Whether an earlier attempt may have arrived, or may still arrive.
    #[serde(default, rename = "repeat", skip_serializing_if = "Not::not")]
    pub(crate) is_repeat: bool,
}

/// The final outcome of a ticket.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Outcome<R> {
    /// The write was applied, with this reply.
    Ok(R),
    /// The write was applied, and its reply was too large to store.
    Applied,
    /// The write will never be applied.
    Cancelled,
}

/// What an entity does with an attempt.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Verdict<'a, R> {
    /// Run the handler, and record a success. If a repeated attempt fails, record a cancellation.
    Run,
    /// Record a cancellation. The handler may have run in an instance that crashed, and must not run again.
    Cancel,
    /// Respond with this outcome.
    Known(&'a Outcome<R>),
    /// Refuse the attempt, because its outcome may have been forgotten. A new ticket needs a deadline after this time.
    Expired(Time),
}

/// The tickets of one caller.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
struct Row<R> {
    floor: u64,
    /// The latest deadline of any ticket that this row has held.
    deadline: Time,
    /// In ascending order of their numbers.
    outcomes: VecDeque<(u64, Outcome<R>)>,
}

/// The tickets that an entity stores. `R` is a reply.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) struct Tickets<R> {
    /// A ticket with a deadline up to this time may have been forgotten.
    horizon: Time,
    callers: SmallMap<BootId, Row<R>>,
}

impl<R> Tickets<R> {
    pub(crate) const fn new() -> Self {
        Self { horizon: Time::ZERO, callers: SmallMap::new() }
    }

    pub(crate) fn is_unused(&self) -> bool {
        self.horizon == Time::ZERO && self.callers.is_empty()
    }

    /// Prepares a loaded table. If none was stored, a deleted entity of the same name may have seen earlier tickets.
    pub(crate) fn open(&mut self, now: Time) {
        if self.is_unused() {
            self.horizon = now;
        }
    }

    pub(crate) fn judge(&self, ticket: &Ticket, is_repeatable: bool, now: Time) -> Verdict<'_, R> {
        let row = self.callers.get(&ticket.caller);
        if let Some(outcome) = row.and_then(|row| row.outcome(ticket.number)) {
            return Verdict::Known(outcome);
        }

        let may_be_forgotten =
            ticket.deadline <= self.horizon || row.is_some_and(|row| ticket.number < row.floor);
        // The row of a caller with a slow clock would expire while that caller waits.
        let is_late = !ticket.is_repeat && ticket.deadline < now;

        if may_be_forgotten || is_late {
            Verdict::Expired(self.horizon.max(now))
        } else if ticket.is_repeat && !is_repeatable {
            Verdict::Cancel
        } else {
            Verdict::Run
        }
    }

    /// Records the outcome of a ticket that has none, and forgets those that its caller no longer awaits.
    pub(crate) fn record(&mut self, ticket: &Ticket, outcome: Outcome<R>) {
        let empty = Row { floor: 0, deadline: Time::ZERO, outcomes: VecDeque::new() };
        let row = self.callers.or_insert(ticket.caller, empty);

        row.floor = row.floor.max(ticket.floor);
        row.deadline = row.deadline.max(ticket.deadline);
        row.outcomes.drain(..row.position(row.floor));

        // Most rows have one outcome, and the first allocation would be for four.
        if row.outcomes.is_empty() {
            row.outcomes.reserve_exact(1);
        }
        row.outcomes.insert(row.position(ticket.number), (ticket.number, outcome));
    }

    pub(crate) fn expire(&mut self, now: Time) {
        self.callers.retain(|row| {
            let is_live = row.expiry() > now;
            if !is_live {
                self.horizon = self.horizon.max(row.deadline);
            }
            is_live
        });
    }

    /// Returns the time until which the table must exist, even if the entity is deleted.
    pub(crate) fn last_expiry(&self) -> Option<Time> {
        self.callers.values().map(Row::expiry).max()
    }

    /// Returns an upper bound on the stored size of the rows.
    pub(crate) fn bytes(&self, reply_bytes: impl Fn(&R) -> usize) -> usize {
        let outcomes = self.callers.values().flat_map(|row| &row.outcomes);
        let sizes = outcomes.map(|(_, outcome)| match outcome {
            Outcome::Ok(reply) => OUTCOME_BYTES + reply_bytes(reply),
            Outcome::Applied | Outcome::Cancelled => OUTCOME_BYTES,
        });
        self.callers.len() * ROW_BYTES + sizes.sum::<usize>()
    }
}

/// Upper bounds on the stored size of an empty row, and of an outcome without its reply.
pub(crate) const ROW_BYTES: usize = 112;
pub(crate) const OUTCOME_BYTES: usize = 36;

impl<R> Row<R> {
    fn position(&self, number: u64) -> usize {
        self.outcomes.partition_point(|(stored, _)| *stored < number)
    }

    fn outcome(&self, number: u64) -> Option<&Outcome<R>> {
        let (stored, outcome) = self.outcomes.get(self.position(number))?;
        (*stored == number).then_some(outcome)
    }

    fn expiry(&self) -> Time {
        self.deadline.after(CLOCK_SKEW)
    }
}
