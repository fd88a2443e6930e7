//! Tracks the published releases of balanced children, which can bypass the hash owner (R21).

use std::collections::BTreeMap;

use pogo_core::{
    id::{BootId, ChildId},
    time::Timestamp,
};

use crate::observation::Observation;

/// A report that allows another member to start a child.
#[derive(Debug, Clone, Copy)]
pub(super) struct Release {
    pub(super) by: BootId,
    to: BootId,
    pub(super) published: Timestamp,
    pub(super) withdrawn: Option<Timestamp>,
}

/// The releases of each child. A recipient may have used an earlier one and never see the latest.
#[derive(Debug, Default)]
pub(super) struct Releases(BTreeMap<ChildId, Vec<Release>>);

impl Releases {
    pub(super) fn observe(&mut self, now: Timestamp, observation: &Observation) {
        let Observation::BalancedReport { by, child, released_to } = observation else { return };
        let releases = self.0.entry(child.clone()).or_default();
        if let Some(open) = releases.iter_mut().find(|it| it.by == *by && it.withdrawn.is_none()) {
            if Some(open.to) == *released_to {
                return;
            }
            open.withdrawn = Some(now);
        }
        if let Some(to) = *released_to {
            releases.push(Release { by: *by, to, published: now, withdrawn: None });
        }
    }

    /// Iterates over the releases of a child to one process.
    pub(super) fn addressed_to(
        &self,
        to: BootId,
        child: &ChildId,
    ) -> impl Iterator<Item = Release> {
        self.0.get(child).into_iter().flatten().copied().filter(move |it| it.to == to)
    }
}
