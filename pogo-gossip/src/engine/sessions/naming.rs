//! The last step of a join: acquiring a unique member name (R13).
//!
//! A session publishes itself under the requested name and waits for acknowledgements. If two
//! sessions do so concurrently, every peer picks the one with the higher incarnation and boot id.
//! The loser tries the next suffix or fails to join.

use pogo_core::{
    id::{BootId, MemberName, Scope},
    membership::{MembershipError, NameChoice},
    time::Timestamp,
};

use crate::{
    engine::topology::Topology,
    peer::{Address, PeerId},
};

/// A joining session's attempt to acquire a name.
#[derive(Debug)]
pub(super) struct Attempt {
    choice: NameChoice,
    /// Numeric suffix of the name, with 1 meaning none. It only grows, so it identifies the
    /// attempt.
    suffix: u64,
    phase: Phase,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Phase {
    /// Waiting for cluster bootstrap.
    Waiting,
    /// Waiting to learn whether the name's current holder is alive.
    ProbingHolder { until: Timestamp },
    /// The name was published and awaits acknowledgement.
    Published,
    /// The name was published, but another process won it.
    Lost,
}

/// Whether a session can have a name.
#[derive(Debug, Clone, Copy)]
pub(in crate::engine) enum NameStatus {
    Free,
    /// A live member holds the name, or it is reserved for another peer.
    Taken,
    /// The holder's peer has not responded yet and may be dead.
    Unconfirmed(PeerId),
}

/// The next step of an attempt.
#[derive(Debug)]
pub(in crate::engine) enum NamingStep {
    /// Nothing has changed.
    Wait,
    /// The attempt has moved on to the next suffix, and can advance again.
    Retry,
    /// Dial the peer that holds the name, to find out whether it is alive.
    Probe(PeerId),
    /// Publish the member, and report the acknowledgement with `suffix`.
    Publish { name: MemberName, suffix: u64 },
    /// Fail the join.
    Fail(MembershipError),
}

impl NameStatus {
    /// Returns the status of `name` in the view, for the process `boot`.
    pub(in crate::engine) fn of<A: Address>(
        scope: &Scope,
        boot: BootId,
        name: &MemberName,
        topology: &Topology<'_, A>,
    ) -> Self {
        match topology.view.holder(scope, name) {
            Some(holder) if holder.info.id.boot == boot => Self::Free,
            Some(holder) if holder.peer == topology.view.me() => Self::Taken,
            Some(holder) if topology.links.is_synced_with(holder.peer) => Self::Taken,
            Some(holder) => Self::Unconfirmed(holder.peer),
            None => Self::Free,
        }
    }
}

impl Attempt {
    pub(super) const fn new(choice: NameChoice) -> Self {
        Self { choice, suffix: 1, phase: Phase::Waiting }
    }

    /// Takes one step. A probe that starts now ends at `probe_until`.
    pub(super) fn advance(
        &mut self,
        status: impl FnOnce(&MemberName) -> NameStatus,
        now: Timestamp,
        probe_until: Timestamp,
    ) -> NamingStep {
        if self.phase == Phase::Published {
            return NamingStep::Wait;
        }

        let name = match self.choice.nth(self.suffix) {
            Ok(name) => name,
            Err(error) => return NamingStep::Fail(error.into()),
        };
        if self.phase == Phase::Lost {
            return self.on_conflict(name);
        }

        match (status(&name), self.phase) {
            (NameStatus::Free, _) => self.publish(name),
            (NameStatus::Taken, _) => self.on_conflict(name),
            (NameStatus::Unconfirmed(_), Phase::ProbingHolder { until }) => {
                if until <= now {
                    self.publish(name)
                } else {
                    NamingStep::Wait
                }
            }
            (NameStatus::Unconfirmed(holder), _) => {
                self.phase = Phase::ProbingHolder { until: probe_until };
                NamingStep::Probe(holder)
            }
        }
    }

    /// Records that another process won the name.
    pub(super) const fn lose(&mut self) {
        self.phase = Phase::Lost;
    }

    /// Returns whether the name with `suffix` awaits its acknowledgement.
    pub(super) fn has_published(&self, suffix: u64) -> bool {
        self.suffix == suffix && self.phase == Phase::Published
    }

    const fn publish(&mut self, name: MemberName) -> NamingStep {
        self.phase = Phase::Published;
        NamingStep::Publish { name, suffix: self.suffix }
    }

    /// Tries the next suffix if allowed, or fails the join.
    fn on_conflict(&mut self, taken: MemberName) -> NamingStep {
        self.suffix = self.suffix.saturating_add(1);
        self.phase = Phase::Waiting;
        if matches!(self.choice, NameChoice::Suffixed(_)) {
            NamingStep::Retry
        } else {
            NamingStep::Fail(MembershipError::NameTaken { name: taken })
        }
    }
}
