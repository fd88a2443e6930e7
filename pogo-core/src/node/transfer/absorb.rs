//! State that an instance left for another one as it gave way to that (R8, R9).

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
    /// Gives `value` to the instance here, for which the write `left` left it. Where that has gone on elsewhere
    /// meanwhile its state follows it, but not to its author, whose report may be older than the state.
    pub(in crate::node) fn absorb(&mut self, id: &ChildId, left: Stamp, value: StateRecord) {
        let by = left.version.author;
        let Some(child) = self.children.get_mut(id) else { return };
        let local = child.local();
        let running = local.filter(|local| matches!(local.phase, Phase::Running { .. }));
        let keeps = local.is_some_and(|local| local.state.has_checkpoint());
        let heir =
            child.reports().find(|seen| seen.is_running() && seen.by != by).map(|seen| seen.by);
        let is_wanted = child.wanted().is_some();
        if let Some(run) = running.and_then(|local| local.run) {
            self.emit(Output::Absorb { child: id.clone(), run, state: value.state });
        } else if heir.is_some() && is_wanted && !keeps && !value.is_kept {
            let lineage = child.detail_mut().state.next_lineage();
            match (StateRecord { lineage, absorb_by: heir, ..value }).pack() {
                Ok(bytes) => self.follow(id, left, bytes),
                Err(error) => self.report_state_lost(id, error.to_string()),
            }
        } else if is_wanted && (heir.is_some() || !value.is_kept) {
            self.report_state_lost(id, "the instance that was to take it over has ended");
        }
    }

    /// Writes `bytes` in the place of `left` and of nothing later: the feed may be behind, and the instance
    /// that they follow may have handed over its own state by now.
    fn follow(&mut self, id: &ChildId, left: Stamp, bytes: Bytes) {
        let version = Version::of(left.version.hlc.saturating_add(1), self.boot, Some(&bytes));
        let record = Record { stamp: Stamp { version, ..left }, value: Some(bytes) };
        let expect = self.replacing(Some(left));
        self.outbox.put(Put { key: state_key(id), record, expect }, Purpose::Follow(id.clone()));
    }

    /// Something later stands there. The mark that a state was used may be replaced, a state may not.
    pub(in crate::node) fn on_follow_stale(
        &mut self,
        id: &ChildId,
        put: Put,
        found: Option<Stamp>,
    ) {
        if self.children.get(id).is_none_or(|child| child.wanted().is_none()) {
            return;
        }
        let is_mark =
            |it: &Stamp| it.version == Version::of(it.version.hlc, it.version.author, None);
        if let Some((mark, bytes)) = found.filter(is_mark).zip(put.record.value) {
            self.follow(id, mark, bytes);
        } else {
            self.report_state_lost(id, "a later state stands in its place");
        }
    }
}
