//! Rule 1: a run starts and continues only while its lease (R16) or its quorum (R17) is valid.
//!
//! Renewals cause no event. The takeover requests a reading of the lease and the probe results when the last known deadline
//! is due. It also polls while a quorum is missing or a start waits.

use std::{num::NonZeroU32, time::Duration};

use super::{Effect, Facts, Obstacle, Requirement, Takeover, liveness::BackendTiming};
use crate::{id::ChildId, mutant::is_mutated, node::Contact, time::Timestamp};

impl Takeover {
    /// Returns an obstacle if this member lacks the lease or quorum that a run of `id` requires.
    pub(in crate::node) fn validity_obstacle(
        &self,
        id: &ChildId,
        requirement: Requirement,
        facts: Facts<'_>,
    ) -> Option<Obstacle> {
        let mut needed_until = facts.now;
        if let Some(lengthened_at) = self.prior_graces.lengthened_at(id)
            && !is_mutated("lengthened grace starts at once")
        {
            // Only a probe or renewal sent after the change shows that the majority knows the longer grace period.
            needed_until = needed_until.max(lengthened_at + self.liveness.backend.window);
        }
        if self.liveness.until(requirement, facts.members) > needed_until {
            return None;
        }
        match requirement {
            Requirement::Lease { .. } if is_mutated("start needs no lease") => None,
            Requirement::Quorum { .. } if is_mutated("start needs no quorum") => None,
            Requirement::Lease { .. } => Some(Obstacle::LeaseLapsed),
            Requirement::Quorum { size } => Some(Obstacle::NoQuorum { size }),
        }
    }

    /// Returns the number of times that this member has gained a quorum. Each instance stores the value at its creation.
    pub(in crate::node) const fn gains(&self) -> u64 {
        self.gains
    }

    /// Returns whether this member has gained a quorum since [`Self::gains`] returned `gains`. If so, an instance from that
    /// time must not start another run, because another member may have taken its child.
    pub(in crate::node) fn was_interrupted_since(&self, gains: u64) -> bool {
        gains != self.gains && !is_mutated("instance outlives its quorum")
    }

    /// Returns whether any child or setting requires a quorum.
    pub(in crate::node) fn uses_quorum(&self) -> bool {
        !self.quorums.is_empty()
    }

    pub(in crate::node) fn quorum_sizes(&self) -> impl Iterator<Item = NonZeroU32> {
        self.quorums.keys().copied()
    }

    /// Returns each quorum size in use, with the time until which this member is known to have that quorum.
    pub(in crate::node) fn quorum_deadlines(
        &self,
    ) -> impl Iterator<Item = (NonZeroU32, Timestamp)> {
        self.quorums.iter().map(|(size, until)| (*size, *until))
    }

    /// Returns the smallest quorum size in use if this member lacks a quorum of that size.
    pub(in crate::node) fn missing_quorum(&self, now: Timestamp) -> Option<NonZeroU32> {
        let (size, until) = self.quorum_deadlines().next()?;
        (until <= now).then_some(size)
    }

    pub(super) fn on_session_began(&mut self, backend: BackendTiming, now: Timestamp) {
        self.liveness.backend = backend;
        self.liveness.longest_window = self.liveness.longest_window.max(backend.preset_window);
        self.liveness.read_at = None;
        self.members_changed_at = now;
        if self.uses_quorum() {
            self.effects.push(Effect::ProbeAll);
            self.request_reading(now);
        }
    }

    pub(super) fn on_contact_read(&mut self, contact: Option<Contact>, facts: Facts<'_>) {
        if let Some(contact) = contact {
            self.liveness = self.liveness.with(contact);
        }
        self.liveness.read_at = Some(facts.now);
        self.check_validity(facts);
    }

    pub(super) fn on_run_started(&mut self, requirement: Requirement, facts: Facts<'_>) {
        *self.runs.entry(requirement).or_default() += 1;
        let deadline = self.liveness.until(requirement, facts.members);
        if deadline != Timestamp::MAX {
            self.effects.push(Effect::ReadContactBy(deadline));
        }
    }

    pub(super) fn on_run_ended(&mut self, requirement: Requirement) {
        match self.runs.get_mut(&requirement) {
            Some(count) if *count > 1 => *count -= 1,
            Some(_) | None => drop(self.runs.remove(&requirement)),
        }
    }

    /// Re-evaluates the quorums at once, because only the answers of live voters count.
    pub(super) fn recheck_quorums(&mut self, facts: Facts<'_>) {
        self.members_changed_at = facts.now;
        if self.uses_quorum() {
            self.check_validity(facts);
        }
    }

    pub(super) fn track_quorum(&mut self, size: NonZeroU32, facts: Facts<'_>) {
        if self.quorums.contains_key(&size) {
            return;
        }
        if self.quorums.is_empty() {
            // With quorum children, the published view must list every visible member.
            self.effects.extend([Effect::ProbeAll, Effect::PublishView]);
        }
        self.quorums.insert(size, Timestamp::ZERO);
        self.count_views(facts);
        // The last reading may already give this quorum. That must count as a gain before any start.
        self.check_validity(facts);
        self.request_reading(facts.now);
    }

