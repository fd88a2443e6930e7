//! Undoes the writes of an older list before they take effect on this member (R34).
//!
//! Records are ordered by time and not by revision, so an older list can win in the backend. A
//! member that receives such a record writes the one that it knows directly above it. Members that
//! know the same records derive the same repair, and any later change outranks it.

use std::sync::Arc;

use crate::{
    id::{BootId, ChildId, SetName},
    node::{
        Node,
        cluster::{Child, Desired},
        wire::{Declaration, Encoding, SpecRecord, pruned_version},
    },
    record::{Record, Stage, Stamp, Version},
    spec::Restart,
};

impl Node {
    /// Returns the record to merge instead of `incoming`, if `incoming` would undo a newer list.
    pub(in crate::node) fn repair(&self, id: &ChildId, incoming: &Desired) -> Option<Record> {
        match self.children.get(id).and_then(Child::desired) {
            Some(known) if known.written_spec().is_some() => self.reinstate(id, known, incoming),
            Some(_) | None => self.prune_again(id, incoming),
        }
    }

    /// Returns the newest revision of `set` that is known to agree with a record.
    fn newest_agreeing(&self, id: &ChildId, set: &SetName, record: &Desired) -> Option<u64> {
        let manifest = self.manifest(set).filter(|manifest| {
            let is_removed = || manifest.prunes && !manifest.has_id(id);
            record.written_spec().map_or_else(is_removed, |spec| manifest.has_spec(spec))
        });
        manifest.map(|it| it.revision).max(record.revision_in(set))
    }

    /// Returns a tombstone if `incoming` creates a child that a newer list has removed.
    fn prune_again(&self, id: &ChildId, incoming: &Desired) -> Option<Record> {
        let declaration = incoming.declaration()?;
        let (set, written_by) = (declaration.set.as_ref()?, declaration.revision?);
        let manifest = self.manifest(set);
        let listed_by = manifest.filter(|it| it.has_id(id)).map(|it| it.revision);
        let pruning = manifest.filter(|it| it.prunes).map(|it| it.revision);
        let revision = pruning.max(self.known_revision(id, set))?;
        (Some(revision) > listed_by.max(Some(written_by))).then(|| {
            let after = incoming.version.written_at().max(incoming.version.hlc);
            let version = pruned_version(after.saturating_add(1), set, revision);
            Record { stamp: Stamp { version, stage: Stage::Live }, value: None }
        })
    }

    /// Returns a copy of `known` if `incoming` stops, reverts or resets a newer list's child.
    fn reinstate(&self, id: &ChildId, known: &Desired, incoming: &Desired) -> Option<Record> {
        let set = known.declaration()?.set.as_ref()?;
        // Manual changes have no revision, and always apply.
        incoming.revision_in(set)?;
        let ours = self.newest_agreeing(id, set, known);
        let theirs = self.newest_agreeing(id, set, incoming);
        let must_repair = match incoming.written_spec() {
            same if same == known.written_spec() => self.is_created_again(known, incoming),
            Some(_) => ours > theirs,
            // The newer list may have another spec for the child that is not written yet.
            None => {
                let listing = self.manifest(set).filter(|it| it.has_id(id));
                ours.max(listing.map(|it| it.revision)) > theirs
            }
        };
        let declaration = Declaration { set: Some(set.clone()), revision: ours, is_copy: true };
        must_repair.then(|| copy_above(known, incoming, declaration)).flatten()
    }

    /// Returns whether a member that did not know the child has created it again. That would
    /// restart it, resume it or repeat a finished job.
    fn is_created_again(&self, known: &Desired, incoming: &Desired) -> bool {
        let has_history = known.spec().is_none()
            || known.value().is_some_and(|it| it.over.is_some() || !it.activation.is_none());
        has_history
            && !self.session.has_compare_and_set()
            && incoming.value().is_some_and(|it| it.over.is_none())
            // Going idle and waking up change only the hash (R32).
            && incoming.version.pinned() != known.version.pinned()
    }
}

/// Returns `known` with a version directly above that of `incoming`. The later pause or resume is kept.
fn copy_above(known: &Desired, incoming: &Desired, declaration: Declaration) -> Option<Record> {
    let (over, declaration) = (Some(incoming.version), Some(Arc::new(declaration)));
    let mut value = SpecRecord { over, declaration, ..known.value()? };
    if value.spec.restart != Restart::Temporary {
        value.activation =
            value.activation.with_later_pause(incoming.activation().unwrap_or_default());
    }
    let bytes = value.write(Encoding::Short).ok()?;
    let author = BootId::from_random(incoming.version.author.bits().checked_add(1)?);
    let version = Version::of(incoming.version.hlc, author, Some(&bytes));
    Some(Record { stamp: Stamp { version, stage: known.stamp().stage }, value: Some(bytes) })
}
