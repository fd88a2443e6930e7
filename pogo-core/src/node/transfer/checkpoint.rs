//! Checkpoints: state that a run stores while it is running, so that it survives a crash.

use bytes::Bytes;

use crate::{
    id::{ChildId, RunId},
    membership::Put,
    node::{
        Node, Output,
        cluster::Child,
        runs::{Local, Phase, StopCause},
        session::Purpose,
        wire::{StateRecord, state_key},
    },
    record::Stamp,
    spec::limits::STATE_BYTES,
};

impl Node {
    pub(in crate::node) fn on_checkpoint(
        &mut self,
        id: &ChildId,
        run: RunId,
        number: u64,
        state: Bytes,
    ) {
        let Some(local) = self.instance_running(id, run) else { return };
        let refusal =
            self.size_error(&state).or_else(|| self.checkpoint_refusal(local).map(str::to_owned));
        if refusal.is_some() {
            return self.respond_to_checkpoint(id, run, number, refusal);
        }
        if let Some(local) = self.children.get_mut(id).and_then(Child::local_mut) {
            local.state.request(number);
        }
        self.outbox.cancel_checkpoints(id);
        self.write_checkpoint(
            id,
            state,
            self.state_stamp(id),
            Purpose::Checkpoint(id.clone(), run, number),
        );
    }

    /// Returns an error message if `state` is too large to store.
    pub(super) fn size_error(&self, state: &Bytes) -> Option<String> {
        let limit = self.session.capabilities.as_ref().map_or(STATE_BYTES, |it| it.max_value_bytes);
        let (len, limit) = (state.len(), limit.min(STATE_BYTES));
        (len > limit)
            .then(|| format!("the state has {len} bytes, but the backend allows at most {limit}"))
    }

    fn instance_running(&self, id: &ChildId, run: RunId) -> Option<&Local> {
        self.children.get(id)?.local().filter(|local| local.run == Some(run))
    }

    /// Returns why the instance may not write a new checkpoint, if there is a reason.
    fn checkpoint_refusal(&self, local: &Local) -> Option<&'static str> {
        // A checkpoint from the losing duplicate would make the survivor outdated.
        let is_loser =
            matches!(local.phase, Phase::Stopping { cause: StopCause::Superseded { .. } })
                && !self.allows_concurrent_writers(local);
        self.fenced_reason(local)
            .or_else(|| is_loser.then_some("another instance has superseded this one"))
    }

    /// Writes `state` over the record `current`. The next local attempt inherits it even if the write fails.
    fn write_checkpoint(
        &mut self,
        id: &ChildId,
        state: Bytes,
        current: Option<Stamp>,
        purpose: Purpose,
    ) {
        let Some(child) = self.children.get_mut(id) else { return };
        let lineage = child.detail_mut().state.next_lineage();
        let Some(local) = child.local_mut() else { return };
        local.state.checkpoint(lineage, state.clone());
        let kind = local.spec.kind.clone();
        let value = StateRecord { kind, lineage, absorb_by: None, state, is_kept: true };
        let Ok(bytes) = value.pack() else { return self.bug("cannot serialize a checkpoint") };
        let record = self.instance_record(id, Some(bytes));
        self.outbox
            .put(Put { key: state_key(id), record, expect: self.replacing(current) }, purpose);
    }

    /// Returns whether a write is a checkpoint that must not be retried: its run has ended or is outdated.
    pub(in crate::node) fn is_void(&self, purpose: &Purpose) -> bool {
        let Purpose::Checkpoint(id, run, _) = purpose else { return false };
        self.instance_running(id, *run).is_none_or(|local| local.state.is_outdated())
    }

    pub(in crate::node) fn on_checkpoint_stored(&mut self, id: &ChildId, run: RunId, number: u64) {
        self.delete_state_if_ended(id);
        let local = self.instance_running(id, run);
        // An outdated run has already received its rejection.
        if local.is_none_or(|local| !local.state.is_outdated()) {
            let refusal = local.and_then(|local| self.fenced_reason(local)).map(str::to_owned);
            self.respond_to_checkpoint(id, run, number, refusal);
        }
    }

    /// Deletes state that was written after the child ended, so that a new child with its id starts empty.
    pub(in crate::node) fn delete_state_if_ended(&mut self, id: &ChildId) {
        let desired = self.children.get(id).and_then(Child::desired);
        if desired.is_none_or(|it| it.spec().is_none() && !it.is_pruned()) {
            self.put_in_background(state_key(id), None);
        }
    }

    /// Retries a checkpoint that conflicted with `found`, unless that record made the run outdated.
    pub(in crate::node) fn on_checkpoint_conflict(
        &mut self,
        id: &ChildId,
        run: RunId,
        number: u64,
        found: Option<Stamp>,
    ) {
        // The response to a later checkpoint covers this one too.
        let local =
            self.instance_running(id, run).filter(|it| it.state.pending_request() == Some(number));
        let Some(local) = local else { return };
        if let Some(refusal) = self.checkpoint_refusal(local) {
            self.respond_to_checkpoint(id, run, number, Some(refusal.to_owned()));
        } else if let Some((_, state)) = local.state.latest().cloned() {
            self.write_checkpoint(id, state, found, Purpose::Checkpoint(id.clone(), run, number));
        }
    }

    /// Rewrites the latest checkpoint after the store lost it or older state replaced it.
    pub(in crate::node) fn rewrite_checkpoint(&mut self, id: &ChildId) {
        self.restore_checkpoint(id, self.state_stamp(id));
    }

    /// Rewrites the latest checkpoint over the record `current`.
    fn restore_checkpoint(&mut self, id: &ChildId, current: Option<Stamp>) {
        if let Some(state) = self.rewritable_checkpoint(id).cloned() {
            self.write_checkpoint(id, state, current, Purpose::Restore(id.clone()));
        }
    }

    /// Returns the local instance's latest checkpoint, if the instance may write it again.
    pub(super) fn rewritable_checkpoint(&self, id: &ChildId) -> Option<&Bytes> {
        let local = self.children.get(id).filter(|child| child.wanted().is_some())?.local()?;
        // What the instance has handed over is newer than its checkpoint.
        let has_exported = !local.is_instance()
            || matches!(local.phase, Phase::Exporting { .. } | Phase::Unclaiming { .. });
        let may_write = !has_exported
            && local.state.has_checkpoint()
            && self.checkpoint_refusal(local).is_none();
        local.state.latest().filter(|_| may_write).map(|(_, state)| state)
    }

    /// Retries a rewrite that conflicted with `found`, unless that is a later write by this member.
    pub(in crate::node) fn on_restore_stale(
        &mut self,
        id: &ChildId,
        put: &Put,
        found: Option<Stamp>,
    ) {
        if !found.is_some_and(|it| it.version.author == self.boot && it > put.record.stamp) {
            self.restore_checkpoint(id, found);
        }
    }

    /// Responds to a run's checkpoint requests up to `number`.
    pub(in crate::node) fn respond_to_checkpoint(
        &mut self,
        id: &ChildId,
        run: RunId,
        number: u64,
        refusal: Option<String>,
    ) {
        let local = self.children.get_mut(id).and_then(Child::local_mut);
        if let Some(local) = local.filter(|local| local.run == Some(run)) {
            local.state.respond(number);
        }
        self.emit(Output::Kept { child: id.clone(), run, number, refusal });
    }
}
