//! Changes to the grace period of a quorum child (R17).
//!
//! An isolated holder does not learn that its child was replaced, or stopped and started again. It stops the child
//! with the grace period of the version that it runs. The successor must therefore wait for the longest grace period
//! of any version that may still be running. The spec record carries that value for members that never saw the
//! earlier versions.
//!
//! Conversely, the majority does not learn of a longer grace period that was set on the isolated side. Such a version
//! starts only after probes or a lease renewal sent after the change have confirmed the quorum.

use std::{collections::BTreeMap, time::Duration};

use crate::{id::ChildId, mutant::is_mutated, time::Timestamp};

/// The grace periods around a change of a spec record. Each is `None` unless that version is a quorum child.
#[derive(Debug, Clone, Copy)]
pub(in crate::node) struct GraceChange {
    pub(in crate::node) current: Option<Duration>,
    pub(in crate::node) next: Option<Duration>,
    /// The longest grace period of the earlier versions, according to the next record.
    pub(in crate::node) recorded: Option<Duration>,
}

/// The children whose grace period has changed since they last started.
#[derive(Debug, Clone, Default, Hash)]
pub(in crate::node) struct PriorGraces {
    /// The longest grace period of an earlier version, if it exceeds that of the current version.
    longest: BTreeMap<ChildId, Duration>,
    /// When this member learned that the grace period had become longer.
    lengthened: BTreeMap<ChildId, Timestamp>,
}

impl PriorGraces {
    /// Returns how long an instance on a lost voter may take to stop. `current` is the grace period of the current version.
    pub(super) fn longest_of(&self, id: &ChildId, current: Duration) -> Duration {
        if is_mutated("earlier grace is ignored") {
            return current;
        }
        self.longest.get(id).copied().unwrap_or(current)
    }

    /// Returns when this member learned of a longer grace period that no instance has used yet.
    pub(super) fn lengthened_at(&self, id: &ChildId) -> Option<Timestamp> {
        self.lengthened.get(id).copied()
    }

    pub(in crate::node) fn contains(&self, id: &ChildId) -> bool {
        self.longest.contains_key(id) || self.lengthened.contains_key(id)
    }

    /// Returns the longest grace period so far, if it exceeds that of the next version.
    pub(in crate::node) fn exceeding(
        &self,
        id: &ChildId,
        current: Option<Duration>,
        next: Option<Duration>,
    ) -> Option<Duration> {
        let longest = current.max(self.longest.get(id).copied());
        if longest > next { longest } else { None }
    }

    pub(super) fn apply(&mut self, id: &ChildId, change: GraceChange, now: Timestamp) {
        let GraceChange { current, next, recorded } = change;
        let longest = current.max(self.longest.get(id).copied());
        if longest.is_some() && next > longest {
            self.lengthened.insert(id.clone(), now);
        }
        if let Some(grace) = self.exceeding(id, current, next).max(recorded) {
            self.longest.insert(id.clone(), grace);
        } else {
            self.longest.remove(id);
        }
    }

    pub(super) fn forget(&mut self, id: &ChildId) {
        self.longest.remove(id);
        self.lengthened.remove(id);
    }
}
