//! Decides how a saved child is merged into the target cluster.
//!
//! Stamps are derived only from the saved and the stored records. Repeated or concurrent restores
//! therefore write the same records, and a temporary child gets a single start (R2, R5).

use std::sync::Arc;

use super::{SavedChild, is_runnable};
use crate::{
    membership::{Expect, Put},
    node::wire::{Encoding, SpecRecord},
    record::{Key, Record},
};

/// The records that a backend has for one child.
#[derive(Debug)]
pub(crate) struct Stored {
    pub(crate) state: Option<Record>,
    pub(crate) spec: Option<Record>,
}

/// The action for one saved child.
#[derive(Debug)]
pub(crate) enum RestorePlan {
    /// The cluster has this version of the child, and nothing older than the snapshot.
    Unchanged,
    /// The cluster's own child takes precedence.
    Skip,
    /// Write the state and then the spec.
    Write { state: Option<Box<Put>>, spec: Option<Box<Put>> },
}

impl SavedChild {
    /// Plans the restore of this child. `is_held` means that the target has an instance of it.
    pub(crate) fn plan(&self, stored: &Stored, is_held: bool, revive: bool) -> RestorePlan {
        let mut spec = self.spec.clone();
        let current = stored.spec.as_ref();
        if current.is_none_or(|it| it.stamp.version != spec.stamp.version) {
            spec.stamp.version = spec.stamp.version.restored();
        }
        let is_same =
            current.is_some_and(|it| it.stamp.version.pinned() == spec.stamp.version.pinned());
        let mut state = self.state.clone();
        match current {
            Some(current) if current.value.is_some() => {
                let is_finished = !is_runnable(current);
                if !is_same && (is_finished || current.supersedes(&spec)) {
                    return RestorePlan::Skip;
                }
                state.take_if(|_| is_finished);
            }
            Some(tombstone)
                if !is_same && tombstone.supersedes(&spec) && !(revive && is_runnable(&spec)) =>
            {
                return RestorePlan::Skip;
            }
            // The target has no such child, so any state under its id is left over.
            Some(_) | None if !is_same => {
                if current.is_some_and(|it| it.supersedes(&spec)) {
                    spec.value = without_revision(&spec).or(spec.value);
                }
                spec = above(spec, current);
                state = state.map(|it| above(it, stored.state.as_ref()));
            }
            Some(_) | None => {}
        }
        let [state_key, spec_key] = Self::keys(&self.id);
        let state = state.and_then(|it| write_if_newer(state_key, it, stored.state.as_ref()));
        match (state, write_if_newer(spec_key, spec, current)) {
            (None, None) => RestorePlan::Unchanged,
            _ if is_held => RestorePlan::Skip,
            (state, spec) => RestorePlan::Write { state, spec },
        }
    }
}

/// Returns the value of a revived child as a manual change, which its set does not undo (R34).
fn without_revision(spec: &Record) -> Option<bytes::Bytes> {
    let mut value = SpecRecord::read(spec.value.as_ref()?).ok()?;
    Arc::make_mut(value.declaration.as_mut()?).revision.take()?;
    value.write(Encoding::Short).ok()
}

/// Raises a record's stamp above a newer stored record with another value.
fn above(mut record: Record, stored: Option<&Record>) -> Record {
    if let Some(stored) = stored.filter(|it| it.supersedes(&record) && it.value != record.value) {
        record.stamp.version.hlc = stored.stamp.version.hlc.saturating_add(1);
    }
    record
}

fn write_if_newer(key: Key, record: Record, stored: Option<&Record>) -> Option<Box<Put>> {
    let expect = stored.map_or(Expect::Absent, |it| Expect::Exactly(it.stamp));
    stored.is_none_or(|it| record.supersedes(it)).then(|| Box::new(Put { key, record, expect }))
}
