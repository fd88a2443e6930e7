//! The borrowed view through which an input changes one child.

use bytes::Bytes;

use super::{Child, Effect, Forks, MemberFacts};
use crate::{
    id::{BootId, ChildId, RunId},
    mutant::is_mutated,
    node::{Event, Output},
    random::Rng,
    record::{Hlc, Record, Stage, Stamp, Version},
    time::{Now, Timestamp},
};

/// The member's sources of timestamps, jitter and unique numbers.
#[derive(Debug, Clone)]
pub(in crate::node) struct Generators {
    pub(in crate::node) hlc: Hlc,
    pub(in crate::node) rng: Rng,
    last_run: RunId,
    last_read: u64,
    last_stop: u64,
}

impl Generators {
    pub(in crate::node) fn new(seed: u64) -> Self {
        let hlc = Hlc::default();
        let rng = Rng::new(seed);
        Self { hlc, rng, last_run: RunId::default(), last_read: 0, last_stop: 0 }
    }

    pub(super) fn next_run(&mut self) -> RunId {
        self.last_run = self.last_run.next();
        self.last_run
    }

    /// Returns a number for a read of a state record.
    pub(super) const fn next_read(&mut self) -> u64 {
        self.last_read += 1;
        self.last_read
    }

    /// Returns a number for a barrier round or a wait for requests.
    pub(in crate::node) const fn next_stop_number(&mut self) -> u64 {
        self.last_stop += 1;
        self.last_stop
    }

    /// Advances the hybrid clock to at least the time of a record's write.
    pub(in crate::node) fn observe_stamp(&mut self, stamp: Stamp) {
        if !is_mutated("clock does not learn") {
            self.hlc.observe(stamp.version.hlc.max(stamp.version.written_at()));
        }
    }

    /// Creates a record whose stamp is higher than any that this member has seen.
    pub(in crate::node) fn new_record(
        &mut self,
        now: Now,
        me: BootId,
        value: Option<Bytes>,
    ) -> Record {
        let version = Version::of(self.hlc.tick(now.wall), me, value.as_deref());
        Record { stamp: Stamp { version, stage: Stage::Live }, value }
    }
}

/// One child, and all that its state machines may use.
#[derive(Debug)]
pub(in crate::node) struct ChildView<'a> {
    pub(in crate::node) id: &'a ChildId,
    pub(in crate::node) child: &'a mut Child,
    pub(in crate::node) forks: &'a mut Forks,
    /// The member as it was when the view was created. It does not reflect `effects`.
    pub(in crate::node) member: &'a MemberFacts<'a>,
    pub(in crate::node) generators: &'a mut Generators,
    pub(in crate::node) effects: &'a mut Vec<Effect>,
}

impl ChildView<'_> {
    pub(super) fn push(&mut self, effect: Effect) {
        self.effects.push(effect);
    }

    pub(super) fn emit(&mut self, output: Output) {
        self.push(Effect::Output(output));
    }

    pub(super) fn emit_event(&mut self, event: Event) {
        self.emit(Output::Event(event));
    }

    /// Reports an impossible state. The caller continues with a safe fallback.
    pub(super) fn bug(&mut self, what: &str) {
        self.emit_event(Event::bug(what));
    }

    /// Notifies subscribers and other members of a change to the local instance, and reconciles the child.
    pub(super) fn publish(&mut self) {
        self.push(Effect::Changed);
        self.push(Effect::ReportChanged);
    }

    pub(super) fn report_state_lost(&mut self, reason: impl Into<String>) {
        self.push(Effect::StateLost(reason.into()));
    }

    /// Adds a transition to the history that `explain` shows.
    pub(super) fn note(&mut self, what: &'static str) {
        self.child.note(self.member.now.wall, what);
    }

    /// Returns whether placement selects this member for the child.
    pub(super) fn is_owner(&self) -> bool {
        self.child.owner() == Some(self.member.boot)
    }

    /// Sets or removes the time at which the child is reconciled again.
    pub(in crate::node) fn wait_until(&mut self, to: Option<Timestamp>) {
        if self.child.detail().due != to {
            let from = std::mem::replace(&mut self.child.detail_mut().due, to);
            self.push(Effect::Deadline { from, to });
        }
    }
}
