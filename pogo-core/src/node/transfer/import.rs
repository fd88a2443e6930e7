//! Receives state records and passes their state to an instance that is starting.

use crate::{
    id::{ChildId, RunId, StateSequence},
    membership::{Expect, Put},
    mutant::is_mutated,
    node::{
        Node, StateUsage,
        cluster::Child,
        runs::Phase,
        session::{Lookup, Purpose},
        wire::{RecordError, ReportPhase, StateRecord, state_key},
    },
    record::{Record, Stamp, Version},
};

impl Child {
    /// Returns the highest sequence number that a release announces. Releases to other members
    /// count too: their receiver may be gone, and reports can arrive before the state record.
    /// The spec record of a child that has been idle counts as a release (R32).
    pub(in crate::node) fn released_state(&self) -> Option<StateSequence> {
        let announced = self.releases().filter_map(|report| {
            let ReportPhase::Released { lineage, .. } = report.phase else { return None };
            lineage
        });
        announced.max().max(self.activation().state)
    }

    /// Returns the sequence number of the newest state that no attempt has consumed.
    pub(in crate::node) fn unused_state(&self) -> Option<StateSequence> {
        self.detail().state.available().max(self.local().and_then(|local| local.state.missing()))
    }

    fn expected_state(&self) -> Option<StateSequence> {
        self.released_state().max(self.unused_state())
    }

    /// Returns whether newer state was stored since the previous local attempt read it.
    pub(in crate::node) fn has_newer_state(&self) -> bool {
        self.local().is_some_and(|local| {
            local.state.is_outdated()
                || self.expected_state().is_some_and(|it| local.state.lacks(it))
        })
    }
}

impl Node {
    /// Returns whether a new instance must read the state record before it starts.
    pub(in crate::node) fn may_have_state(&self, child: &Child) -> bool {
        let stored = &child.detail().state;
        // A store's feed may deliver the state only after its author's report has disappeared.
        child.released_state().max(stored.available()).is_some()
            || (stored.may_be_unannounced() && self.session.has_compare_and_set())
    }

    /// Applies a state record from the change feed or from a backend response.
    pub(in crate::node) fn merge_state(
        &mut self,
        id: &ChildId,
        record: &Record,
    ) -> Result<(), RecordError> {
        let value = record.value.as_ref().map(|bytes| StateRecord::unpack(bytes)).transpose()?;
        let Some(child) = self.children.entry(id) else { return Ok(()) };
        let is_checkpointing =
            child.local().is_some_and(|it| it.state.has_checkpoint() && it.run.is_some());
        let stored = &mut child.detail_mut().state;
        if let Some(known) = stored.stamp().filter(|known| *known >= record.stamp) {
            if known > record.stamp {
                self.on_older_state(id, known, record.stamp);
            } else if let Some(value) =
                value.filter(|it| it.is_kept && child.activation().state.is_some())
            {
                // A woken child may be waiting for this record to be written back (R15).
                self.read_late_state(id, value.lineage);
            }
            return Ok(());
        }
        let own =
            stored.available().filter(|_| stored.is_written_by(self.boot) && !is_checkpointing);
        stored.replace(record.stamp, value.as_ref());
        self.protect_checkpoint(id, record.stamp, value.as_ref());
        let Some(value) = value else { return Ok(()) };
        if record.stamp.version.author != self.boot {
            // An author that had seen this member's state would have used a higher number.
            if value.absorb_by.is_none() && Some(value.lineage) <= own {
                self.report_state_overwritten(id);
            }
            self.on_foreign_state(id, record.stamp.version, &value);
        } else if let Some(local) = self.children.get_mut(id).and_then(Child::local_mut) {
            local.state.acknowledge(value.lineage);
        }
        if value.is_inheritable() {
            self.read_late_state(id, value.lineage);
        }
        if value.absorb_by == Some(self.boot) {
            self.absorb(id, record.stamp, value);
        }
        Ok(())
    }

