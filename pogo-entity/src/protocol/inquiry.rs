//! The caller's side of tickets: it numbers them, and decides after each attempt whether to make another.

use std::collections::BTreeMap;

use pogo_core::id::BootId;

use super::tickets::Ticket;
use crate::time::Time;

/// The tickets whose outcomes one member awaits.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub(crate) struct OpenTickets {
    last: u64,
    /// The deadlines, by the hash of the entity's id and the ticket's number. A collision only lowers a floor.
    deadlines: BTreeMap<(u64, u64), Time>,
}

impl OpenTickets {
    pub(crate) fn issue(
        &mut self,
        caller: BootId,
        entity: u64,
        now: Time,
        deadline: Time,
    ) -> Ticket {
        self.last += 1;
        let number = self.last;

        // A call that is neither polled nor dropped must not hold the floor for ever.
        let mut earlier = self.deadlines.range((entity, 0)..(entity, number));
        let oldest = earlier.find(|(_, expiry)| **expiry >= now);
        let floor = oldest.map_or(number, |((_, number), _)| *number);

        self.deadlines.insert((entity, number), deadline);
        Ticket { caller, number, floor, deadline, is_repeat: false }
    }

    pub(crate) fn close(&mut self, entity: u64, ticket: &Ticket) {
        self.deadlines.remove(&(entity, ticket.number));
    }
}

/// What one attempt has revealed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) enum Observation {
    /// The outcome of the whole call, such as a reply or a rejection.
    Settled,
    /// Nothing: the attempt may or may not take effect.
    Lost,
    /// This attempt has no effect. An earlier one still may.
    Refused(Obstacle),
    /// No attempt with this ticket has an effect.
    Cancelled(Obstacle),
    /// The entity cannot tell what became of this ticket.
    Expired,
}

/// What has prevented an attempt.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) enum Obstacle {
    /// The entity is changing its member.
    Failover,
    /// Another temporary cause, such as overload. The application should see it at once.
    Temporary,
    Permanent,
}

/// What the caller does next.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Step {
    /// Return the result of the last attempt.
    Return,
    /// Send the same ticket again.
    Repeat,
    /// Start again with a new ticket.
    Restart,
    /// Report that the outcome is unknown.
    GiveUp,
}

/// What a caller knows about one call.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
pub(crate) struct Inquiry {
    is_in_doubt: bool,
}

impl Inquiry {
    /// Returns whether some attempt may have taken effect, or may still do so.
    pub(crate) const fn is_in_doubt(self) -> bool {
        self.is_in_doubt
    }

    pub(crate) const fn observe(&mut self, observation: Observation, is_repeatable: bool) -> Step {
        use Observation::{Cancelled, Expired, Lost, Refused, Settled};

        // A refusal or an expiry describes only this attempt, so it cannot end the doubt about an earlier one.
        self.is_in_doubt = match observation {
            Lost => true,
            Settled | Cancelled(_) => false,
            Refused(_) | Expired => self.is_in_doubt,
        };

        match observation {
            Refused(Obstacle::Permanent) | Expired if self.is_in_doubt => Step::GiveUp,
            _ if self.is_in_doubt => Step::Repeat,
            Refused(Obstacle::Failover) | Cancelled(Obstacle::Failover) if is_repeatable => {
                Step::Restart
            }
            Expired => Step::Restart,
            Settled | Lost | Refused(_) | Cancelled(_) => Step::Return,
        }
    }
}
