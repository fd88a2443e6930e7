//! Grace periods of earlier versions of a quorum child (R17).
//!
//! An isolated holder does not learn that its child was replaced, or stopped and started again. It stops the child
//! with the grace period of the version that it runs. The successor must therefore wait for the longest grace period
//! of any version that may still be running. The spec record carries that value for members that never saw the
//! earlier versions.

use std::{collections::BTreeMap, time::Duration};

use super::lease_validity::grace;
use crate::{
    id::ChildId,
    node::{
        Node,
        cluster::{Child, Desired},
        wire::SpecRecord,
    },
    spec::{ChildSpec, Exclusivity, Shutdown},
};

/// For each child, the longest grace period of an earlier version, if the current version does not cover it.
#[derive(Debug, Clone, Default)]
pub(in crate::node) struct PriorGraces(BTreeMap<ChildId, Duration>);

impl PriorGraces {
    /// Returns the slowest shutdown that an instance of this child on a lost member may use.
    pub(super) fn slowest_shutdown(&self, spec: &ChildSpec) -> Shutdown {
        self.0.get(&spec.id).copied().map_or(spec.shutdown, Shutdown::Grace)
    }

    pub(in crate::node) fn forget(&mut self, id: &ChildId) {
        self.0.remove(id);
    }
}

impl Node {
    fn quorum_grace(&self, spec: &ChildSpec) -> Option<Duration> {
        matches!(self.exclusivity_of(spec), Exclusivity::Quorum { .. })
            .then(|| grace(spec.shutdown))
    }

    /// Returns the grace period to remember if `next` becomes the child's spec. `None` as `next` is a stop.
    pub(in crate::node) fn prior_grace(
        &self,
        id: &ChildId,
        next: Option<&ChildSpec>,
    ) -> Option<Duration> {
        if !self.validity.uses_quorum() {
            return None;
        }
        let current =
            self.children.get(id).and_then(Child::desired).and_then(Desired::written_spec);
        let current = current.and_then(|spec| self.quorum_grace(spec));
        let longest = current.max(self.validity.prior_graces.0.get(id).copied());
        longest.filter(|_| longest > next.and_then(|spec| self.quorum_grace(spec)))
    }

    /// Updates the remembered grace period. Must be called before `next` replaces the child's spec record.
    pub(in crate::node) fn track_prior_grace(&mut self, id: &ChildId, next: Option<&SpecRecord>) {
        let recorded = next.and_then(|record| record.prior_grace);
        if let Some(grace) = self.prior_grace(id, next.map(|record| &*record.spec)).max(recorded) {
            self.validity.prior_graces.0.insert(id.clone(), grace);
        } else {
            self.validity.prior_graces.forget(id);
        }
    }

    /// Forgets the grace period once the current version has an instance: its member has waited for all earlier ones.
    pub(super) fn expire_prior_grace(&mut self, id: &ChildId) {
        if !self.validity.prior_graces.0.contains_key(id) {
            return;
        }
        let Some(child) = self.children.get(id) else { return };
        let Some((spec, version)) = child.wanted() else { return };
        let has_started =
            child.local().is_some_and(|local| local.version == version && local.run.is_some())
                || child.reports().any(|seen| seen.report.version == version && seen.is_running());
        // A version without a quorum starts without waiting, so it proves nothing.
        if has_started && self.quorum_grace(spec).is_some() {
            self.validity.prior_graces.forget(id);
        }
    }
}
