//! Declared sets: lists of specs that the cluster's children are made equal to (R33, R34).
//!
//! The rules are in `design/algorithm/sets.md`.
//!
//! `pogo_runtime::operations::apply` sequences the steps of a list, and `requests::declared` writes its children. This module
//! only compares lists with the cluster state that it is given.

pub mod agreement;
pub mod amendment;
pub(in crate::node) mod own_lists;

pub mod plan;

use std::collections::BTreeMap;

pub use crate::node::wire::manifest::Manifest;
use crate::{
    id::{ChildId, SetName},
    node::{
        StartChildError,
        child::Child,
        cluster::Members,
        register::Desired,
        table::Children,
        wire::{Declaration, RecordError, from_packed},
    },
    record::Record,
    spec::{ChildSpec, Restart},
};

/// What the id and kind of a poller add to the name of its set.
pub const POLLER_SUFFIX: &str = ".list";

/// The newest known manifest of each set, with the record that it was decoded from.
pub(in crate::node) type Sets = BTreeMap<SetName, (Manifest, Record)>;

/// The change that makes a child equal to its entry in a list.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Action {
    /// The child does not exist.
    Create,
    /// The child has another spec.
    Replace,
    /// The spec is equal, but the record lacks the list's declaration.
    Adopt,
    /// The child needs no change.
    Keep,
}

/// Stores the manifest in `record` if it is newer than the known one.
pub(in crate::node) fn merge(
    sets: &mut Sets,
    set: SetName,
    record: Record,
) -> Result<(), RecordError> {
    if sets.get(&set).is_none_or(|(_, known)| record.supersedes(known)) {
        let manifest = from_packed(record.value.as_deref().unwrap_or_default())?;
        sets.insert(set, (manifest, record));
    }
    Ok(())
}

/// The state with which a list is compared.
#[derive(Debug, Clone, Copy)]
pub(in crate::node) struct Stored<'a> {
    pub(in crate::node) sets: &'a Sets,
    pub(in crate::node) children: &'a Children,
    pub(in crate::node) members: &'a Members,
}

impl<'a> Stored<'a> {
    pub(in crate::node) fn manifest(self, set: &SetName) -> Option<&'a Manifest> {
        self.sets.get(set).map(|(manifest, _)| manifest)
    }

    fn is_finished(self, child: &Child) -> bool {
        child.present(self.members).is_none()
    }

    /// Returns whether a query has pruned the child, and may be about to bring it back with its state.
    ///
    /// An empty result is usually a mistake in the query or its data. A list is stored before its children are created.
    pub(in crate::node) fn may_return_with_state(self, id: &ChildId, child: &Child) -> bool {
        let Some(desired) = child.desired().filter(|desired| desired.is_pruned()) else {
            return false;
        };

        (child.stored().has_state() || desired.has_lasting_pause())
            && self.sets.iter().any(|(set, (manifest, _))| {
                let Some(pruned_by) = desired.revision_in(set) else { return false };
                // A poller can remove a child under the revision of a manifest that lists it.
                let is_listed_again = manifest.revision > pruned_by && manifest.has_id(id);
                (manifest.entries.is_empty() || is_listed_again) && self.is_polled(set)
            })
    }

    fn is_polled(self, set: &SetName) -> bool {
        let poller = ChildId::new(format!("{set}{POLLER_SUFFIX}")).ok();
        poller.and_then(|id| self.children.get(&id)).and_then(Child::live_spec).is_some()
    }

    /// Returns whether the manifest or the child's record comes from a newer list than `list`.
    pub(in crate::node) fn is_list_superseded(self, id: &ChildId, list: &Declaration) -> bool {
        let Some(set) = &list.set else { return false };
        self.manifest(set).map(|it| it.revision).max(self.known_revision(id, set)) > list.revision
    }

    /// Returns the revision of `set` that wrote the child's known record, if one did.
    pub(in crate::node) fn known_revision(self, id: &ChildId, set: &SetName) -> Option<u64> {
        self.children.get(id)?.desired()?.revision_in(set)
    }

    /// Compares a listed spec with the child's record. A finished job counts as existing.
    pub(in crate::node) fn action_for(
        self,
        spec: &ChildSpec,
        list: &Declaration,
    ) -> Result<Action, StartChildError> {
        let child = self.children.get(&spec.id);
        let desired = child.and_then(Child::desired);
        let Some(stored) = desired.and_then(Desired::written_spec) else {
            return Ok(Action::Create);
        };
        let declaration = desired.and_then(Desired::declaration);
        let set = declaration.and_then(|it| it.set.as_ref());
        if let Some(set) = set.filter(|set| list.set.as_ref().is_some_and(|it| it != *set)) {
            return Err(StartChildError::InOtherSet { id: spec.id.clone(), set: set.clone() });
        }
        if !self.members.is_same_spec(stored, spec) {
            return Ok(self.spec_of_finished_job(spec).map_or(Action::Replace, |_| Action::Keep));
        }
        let is_finished = child.is_none_or(|child| self.is_finished(child));
        let needs_declaration = if list.set.is_some() {
            set.is_none()
        } else {
            declaration.is_none() && (is_finished || spec.restart != Restart::Permanent)
        };
        Ok(if needs_declaration { Action::Adopt } else { Action::Keep })
    }

    /// Returns the stored spec of a finished job, if `spec` changes only its labels or grace period.
    /// The job keeps that spec, because writing a different one would run it again.
    fn spec_of_finished_job(self, spec: &ChildSpec) -> Option<&'a ChildSpec> {
        let child = self.children.get(&spec.id).filter(|child| self.is_finished(child))?;
        let stored: &ChildSpec = child.desired()?.written_spec()?;
        stored.differs_only_in_labels_or_grace(spec).then_some(stored)
    }

    /// Returns whether `list` removes the child if it does not name it. A list without a set spares
    /// the children of sets and those that calls created, because they have other owners.
    pub(in crate::node) fn is_prunable(self, child: &Child, list: &Declaration) -> bool {
        let declaration = child.desired().and_then(Desired::declaration);
        declaration.map_or_else(
            || list.set.is_none() && !self.is_finished(child) && !child.activation().is_on_demand,
            |it| it.set == list.set,
        )
    }
}
