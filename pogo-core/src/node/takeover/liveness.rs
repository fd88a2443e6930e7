//! Rule 1: this member's last known lease and probe results, and the deadlines that follow from them (R16, R17).

use std::{cmp::Reverse, num::NonZeroU32, time::Duration};

use crate::{
    id::BootId,
    membership::{Capabilities, Role},
    mutant::is_mutated,
    node::{
        Config, Contact,
        cluster::Members,
        wire::{Millis, TimingRecord},
    },
    spec::{ChildSpec, Exclusivity, Shutdown},
    time::Timestamp,
};

/// Time allowed for killing a run after its grace period.
const KILL: Duration = Duration::from_millis(100);

/// Minimum safety margin between a run's deadline and the expiry of the lease.
const LEAST_MARGIN: Duration = Duration::from_millis(250);

/// The condition that must hold for a strict or quorum run to continue.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(in crate::node) enum Requirement {
    /// The lease must have enough time left to stop the run.
    Lease {
        /// Time reserved for stopping the run.
        budget: Duration,
    },
    /// Enough members must be reachable.
    Quorum {
        /// Required number of members, including this one.
        size: NonZeroU32,
    },
}

/// The durations of this member's backend.
#[derive(Debug, Clone, Copy, Default, Hash)]
pub(in crate::node) struct BackendTiming {
    pub(in crate::node) ttl: Option<Duration>,
    /// How long an answered probe counts towards a quorum. Equal to the failure detection window.
    pub(in crate::node) window: Duration,
    /// The window that this member would have without `failover`.
    pub(in crate::node) preset_window: Duration,
    pub(in crate::node) failover: Option<Duration>,
}

impl From<&Capabilities> for BackendTiming {
    fn from(capabilities: &Capabilities) -> Self {
        Self {
            ttl: capabilities.lease_ttl,
            window: capabilities.detection,
            preset_window: capabilities.preset_detection(),
            failover: capabilities.failover,
        }
    }
}

impl BackendTiming {
    /// Returns the longest grace period after a loss of quorum. On a store, `failover` does not apply to quorum children.
    pub(in crate::node) fn grace_limit(self) -> Option<Duration> {
        self.failover.filter(|_| self.ttl.is_none()).map(|failover| failover / 5)
    }

    /// Returns how long a quorum child may take to stop after a loss of quorum.
    pub(in crate::node) fn grace_after_loss(self, shutdown: Shutdown) -> Duration {
        grace(shutdown).min(self.grace_limit().unwrap_or(Duration::MAX))
    }

    /// Returns the lease or quorum requirement of a child with this exclusivity, if it has one.
    pub(in crate::node) fn requirement(
        self,
        exclusivity: Exclusivity,
        shutdown: Shutdown,
    ) -> Option<Requirement> {
        match exclusivity {
            Exclusivity::Available => None,
            Exclusivity::Quorum { size } => Some(Requirement::Quorum { size }),
            Exclusivity::Strict | Exclusivity::Singleton => {
                let period = self.ttl?.min(self.failover.unwrap_or(Duration::MAX));
                Some(Requirement::Lease { budget: grace(shutdown).min(period / 5) + KILL })
            }
        }
    }

    /// Returns the grace period of a run that begins to stop `late` after the deadline of its requirement.
    pub(in crate::node) fn last_grace(
        self,
        requirement: Requirement,
        shutdown: Shutdown,
        late: Duration,
    ) -> Duration {
        match requirement {
            Requirement::Lease { budget } => budget.saturating_sub(late.saturating_add(KILL)),
            Requirement::Quorum { .. } if is_mutated("grace limit is ignored") => grace(shutdown),
            Requirement::Quorum { .. } => self.grace_after_loss(shutdown),
        }
    }
}

/// The lease and probe results that were read last.
#[derive(Debug, Clone, Default, Hash)]
pub(in crate::node) struct Liveness {
    pub(in crate::node) lease: Option<Timestamp>,
    /// The time by which strict runs must have ended, if this member has `failover` on a store (R50).
    pub(in crate::node) hold: Option<Timestamp>,
    /// Send time of the last answered probe for each member, newest first.
    answered: Vec<(Timestamp, BootId)>,
    pub(in crate::node) read_at: Option<Timestamp>,
    pub(in crate::node) backend: BackendTiming,
    /// The longest window that any voter is known to have, or this member's preset if that is longer.
    pub(super) longest_window: Duration,
}

impl Liveness {
    /// Returns the liveness that follows from a newer reading.
    pub(in crate::node) fn with(&self, contact: Contact) -> Self {
        Self { lease: contact.lease, answered: newest_first(contact.answered), ..*self }
    }

    /// Returns the time at which a run with this requirement must begin to stop, unless it is
    /// renewed.
    pub(in crate::node) fn until(&self, requirement: Requirement, members: &Members) -> Timestamp {
        match requirement {
            Requirement::Lease { budget } => match (self.backend.ttl, self.lease) {
                (None, _) => Timestamp::MAX,
                (Some(_), None) => Timestamp::ZERO,
                (Some(ttl), Some(lease)) if is_mutated("no time to stop in") => {
                    lease.earlier_by(lease_margin(ttl))
                }
                (Some(ttl), Some(lease)) => {
                    let hold = self.hold.unwrap_or(Timestamp::MAX);
                    lease.earlier_by(lease_margin(ttl)).min(hold).earlier_by(budget)
                }
            },
            Requirement::Quorum { size } => self.quorum_until(size.get() as usize, members),
        }
    }