    pub(super) fn untrack_quorum(&mut self, size: NonZeroU32) {
        if !self.runs.contains_key(&Requirement::Quorum { size }) {
            self.quorums.remove(&size);
        }
    }

    /// Requests a reading for a start that waits. The reading is immediate unless there was a recent one.
    pub(super) fn request_reading(&mut self, now: Timestamp) {
        self.is_reading_awaited = true;
        let at = match self.liveness.read_at {
            Some(last) => now.max(last + self.poll_interval()),
            None => now,
        };
        self.effects.push(Effect::ReadContactBy(at));
    }

    /// Requests a reading at `at` if that time is in the future and is not `Timestamp::MAX`.
    pub(super) fn schedule_reading(&mut self, at: Timestamp, now: Timestamp) {
        if now < at && at < Timestamp::MAX {
            self.effects.push(Effect::ReadContactBy(at));
        }
    }

    pub(super) fn poll_interval(&self) -> Duration {
        self.liveness.backend.window / 8
    }

    fn check_validity(&mut self, facts: Facts<'_>) {
        self.effects.push(Effect::CancelReading);
        for (size, known_until) in self.quorum_deadlines().collect::<Vec<_>>() {
            self.check_quorum(size, known_until, facts);
        }
        self.update_waits(facts);
        // Poll faster until every voter has responded. If a voter departs, this member recomputes the quorum from the last
        // reading, which must therefore include any new voter. A waiver for unknown voters needs recent answers from all.
        let since = if self.unknown.is_awaited() {
            facts.now.earlier_by(self.liveness.backend.window)
        } else {
            Timestamp::ZERO
        };
        if self.uses_quorum() && self.liveness.lacks_a_voter(facts.me, facts.members, since) {
            self.effects.push(Effect::ReadContactBy(facts.now + self.poll_interval() / 4));
        }
        self.check_runs(facts);
        if std::mem::take(&mut self.is_reading_awaited) {
            self.effects.push(Effect::RetryStarts);
        }
    }

    fn check_quorum(&mut self, size: NonZeroU32, known_until: Timestamp, facts: Facts<'_>) {
        let now = facts.now;
        let until = self.liveness.until(Requirement::Quorum { size }, facts.members);
        let was_interrupted = known_until <= now && !self.has_kept_another_majority(size, facts);
        self.quorums.insert(size, until);

        // A deadline that has passed since the last reading may have been renewed.
        let has_expired = self.liveness.is_over(Requirement::Quorum { size }, now, facts.members);
        self.note_break(size, has_expired);

        let interval = self.poll_interval();
        if until <= now {
            // Callers and the status report a missing quorum, so poll even if no start waits.
            self.schedule_reading(now + interval, now);
            return;
        }
        if was_interrupted {
            self.on_quorum_gained(until, facts);
        }
        if until == Timestamp::MAX {
            return;
        }

        // Only a reading before the deadline can show that the quorum was not interrupted. With a short window, a brief
        // stall would delay the last possible reading beyond that.
        let mut next_reading = until.earlier_by(interval);
        if self.liveness.backend.grace_limit().is_some() {
            next_reading = next_reading.min(now + interval * 2);
        }
        self.schedule_reading(next_reading.max(now + interval / 8), now);
    }

    /// Reports a break of the quorum once, if this member has a limit on the grace period.
    fn note_break(&mut self, size: NonZeroU32, is_broken: bool) {
        if !is_broken {
            self.broken.remove(&size);
        } else if self.broken.insert(size)
            && self.liveness.backend.grace_limit().is_some()
            && !is_mutated("planned stop outlives the quorum")
        {
            self.effects.push(Effect::QuorumBroke(size));
        }
    }

    fn on_quorum_gained(&mut self, until: Timestamp, facts: Facts<'_>) {
        // Backdate the first quorum to the last membership change on a store, or to the send time of the probe otherwise. A
        // release then remains valid if it arrived between that time and this reading.
        self.gained_at = if self.gains > 0 {
            facts.now
        } else if self.liveness.backend.ttl.is_some() {
            self.members_changed_at
        } else {
            until.earlier_by(self.liveness.backend.window).min(facts.now)
        };
        self.gains += 1;
        if !is_mutated("regained quorum restarts no wait") {
            self.assume_missed_voters();
        }
        self.count_views(facts);
        self.effects.push(Effect::QuorumGained);
    }

    fn check_runs(&mut self, facts: Facts<'_>) {
        let now = facts.now;
        let read_at = self.liveness.read_at.unwrap_or(now);
        let mut expired = Vec::new();
        for requirement in self.runs.keys().copied().collect::<Vec<_>>() {
            let until = self.liveness.until(requirement, facts.members);
            if until > now {
                self.schedule_reading(until, now);
                continue;
            }
            if read_at < until {
                // The deadline has passed since the last reading, so it may have been renewed.
                self.effects.push(Effect::ReadContactBy(now));
            }
            expired.push(requirement);
        }
        if !expired.is_empty() && !is_mutated("expiry stops no run") {
            self.effects.push(Effect::Expired(expired));
        }
    }
}
