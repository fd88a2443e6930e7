//! Creates shared records, and writes back those that a store has lost (R2, R15).

use bytes::Bytes;

use crate::{
    id::ChildId,
    membership::{Expect, Put},
    mutant::is_mutated,
    node::{
        Node,
        outbox::Purpose,
        wire::{crashes_key, member_key, spec_key, state_key, to_json},
    },
    record::{Record, Stage, Stamp, Version},
};

impl Node {
    /// Creates a record whose stamp is higher than any that this member has seen.
    pub(in crate::node) fn new_record(&mut self, value: Option<Bytes>) -> Record {
        let hlc = self.hlc.tick(self.now.wall);
        let version = Version::of(hlc, self.boot, value.as_deref());
        Record { stamp: Stamp { version, stage: Stage::Live }, value }
    }

    /// Returns a child's known spec record at a later stage.
    pub(in crate::node) fn staged_record(&self, id: &ChildId, stage: Stage) -> Option<Record> {
        let Record { stamp, value } = self.known_record(id)?;
        Some(Record { stamp: Stamp { stage, ..stamp }, value })
    }

    /// Writes the member crashes that are attributed to a child (R11).
    pub(in crate::node) fn put_crashes(&mut self, id: &ChildId) {
        let Some(child) = self.children.get(id) else { return };
        let bytes = child.detail().crashes.to_record().and_then(|value| to_json(&value).ok());
        let record = self.new_record(bytes);
        let put = Put { key: crashes_key(id), record, expect: Expect::Newer };
        self.outbox.put(put, Purpose::Crashes(id.clone()));
    }

    /// Writes back a spec record that the store may have lost (R15).
    pub(in crate::node) fn restore_spec(&mut self, id: &ChildId) {
        if is_mutated("lost record is not restored") {
            return;
        }
        if let Some(record) = self.known_record(id) {
            // A member that has just joined starts the child with its spec, and would not wait for its state.
            self.outbox.write_back(&state_key(id), spec_key(id), record);
        }
    }

    /// Returns the local copy of a child's spec record.
    pub(in crate::node) fn known_record(&self, id: &ChildId) -> Option<Record> {
        self.children.get(id)?.desired()?.to_record()
    }

    /// Writes back the cordon and drain records after a store lost data, so that cordons persist
    /// (R15).
    pub(in crate::node) fn restore_members(&mut self) {
        for (name, (stamp, record)) in &self.session.member_records {
            let Ok(value) = to_json(record) else { continue };
            let record = Record { stamp: *stamp, value: Some(value) };
            self.outbox.put_in_background(member_key(name), record);
        }
    }
}
