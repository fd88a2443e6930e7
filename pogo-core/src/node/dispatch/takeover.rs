//! Passes events to the takeover, and applies its effects.

use crate::node::{
    Contact, Node, Output,
    child::Local,
    takeover::{Effect, Event, Facts, Requirement},
    timers::Timer,
};
#[cfg(feature = "runtime")]
use crate::{
    spec::{ChildSpec, Exclusivity},
    time::Timestamp,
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

    /// Returns when a run of `spec` must begin to stop unless `contact` is renewed, and its grace period from then on.
    /// Returns `None` if the run has no deadline. Without `contact`, uses the values that were read last.
    #[cfg(feature = "runtime")]
    pub(crate) fn stop_deadline(
        &self,
        spec: &ChildSpec,
        contact: Option<Contact>,
    ) -> Option<(Timestamp, std::time::Duration)> {
        let requirement = self.member_facts().requirement_of(spec)?;
        let known = self.takeover.liveness();
        let current = contact.map(|contact| known.with(contact));
        let until = current.as_ref().unwrap_or(known).until(requirement, &self.members);
        let grace = requirement.grace(spec.shutdown, std::time::Duration::ZERO);
        (until != Timestamp::MAX).then_some((until, grace))
    }
}

#[cfg(feature = "runtime")]
impl crate::node::Inspect<'_> {
    /// Returns each quorum size in use, with the time until which this member is known to have that quorum.
    pub(crate) fn quorum_deadlines(
        self,
    ) -> impl Iterator<Item = (std::num::NonZeroU32, Timestamp)> {
        self.node().takeover.quorum_deadlines()
    }

    /// Returns the mode of children whose spec names none.
    pub(crate) const fn default_exclusivity(self) -> Exclusivity {
        self.node().config.exclusivity
    }
}
