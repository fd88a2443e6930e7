//! Passes events to the takeover, and applies its effects.

use std::num::NonZeroU32;

use crate::{node::Reading, spec::ChildSpec, time::Timestamp};
use crate::{
    node::{
        Contact, Node, Output,
        child::{Local, Phase, run},
        takeover::{Effect, Event, Facts, Requirement},
        timers::Timer,
    },
    spec::Exclusivity,
};

/// Builds the facts for the takeover. As a macro, it borrows only the fields that it names.
macro_rules! facts {
    ($node:ident) => {
        Facts {
            me: $node.boot,
            now: $node.now.mono,
            members: &$node.members,
            configured_quorum: $node.session.configured_quorum(),
            cordons: $node.session.cordons,
        }
    };
}

impl Node {
    pub(in crate::node) fn takeover_facts(&self) -> Facts<'_> {
        facts!(self)
    }

    pub(in crate::node) fn notify_takeover(&mut self, event: Event<'_>) {
        for effect in self.takeover.handle(event, facts!(self)) {
            match effect {
                Effect::ProbeAll => self.emit(Output::ProbeAll(true)),
                Effect::ReadContactBy(at) => self.timers.arm_by(Timer::Validity, at),
                Effect::CancelReading => self.timers.disarm(&Timer::Validity),
                Effect::Expired(requirements) => self.revisit_runs(&requirements),
                Effect::QuorumBroke(size) => self.shorten_stops(size),
                Effect::QuorumGained => {
                    for id in self.children.local_ids() {
                        self.children.revisit(&id);
                    }
                }
                Effect::RetryStarts => self.children.unblock(),
                Effect::ReasonsChanged => self.children.notify_pending(),
                Effect::PublishView => self.publisher.view_changed(),
                Effect::ShareFailures => self.failures.invalidate(),
            }
        }
    }

    fn revisit_runs(&mut self, expired: &[Requirement]) {
        let is_expired = |local: &Local| {
            let Some(requirement) = self.member_facts().requirement_of(local.spec()) else {
                return false;
            };
            local.is_active() && expired.contains(&requirement)
        };
        let runs = self.children.local().filter(|(_, child)| child.local().is_some_and(is_expired));
        for id in runs.map(|(id, _)| id.clone()).collect::<Vec<_>>() {
            self.children.revisit(&id);
        }
    }

    fn shorten_stops(&mut self, size: NonZeroU32) {
        let is_affected = |local: &Local| {
            matches!(local.phase(), Phase::Stopping { .. })
                && self.config.exclusivity_of(local.spec()) == Exclusivity::Quorum { size }
        };
        let runs =
            self.children.local().filter(|(_, child)| child.local().is_some_and(is_affected));

        for id in runs.map(|(id, _)| id.clone()).collect::<Vec<_>>() {
            self.with_child(&id, run::shorten_stop);
        }
    }

    pub(in crate::node) fn on_validity_due(&mut self) {
        if self.session.is_open() {
            self.emit(Output::ReadContact);
        } else {
            self.notify_takeover(Event::ContactRead(None));
        }
    }

    pub(in crate::node) fn on_contact(&mut self, contact: Contact) {
        if self.takeover.liveness().lease.is_some_and(|until| until <= self.now.mono) {
            // The lease may have expired unnoticed, and other members may have taken its locks.
            self.doubt_claims();
        }
        self.notify_takeover(Event::ContactRead(Some(contact)));
    }

    /// Returns when a run of `spec` must begin to stop unless `reading` is renewed, and its grace period from then on.
    /// Returns `None` if the run has no deadline. Without `reading`, uses the values that were read last.
    pub fn stop_deadline(
        &self,
        spec: &ChildSpec,
        reading: Option<Reading>,
    ) -> Option<(Timestamp, std::time::Duration)> {
        let requirement = self.member_facts().requirement_of(spec)?;

        let mut liveness = self.takeover.liveness().clone();
        if let Some(Reading { contact, hold }) = reading {
            liveness = liveness.with(contact);
            liveness.hold = hold.or(liveness.hold);
        }

        let until = liveness.until(requirement, &self.members);
        let grace =
            liveness.backend.last_grace(requirement, spec.shutdown, std::time::Duration::ZERO);
        (until != Timestamp::MAX).then_some((until, grace))
    }
}

impl crate::node::Inspect<'_> {
    /// Returns each quorum size in use, with the time until which this member is known to have that quorum.
    pub fn quorum_deadlines(self) -> impl Iterator<Item = (NonZeroU32, Timestamp)> {
        self.node().takeover.quorum_deadlines()
    }

    /// Returns the longest grace period of a quorum child after a loss of quorum, if there is a limit.
    pub fn grace_limit(self) -> Option<std::time::Duration> {
        self.node().takeover.liveness().backend.grace_limit()
    }

    /// Returns the mode of children whose spec names none.
    pub const fn default_exclusivity(self) -> Exclusivity {
        self.node().config.exclusivity
    }
}
