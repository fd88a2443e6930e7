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

use crate::{
    id::ChildId,
    node::{Node, child::Child, cluster::grace, register::Desired, wire::SpecRecord},
    spec::{ChildSpec, Exclusivity, Shutdown},
    time::Timestamp,
};

/// The children whose grace period has changed since they last started.
#[derive(Debug, Clone, Default)]
pub(in crate::node) struct PriorGraces {
    /// The longest grace period of an earlier version, if the current version does not cover it.
    longest: BTreeMap<ChildId, Duration>,
    /// When this member learned that the grace period had become longer.
    lengthened: BTreeMap<ChildId, Timestamp>,
}

impl PriorGraces {
    /// Returns the slowest shutdown that an instance of this child on a lost member may use.
    pub(super) fn slowest_shutdown(&self, spec: &ChildSpec) -> Shutdown {
        self.longest.get(&spec.id).copied().map_or(spec.shutdown, Shutdown::Grace)
    }

    /// Returns when this member learned of a longer grace period that no instance has used yet.
    pub(super) fn lengthened_at(&self, id: &ChildId) -> Option<Timestamp> {
        self.lengthened.get(id).copied()
    }

    fn contains(&self, id: &ChildId) -> bool {
        self.longest.contains_key(id) || self.lengthened.contains_key(id)
    }

    pub(in crate::node) fn forget(&mut self, id: &ChildId) {
        self.longest.remove(id);
        self.lengthened.remove(id);
    }
}

impl Node {
    fn quorum_grace(&self, spec: &ChildSpec) -> Option<Duration> {
        matches!(self.config.exclusivity_of(spec), Exclusivity::Quorum { .. })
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
        let longest = current.max(self.validity.prior_graces.longest.get(id).copied());
        longest.filter(|_| longest > next.and_then(|spec| self.quorum_grace(spec)))
    }

    /// Updates the remembered grace period. Must be called before `next` replaces the child's spec record.
    pub(in crate::node) fn track_prior_grace(&mut self, id: &ChildId, next: Option<&SpecRecord>) {
        if let Some(known) = self.prior_grace(id, None)
            && next.and_then(|record| self.quorum_grace(&record.spec)) > Some(known)
        {
            self.validity.prior_graces.lengthened.insert(id.clone(), self.now.mono);
        }
        let recorded = next.and_then(|record| record.prior_grace);
        if let Some(grace) = self.prior_grace(id, next.map(|record| &*record.spec)).max(recorded) {
            self.validity.prior_graces.longest.insert(id.clone(), grace);
        } else {
            self.validity.prior_graces.longest.remove(id);
        }
    }

    /// Forgets the grace period once the current version has an instance: its member has waited for all earlier ones.
    pub(super) fn expire_prior_grace(&mut self, id: &ChildId) {
        if !self.validity.prior_graces.contains(id) {
            return;
        }
        let Some(child) = self.children.get(id) else { return };
        let Some((spec, version)) = child.live_spec() else { return };
        let has_started =
            child.local().is_some_and(|local| local.version() == version && local.run().is_some())
                || child.reports().any(|seen| seen.report.version == version && seen.is_running());
        // A version without a quorum starts without waiting, so it proves nothing.
        if has_started && self.quorum_grace(spec).is_some() {
            self.validity.prior_graces.forget(id);
        }
    }
}