    /// Handles a record that is older than the known one, as after a store is restored from backup.
    fn on_older_state(&mut self, id: &ChildId, known: Stamp, older: Stamp) {
        if known.version == Version::of(known.version.hlc, known.version.author, None) {
            // The store shows state that was already consumed: delete it again.
            self.outbox.put_in_background(state_key(id), Record { stamp: known, value: None });
        } else if self.session.diff.is_rolled_back()
            && let Some(child) = self.children.get_mut(id)
            && child.detail().state.available().is_none()
        {
            // The lost record was meant for a running instance and is not restored. A member that
            // never saw it may give the next record a lower stamp, which must still be accepted.
            child.detail_mut().state.roll_back(older);
        }
    }

    /// Reads state that arrives while a start is being prepared.
    fn read_late_state(&mut self, id: &ChildId, lineage: StateSequence) {
        let local = self.children.get_mut(id).and_then(Child::local_mut);
        if let Some(local) = local.filter(|local| local.state.lacks(lineage))
            && let Phase::Preparing(needs) = &mut local.phase
            && !needs.state
        {
            needs.state = true;
            self.outbox.get(state_key(id), Lookup::State(id.clone()));
        }
    }

    pub(in crate::node) fn on_state_read(&mut self, id: &ChildId, record: Option<Record>) {
        let Some(child) = self.children.edit(id) else { return };
        let expected = child.expected_state();
        let stored = &mut child.detail_mut().state;
        stored.observe_lineage(expected.unwrap_or_default());
        // The state may have been consumed or replaced while the read was in flight.
        let replaced =
            record.as_ref().map(|it| it.stamp).filter(|it| stored.has_checkpoint_after(*it));
        let record = record.filter(|it| !stored.is_obsolete(it.stamp));
        let Some(local) = child.local_mut() else { return };
        let is_stale = matches!(&local.phase, Phase::Preparing(needs) if needs.state)
            && replaced.is_some_and(|it| local.state.reject_read(it.version));
        if (local.state.take_read_overtaken() && record.is_none()) || is_stale {
            return self.outbox.get(state_key(id), Lookup::State(id.clone()));
        }
        let found = record
            .and_then(|it| Some((it.stamp.version, StateRecord::unpack(&it.value?).ok()?)))
            .filter(|(_, it)| {
                // A checkpoint stays valid even if a later handover was lost.
                it.kind == local.spec.kind
                    && it.is_inheritable()
                    && (it.is_kept || Some(it.lineage) >= expected)
            });
        // A late response to an earlier read may bring newer state, but never removes state.
        let is_newer = found.as_ref().is_some_and(|(_, it)| local.state.lacks(it.lineage));
        if let Phase::Preparing(needs) = &mut local.phase
            && (needs.state || is_newer)
        {
            needs.state = false;
            local.state.load(found, expected);
        }
    }

    pub(in crate::node) fn on_state_usage(&mut self, id: &ChildId, run: RunId, usage: StateUsage) {
        let local = self.children.get_mut(id).and_then(Child::local_mut);
        let Some(local) = local.filter(|local| local.run == Some(run)) else { return };
        local.state.record_usage(usage);
        if usage == StateUsage::Decoded && matches!(local.phase, Phase::Running { .. }) {
            self.consume_state(id);
        }
    }

    /// Deletes handed-over state that the run has taken over, so that it is not inherited twice.
    pub(in crate::node) fn consume_state(&mut self, id: &ChildId) {
        let Some(child) = self.children.get_mut(id) else { return };
        let Some(local) = child.local_mut() else { return };
        if local.state.usage() == Some(StateUsage::Unread) {
            return;
        }
        local.state.consume();
        if local.state.is_volatile()
            && !is_mutated("used state is kept")
            && child.detail_mut().state.consume()
        {
            let put = Put {
                key: state_key(id),
                record: self.instance_record(id, None),
                expect: Expect::Newer,
            };
            self.outbox.put(put, Purpose::Used(id.clone()));
        }
    }

    /// Records that the backend refused to delete consumed state. The outbox retries the delete.
    pub(in crate::node) fn on_state_delete_refused(&mut self, id: &ChildId) {
        if let Some(child) = self.children.get_mut(id) {
            child.detail_mut().state.refuse_delete();
        }
    }

    pub(in crate::node) fn report_state_missing(&mut self, id: &ChildId) {
        self.report_state_lost(id, "the handed-over state was not found in the backend");
    }
}
