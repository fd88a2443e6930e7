//! Compares a list with the local copy of the cluster state, and builds its manifest.

use std::{collections::BTreeSet, sync::Arc};

use xxhash_rust::xxh3::Xxh3Default;

use super::{Action, Manifest, Stored};
pub use crate::node::wire::{set_key, spec_key};
use crate::{
    id::{BootId, ChildId, SetName},
    membership::{Expect, Put},
    node::{
        Declaration, StartChildError,
        child::Child,
        register::Desired,
        wire::{
            manifest::{entry, id_digest},
            to_packed,
        },
    },
    record::{Record, Stage, Stamp, Version},
    spec::ChildSpec,
};

/// The plan for one spec of a list.
#[derive(Debug)]
pub struct Step {
    /// The listed spec.
    pub spec: Arc<ChildSpec>,
    /// The change to make, or the reason why the spec is refused.
    pub action: Result<Action, StartChildError>,
    /// The child's stored spec.
    pub previous: Option<Arc<ChildSpec>>,
    /// The set in which the child stays, if the list names none.
    pub set: Option<SetName>,
    /// Whether the child is a job that has finished.
    pub is_finished: bool,
}

/// A child that a list removes.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Removal {
    /// The child's id.
    pub id: ChildId,
    /// Whether the child is a job that has finished.
    pub is_finished: bool,
}

impl Manifest {
    /// Summarizes a list, without pruning. The children in `keep` are listed without a spec.
    pub fn new(revision: u64, specs: &[ChildSpec], keep: &[ChildId]) -> Self {
        let kept = keep.iter().map(|id| (id_digest(id), [0; 8]));
        let mut entries: Vec<_> = specs.iter().map(entry).chain(kept).collect();
        entries.sort_unstable();
        entries.dedup();
        Self { revision, prunes: false, entries }
    }

    /// Returns a digest of the children, which does not depend on their order or on the revision.
    pub fn digest(&self) -> u64 {
        let mut hasher = Xxh3Default::new();
        for (id, spec) in &self.entries {
            hasher.update(id);
            hasher.update(spec);
        }
        hasher.digest()
    }

    /// Returns whether both manifests describe the same revision and children.
    pub fn is_same_list(&self, other: &Self) -> bool {
        self.revision == other.revision && self.entries == other.entries
    }

    /// Returns whether this list may be applied without replacing the manifest `stored`.
    ///
    /// The manifest must show whether the list is empty, because an empty one keeps the states of all removed children.
    pub const fn may_extend(&self, stored: &Self) -> bool {
        !self.entries.is_empty() && !stored.entries.is_empty()
    }

    /// Returns the write that replaces the record `stored`. Manifests are ordered by revision, then
    /// by `prunes`, then by a write counter. The highest revision therefore wins on every backend.
    pub fn to_put(&self, set: &SetName, stored: Option<Stamp>) -> Put {
        let first = u128::from(self.revision) << 33 | u128::from(self.prunes) << 32;
        let next = stored.map_or(0, |it| it.version.author.bits().saturating_add(1));
        // Encoding into memory cannot fail.
        let value = to_packed(self).unwrap_or_default();
        let version = Version::of(0, BootId::from_random(first.max(next)), Some(&value));
        let record = Record { stamp: Stamp { version, stage: Stage::Live }, value: Some(value) };
        Put { key: set_key(set), record, expect: stored.map_or(Expect::Absent, Expect::Exactly) }
    }
}

impl Stored<'_> {
    /// Plans each spec, in order. A spec that is already stored is not validated again. `validate` receives each
    /// other spec, and whether it is the first with its id.
    pub(in crate::node) fn plan_list(
        self,
        specs: Vec<ChildSpec>,
        list: &Declaration,
        mut validate: impl FnMut(&ChildSpec, bool) -> Option<StartChildError>,
    ) -> Vec<Step> {
        let mut seen = BTreeSet::new();
        let plan = |spec: ChildSpec| {
            // With its stored spec, the job can still join the set.
            let spec = self.spec_of_finished_job(&spec).cloned().unwrap_or(spec);
            let is_first = seen.insert(spec.id.clone());
            let mut action = self.action_for(&spec, list);
            if !is_first || matches!(action, Ok(Action::Create | Action::Replace)) {
                action = validate(&spec, is_first).map_or(action, Err);
            }
            let child = self.children.get(&spec.id);
            let desired = child.and_then(Child::desired);
            let previous = desired.and_then(Desired::written_spec).cloned();
            let set =
                desired.filter(|_| list.set.is_none()).and_then(|it| it.declaration()?.set.clone());
            let is_finished = previous.is_some() && child.is_none_or(|it| self.is_finished(it));
            Step { spec: Arc::new(spec), action, previous, set, is_finished }
        };
        specs.into_iter().map(plan).collect()
    }

    /// Returns the children that a list with the ids `listed` removes, sorted by id.
    pub(in crate::node) fn plan_removals(
        self,
        listed: &BTreeSet<ChildId>,
        list: &Declaration,
    ) -> Vec<Removal> {
        let mut removals: Vec<_> = self
            .children
            .iter()
            .filter(|(id, child)| self.is_prunable(child, list) && !listed.contains(*id))
            .map(|(id, child)| Removal { id: id.clone(), is_finished: self.is_finished(child) })
            .collect();
        removals.sort_unstable();
        removals
    }
}
