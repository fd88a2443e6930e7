//! What only the local instance knows about its state. It lasts across the instance's attempts.

use super::machines::{Loading, Machines, Merging, Undoing, Writing};
use crate::{
    node::{StateUsage, child::Child},
    time::Timestamp,
};

/// The application state of one instance.
#[derive(Debug, Clone, Default)]
pub(in crate::node) struct InstanceState {
    /// The hybrid clock time of the first launch, in milliseconds.
    launched: u64,
    /// Whether an attempt has become ready and so taken over its inherited state.
    has_taken_over: bool,
    /// Whether a run has a state type.
    is_stateful: bool,
    /// Whether this member has seen the end of the instance's life. A later spec record may omit that end.
    has_life_ended: bool,
    /// Allocated on first use, because most children are stateless.
    machines: Option<Box<Machines>>,
}

impl InstanceState {
    fn machines(&self) -> &Machines {
        static UNUSED: Machines = Machines::new();
        self.machines.as_deref().unwrap_or(&UNUSED)
    }

    pub(in crate::node::child) fn loading(&self) -> &Loading {
        &self.machines().loading
    }

    pub(super) fn writing(&self) -> &Writing {
        &self.machines().writing
    }

    pub(super) fn merging(&self) -> &Merging {
        &self.machines().merging
    }

    pub(super) fn undoing(&self) -> &Undoing {
        &self.machines().undoing
    }

    /// Returns the machines, allocating them if needed.
    pub(super) fn machines_mut(&mut self) -> &mut Machines {
        self.machines.get_or_insert_with(|| Box::new(Machines::new()))
    }

    /// Returns whether the instance has read, written or received state.
    pub(super) const fn has_machines(&self) -> bool {
        self.machines.is_some()
    }

    pub(super) const fn launched(&self) -> u64 {
        self.launched
    }

    /// Records the time of the first launch. A retry on an isolated member must not outrank that member's successor.
    pub(super) const fn on_launch(&mut self, now: u64) {
        if self.launched == 0 {
            self.launched = now;
        }
    }

    pub(super) const fn is_stateful(&self) -> bool {
        self.is_stateful
    }

    pub(super) const fn mark_stateful(&mut self) {
        self.is_stateful = true;
    }

    pub(super) const fn has_life_ended(&self) -> bool {
        self.has_life_ended
    }

    pub(super) const fn end_life(&mut self) {
        self.has_life_ended = true;
    }

    /// Records that the run has taken over its state. Returns whether the stored entry must now be replaced.
    pub(super) fn take_over(&mut self) -> bool {
        if self.loading().usage() == Some(StateUsage::Unread) {
            return false;
        }
        self.has_taken_over = true;
        let Some(machines) = &mut self.machines else { return false };
        machines.undoing.release();
        machines.loading.take_over()
    }

    /// Returns whether the instance has inherited, stored or requested a checkpoint.
    pub(super) fn has_checkpoint(&self) -> bool {
        let writing = self.writing();
        writing.checkpoint().is_some() || writing.unacknowledged().is_some()
    }

    /// Returns whether the child's progress since its start exists only in the memory of its run.
    pub(super) fn is_volatile(&self) -> bool {
        self.has_taken_over && !self.has_checkpoint()
    }

    /// Returns whether giving up the instance needs a write of its state.
    pub(in crate::node) fn needs_storing(&self, has_run: bool) -> bool {
        self.is_retained() || (has_run && (self.is_stateful || self.has_checkpoint()))
    }

    /// Returns whether the next attempt inherits the state of an undone stop.
    pub(in crate::node) fn is_retained(&self) -> bool {
        self.undoing().retained().is_some()
    }

    /// Returns why the state of an undone stop has not been stored.
    pub(in crate::node) fn store_error(&self) -> Option<&String> {
        self.undoing().error()
    }

    /// Returns when a voluntary stop may be tried again after one was undone.
    pub(in crate::node) fn next_store_attempt(&self) -> Option<Timestamp> {
        self.undoing().next_attempt()
    }

    pub(in crate::node::child) fn is_outdated(&self) -> bool {
        self.writing().is_outdated()
    }

    pub(in crate::node) fn awaits_operator(&self) -> bool {
        self.loading().awaits_operator()
    }

    /// Returns whether the latest run failed after it could not decode its state.
    pub(in crate::node) fn is_undecodable(&self) -> bool {
        self.loading().usage() == Some(StateUsage::Undecodable)
    }
}

impl Child {
    /// Returns the machines of the local instance, without allocating them.
    pub(super) fn machines(&mut self) -> Option<&mut Machines> {
        self.local_mut()?.state.machines.as_deref_mut()
    }
}
