//! Stores the knowledge that a store has gone back to an older checkpoint (R9).
//!
//! A member that has seen the lost checkpoint announces its sequence number in the spec record. A process that starts
//! later then waits for that entry or reports its loss, like the first start after a wake (R32). The older checkpoint stays
//! in the store.

use crate::{
    history::Content,
    id::ChildId,
    mutant::is_mutated,
    node::{
        MissingState, Node,
        child::{Child, state},
        register::Desired,
    },
};

impl Node {
    /// Announces a child's lost checkpoint, if its next start may wait for it, or may be on a process that joins much later.
    pub(in crate::node) fn announce_rollback(&mut self, id: &ChildId) {
        if self.session.is_live()
            && self.session.has_central_store()
            && let Some(child) = self.children.get(id)
            && let Some(lost) = child.unannounced_loss()
            && (child.suspension().is_some() || self.may_await_lost_state(id))
            && !is_mutated("known loss is not stored")
        {
            self.with_child(id, |view| state::announce_loss(view, lost));
        }
    }

    /// Returns whether a start of the child may wait for a lost checkpoint.
    fn may_await_lost_state(&self, id: &ChildId) -> bool {
        let Some((spec, _)) = self.children.get(id).and_then(Child::live_spec) else {
            return false;
        };

        // Only the members that run an entity know whether it waits.
        let is_foreign_entity =
            !self.config.entities.contains_key(&spec.kind) && self.inspect().may_be_entity(id);
        is_foreign_entity || self.config.on_missing_state(spec, true) == MissingState::Wait
    }

    /// Returns whether `next` only announces a checkpoint that this member has. Its instance then keeps running.
    pub(in crate::node) fn announces_known_state(&self, child: &Child, next: &Desired) -> bool {
        let announced = child.desired().and_then(|known| known.announcement_in(next));
        let Some((announced, head)) = announced.zip(child.state_head()) else { return false };

        // Unlike a handover, another instance's checkpoint has already fenced the local one.
        let is_committed = head.content == Content::Checkpoint || head.history.is_completion;
        self.session.has_central_store() && is_committed && head.history.sequence() >= announced
    }
}
