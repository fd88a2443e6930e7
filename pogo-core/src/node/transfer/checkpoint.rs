//! State that a run leaves while it goes on, so that it outlives its member (R9).

use bytes::Bytes;

use crate::{
    id::{ChildId, RunId},
    membership::{Expect, Put},
    node::{
        Node, Output,
        picture::Child,
        session::Purpose,
        wire::{StateRecord, state_key},
    },
    record::Stamp,
    spec::limits::STATE_BYTES,
};

impl Node {
    pub(in crate::node) fn on_keep(&mut self, id: &ChildId, run: RunId, number: u64, state: Bytes) {
        let most = self.session.capabilities.as_ref().map_or(STATE_BYTES, |it| it.max_value_bytes);
        if state.len() > most {
            let refusal = format!("it has {} bytes, too many for the backend", state.len());
            return self.tell_kept(id, run, number, Some(refusal));
        }
        let is_current = |child: &&mut Child| child.local().is_some_and(|it| it.run == Some(run));
        let Some(child) = self.children.get_mut(id).filter(is_current) else { return };
        child.set_checkpoint(state);
        self.outbox.forget_keeps(id);
        self.put_kept(id, Purpose::Keep(id.clone(), run, number));
    }

    /// Writes what the instance here kept last.
    fn put_kept(&mut self, id: &ChildId, purpose: Purpose) {
        let Some(local) = self.children.get(id).and_then(Child::local) else {
            return;
        };
        let Some((lineage, state)) = local.state.latest().cloned() else { return };
        let kind = local.spec.kind.clone();
        let value = StateRecord { kind, lineage, absorb_by: None, state, is_kept: true };
        let Ok(bytes) = value.pack() else { return self.bug("state that has no bytes") };
        let record = self.new_record(Some(bytes));
        self.outbox.put(Put { key: state_key(id), record, expect: Expect::Newer }, purpose);
    }

    /// Whether a write is that of a run which has ended: its successor may have gone on by now.
    pub(in crate::node) fn is_void(&self, purpose: &Purpose) -> bool {
        let Purpose::Keep(id, run, _) = purpose else { return false };
        let local = self.children.get(id).and_then(Child::local);
        local.is_none_or(|local| local.run != Some(*run))
    }

    pub(in crate::node) fn on_kept(&mut self, id: &ChildId, run: RunId, number: u64) {
        if self.children.get(id).is_none_or(|child| child.wanted().is_none()) {
            // The child has ended meanwhile: a later start under its id must not find it.
            self.put_fact(state_key(id), None);
        }
        self.tell_kept(id, run, number, None);
    }

    /// Something newer stands there: this run's own, or what an instance elsewhere left.
    pub(in crate::node) fn on_keep_stale(
        &mut self,
        id: &ChildId,
        run: RunId,
        number: u64,
        found: Option<Stamp>,
    ) {
        if found.is_some_and(|found| found.version.author == self.boot) {
            return self.tell_kept(id, run, number, None);
        }
        let Some(child) = self.children.get_mut(id) else { return };
        let local = child.local().filter(|local| local.run == Some(run));
        let Some((_, state)) = local.and_then(|local| local.state.latest()).cloned() else {
            return;
        };
        child.set_checkpoint(state);
        self.put_kept(id, Purpose::Keep(id.clone(), run, number));
    }

    /// Writes it anew where the store came back with older data (R15), or has what another instance
    /// handed over.
    pub(in crate::node) fn keep_again(&mut self, id: &ChildId) {
        let local = self.children.get(id).and_then(Child::local);
        if local.is_some_and(|local| local.state.has_checkpoint()) {
            self.put_kept(id, Purpose::Fact);
        }
    }

    pub(in crate::node) fn tell_kept(
        &mut self,
        id: &ChildId,
        run: RunId,
        number: u64,
        refusal: Option<String>,
    ) {
        self.emit(Output::Kept { child: id.clone(), run, number, refusal });
    }
}

impl Child {
    /// Makes `state` the latest checkpoint of the local instance, under a new sequence number.
    fn set_checkpoint(&mut self, state: Bytes) {
        let lineage = self.detail_mut().state.next_lineage();
        if let Some(local) = self.local_mut() {
            local.state.checkpoint(lineage, state);
        }
    }
}