    fn quorum_until(&self, size: usize, members: &Members) -> Timestamp {
        // The other voters no longer count a forgotten member when they decide on a takeover.
        if members.is_self_forgotten() && !is_mutated("forgotten member keeps its quorum") {
            return Timestamp::ZERO;
        }
        // A store has no probes. A renewal proves that the store still listed this member when the renewal was sent.
        if let Some(ttl) = self.backend.ttl {
            let Some(lease) = self.lease else { return Timestamp::ZERO };
            if members.voters().take(size).count() < size {
                return Timestamp::ZERO;
            }
            let renewal_sent = lease.earlier_by(ttl);
            return renewal_sent + self.backend.window;
        }
        let size = if is_mutated("quorum of one less") { size - 1 } else { size };
        let own_votes = usize::from(members.own_role() == Role::Voter);
        let answers_needed = size.saturating_sub(own_votes);
        if answers_needed == 0 {
            return Timestamp::MAX;
        }
        // The quorum expires one window after this member sent the oldest probe that the quorum needs.
        let mut newest_first = self.answered.iter().filter(|(_, boot)| members.is_voter(*boot));
        let Some((probe_sent, _)) = newest_first.nth(answers_needed - 1) else {
            return Timestamp::ZERO;
        };
        *probe_sent + self.backend.window
    }

    /// Returns whether a voter other than `me` has answered no probe that was sent at or after `since`. Returns false on a
    /// store, which has no probes.
    pub(super) fn lacks_a_voter(&self, me: BootId, members: &Members, since: Timestamp) -> bool {
        let mut peers = members.voters().map(|voter| voter.info.id.boot).filter(|boot| *boot != me);
        peers.any(|peer| !self.has_heard_from(peer, since))
    }

    /// Returns whether `peer` has answered a probe that was sent at or after `since`. Returns true on a store, where every
    /// view reaches this member in one ordered feed.
    pub(super) fn has_heard_from(&self, peer: BootId, since: Timestamp) -> bool {
        self.backend.ttl.is_some()
            || self.answered.iter().any(|(sent, boot)| *boot == peer && *sent >= since)
    }

    /// Returns the durations that this member publishes.
    pub(in crate::node) fn timing_record(&self, config: &Config) -> TimingRecord {
        let backend = self.backend;
        TimingRecord {
            window: Millis::at_least(backend.window),
            grace_limit: backend.grace_limit().map(Millis::at_least),
            release_timeout: Millis::at_most(config.handover_timeout.max(backend.preset_window)),
        }
    }

    /// Returns true if the requirement had already expired when the lease and probe results were
    /// last read. Comparing with the current time would be wrong, because there may have been
    /// renewals since.
    pub(in crate::node) fn is_over(
        &self,
        requirement: Requirement,
        now: Timestamp,
        members: &Members,
    ) -> bool {
        self.until(requirement, members) <= self.read_at.unwrap_or(now)
    }

    /// Returns how long a release waits to be accepted (R7).
    pub(in crate::node) fn handover_timeout(&self, config: &Config, spec: &ChildSpec) -> Duration {
        self.outlasting_a_report(config.exclusivity_of(spec), config.handover_timeout)
    }

    /// Extends a quorum child's wait to the longest detection window, so that the receiver's report has time to arrive (R17).
    pub(in crate::node) fn outlasting_a_report(
        &self,
        mode: Exclusivity,
        wait: Duration,
    ) -> Duration {
        if matches!(mode, Exclusivity::Quorum { .. }) {
            wait.max(self.longest_window)
        } else {
            wait
        }
    }
}

/// Returns how long a child may take to stop.
pub const fn grace(shutdown: Shutdown) -> Duration {
    match shutdown {
        Shutdown::Grace(grace) => grace,
        Shutdown::Immediate => Duration::ZERO,
        Shutdown::Unbounded => Duration::MAX,
    }
}

/// Returns true if a lease of this length tolerates two lost renewals and still leaves a strict
/// child time to stop.
pub fn is_long_enough_a_lease(ttl: Duration) -> bool {
    ttl / 5 + KILL + lease_margin(ttl) + ttl / 2 < ttl
}

/// Returns the safety margin: how long before its lease expires a strict run must have exited.
pub fn lease_margin(ttl: Duration) -> Duration {
    if is_mutated("fence margin zero") { Duration::ZERO } else { (ttl / 10).max(LEAST_MARGIN) }
}

/// Sorts answered probes by the time they were sent, newest first.
fn newest_first(answered: Vec<(BootId, Timestamp)>) -> Vec<(Timestamp, BootId)> {
    let mut answered: Vec<_> = answered.into_iter().map(|(boot, sent)| (sent, boot)).collect();
    answered.sort_unstable_by_key(|(sent, boot)| (Reverse(*sent), *boot));
    answered
}
