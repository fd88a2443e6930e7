//! Delivers the state of a superseded instance to the surviving one (R8, R9).

use bytes::Bytes;

use crate::{
    id::ChildId,
    membership::Put,
    node::{
        Node, Output,
        runs::Phase,
        session::Purpose,
        wire::{StateRecord, state_key},
    },
    record::{Record, Stamp, Version},
};

impl Node {
    /// Delivers the state record stamped `left` to the local run, or forwards it if the child has
    /// moved. It is never forwarded to its author, whose report may be out of date.
    pub(in crate::node) fn absorb(&mut self, id: &ChildId, left: Stamp, value: StateRecord) {
        let by = left.version.author;
        let Some(child) = self.children.get_mut(id) else { return };
        let local = child.local();
        let running = local.filter(|local| matches!(local.phase, Phase::Running { .. }));
        let keeps = local.is_some_and(|local| local.state.has_checkpoint());
        let survivor =
            child.reports().find(|seen| seen.is_running() && seen.by != by).map(|seen| seen.by);
        let is_wanted = child.wanted().is_some();
        if let Some(run) = running.and_then(|local| local.run) {
            self.emit(Output::Absorb { child: id.clone(), run, state: value.state });
        } else if survivor.is_some() && is_wanted && !keeps && !value.is_kept {
            let lineage = child.detail_mut().state.next_lineage();
            match (StateRecord { lineage, absorb_by: survivor, ..value }).pack() {
                Ok(bytes) => self.forward(id, left, bytes),
                Err(error) => self.report_state_lost(id, error.to_string()),
            }
        } else if is_wanted && (survivor.is_some() || !value.is_kept) {
            self.report_state_lost(
                id,
                "the instance that should have received the state is no longer running",
            );
        }
    }

    /// Forwards state, replacing only the record stamped `left`. The feed may lag, and the survivor
    /// may have stored newer state by now.
    fn forward(&mut self, id: &ChildId, left: Stamp, bytes: Bytes) {
        let version = Version::of(left.version.hlc.saturating_add(1), self.boot, Some(&bytes));
        let record = Record { stamp: Stamp { version, ..left }, value: Some(bytes) };
        let expect = self.replacing(Some(left));
        self.outbox.put(Put { key: state_key(id), record, expect }, Purpose::Forward(id.clone()));
    }

    /// Handles a conflict while forwarding state. A tombstone may be overwritten, but newer state
    /// may not.
    pub(in crate::node) fn on_forward_conflict(
        &mut self,
        id: &ChildId,
        put: Put,
        found: Option<Stamp>,
    ) {
        if self.children.get(id).is_none_or(|child| child.wanted().is_none()) {
            return;
        }
        let is_tombstone =
            |it: &Stamp| it.version == Version::of(it.version.hlc, it.version.author, None);
        if let Some((mark, bytes)) = found.filter(is_tombstone).zip(put.record.value) {
            self.forward(id, mark, bytes);
        } else {
            self.report_state_lost(id, "newer state has already been stored");
        }
    }
}
