//! Stamps spec records so that only an explicit start revives a stopped child (R2, R20).
//!
//! [`Version`] describes the resulting order.

use bytes::Bytes;

use super::{
    activation::Transition,
    in_flight::{Change, Found, OpenChange},
};
use crate::{
    id::ChildId,
    node::{
        Node, StartMode,
        cluster::Child,
        wire::{SpecRecord, pruned_version, spec_key},
    },
    record::{Record, Stage, Stamp, Version},
    spec::Restart,
};

impl Node {
    /// Creates the record that the first pending change of a child writes.
    pub(super) fn new_spec_record(&mut self, id: &ChildId, value: Option<Bytes>) -> Record {
        let mut record = self.new_record(value);
        if let Some(open) = self.first_change(id) {
            record.stamp = self.stamp_for(open, record.stamp);
        }
        record
    }

    /// Adapts `fresh`, a stamp above everything that this member has seen, to the kind of change.
    fn stamp_for(&self, open: &OpenChange, fresh: Stamp) -> Stamp {
        let id = &open.id.child;
        let known = self.known_stamp(id);
        if open.found.is_some_and(|Found(found)| found > known) {
            // The stored record cannot be decoded. Only a fresh stamp is certain to replace it.
            return fresh;
        }
        let is_initial = || {
            known.is_some_and(|it| it.version.is_initial()) || self.requests.initial.contains(id)
        };
        match (&open.change, known) {
            (Change::Activation(Transition::Wake), Some(known)) => {
                Stamp { version: fresh.version.succeeding(known.version), ..fresh }
            }
            (
                Change::Start { mode: StartMode::Replace, .. }
                | Change::Restart
                | Change::Activation(_),
                Some(known),
            ) => Stamp { version: fresh.version.updating(known.version), ..fresh },
            // This member may be isolated from those that know of a stop or a replacement.
            (Change::Start { mode: StartMode::Initial, .. }, None) => {
                Stamp { version: Version { hlc: Version::INITIAL_HLC, ..fresh.version }, ..fresh }
            }
            (Change::Declare { spec, .. }, _) => self.declared_stamp(spec, fresh),
            (Change::Prune(list), _) => {
                let pruned = |(set, revision)| pruned_version(fresh.version.hlc, set, revision);
                let version = list.set.as_ref().zip(list.revision).map_or(fresh.version, pruned);
                Stamp { version, stage: if is_initial() { Stage::Done } else { fresh.stage } }
            }
            (Change::Terminate, _) if is_initial() => Stamp { stage: Stage::Done, ..fresh },
            _ => fresh,
        }
    }

    /// Makes the tombstone of one of this member's initial children permanent. The member that wrote it may
    /// not have known that the child is an initial child.
    pub(in crate::node) fn pin_initial_tombstone(&mut self, id: &ChildId) {
        if self.requests.initial.contains(id)
            && let Some(desired) = self.children.get(id).and_then(Child::desired)
            && desired.written_spec().is_none()
            && desired.stamp().stage != Stage::Done
            && let Some(record) = self.staged_record(id, Stage::Done)
        {
            self.outbox.put_in_background(spec_key(id), record);
        }
    }

    /// Returns the known update of a child, stamped above the incoming record, if the update was written later.
    ///
    /// An update sorts directly after the start that its writer knew. Without this step, it would lose to an
    /// earlier start on the other side of a partition. Every member derives the same record.
    pub(in crate::node) fn rebased_update(
        &self,
        id: &ChildId,
        incoming: Version,
        value: &SpecRecord,
    ) -> Option<Record> {
        let known = self.children.get(id)?.desired()?;
        // An older release may overwrite an update deliberately, with a clock that is behind.
        let is_later = known.version.is_update()
            && known.version.written_at() > incoming.written_at()
            && value.over != Some(known.version);
        // Compare-and-set has already ordered the two. A temporary child could run twice under two versions.
        if !is_later
            || self.session.has_compare_and_set()
            || known.spec()?.restart == Restart::Temporary
        {
            return None;
        }
        let mut record = known.to_record()?;
        record.stamp.version.hlc = incoming.hlc;
        Some(record)
    }
}
