//! Detects that another command has changed or stopped the children of a deploy.
//!
//! Deploys take no lock. A deploy yields as soon as one of its children has a spec that it neither
//! found nor wrote, so the deploy that begins its changes later wins.

use std::collections::BTreeMap;

use pogo::{ChildId, ChildSpec, monitor::Ending};
use pogo_core::id::Generation;

use super::cluster::{Children, Cluster, Report};
use crate::client::{outcome::ClientError, queries::ending};

/// The specs that the children of a deploy are expected to have.
#[derive(Debug, Default)]
pub(crate) struct Conflicts<'a> {
    specs: BTreeMap<&'a ChildId, &'a ChildSpec>,
    /// What a child may have instead, before its turn. `None` means no spec.
    alternatives: BTreeMap<ChildId, Option<ChildSpec>>,
    /// The generation of each child when it was last compared, or `None` if it was not listed.
    generations: BTreeMap<&'a ChildId, Option<Generation>>,
}

impl<'a> Conflicts<'a> {
    pub(crate) fn new(specs: impl IntoIterator<Item = &'a ChildSpec>) -> Self {
        Self { specs: specs.into_iter().map(|spec| (&spec.id, spec)).collect(), ..Self::default() }
    }

    /// Accepts the state that the dry run `preview` has found, for the children that differ.
    pub(crate) fn before(mut self, preview: &Report) -> Self {
        let created = preview.created.iter().map(|id| (id.clone(), None));
        let changed = preview.previous.iter().map(|spec| (spec.id.clone(), Some(spec.clone())));
        self.alternatives = created.chain(changed).collect();
        self
    }

    pub(crate) fn mark_applied(&mut self, id: &ChildId) {
        self.alternatives.remove(id);
    }

    /// Accepts `spec`, or the absence of the child, until it is marked as applied.
    pub(crate) fn allow(&mut self, id: &ChildId, spec: Option<ChildSpec>) {
        self.alternatives.insert(id.clone(), spec);
    }

    pub(crate) fn ignore(&mut self, id: &ChildId) {
        self.specs.remove(id);
    }

    /// Returns the conflicts among the children whose generation has changed since the last call.
    pub(crate) async fn find_new(
        &mut self,
        cluster: &Cluster<'_>,
        listed: &Children,
    ) -> Result<Vec<ChildId>, ClientError> {
        let mut changed = Vec::new();
        for (id, spec) in &self.specs {
            let generation = listed.get(*id).map(|child| child.generation);
            if self.generations.insert(id, generation) != Some(generation) {
                changed.push(*spec);
            }
        }
        self.find(cluster, &changed).await
    }

    /// Returns all conflicts. A child that was stopped and created again may have its old generation.
    pub(crate) async fn find_all(
        &self,
        cluster: &Cluster<'_>,
    ) -> Result<Vec<ChildId>, ClientError> {
        self.find(cluster, &self.specs.values().copied().collect::<Vec<_>>()).await
    }

    /// Compares by a dry run, which also covers finished jobs and reads from a central store.
    async fn find(
        &self,
        cluster: &Cluster<'_>,
        specs: &[&ChildSpec],
    ) -> Result<Vec<ChildId>, ClientError> {
        if specs.is_empty() {
            return Ok(Vec::new());
        }

        let report = cluster.apply(specs, true).await?;
        let is_foreign = |spec: &ChildSpec| {
            self.alternatives.get(&spec.id).and_then(Option::as_ref) != Some(spec)
        };
        let mut found: Vec<_> =
            report.previous.into_iter().filter(is_foreign).map(|spec| spec.id).collect();

        for id in report.created {
            // A finished job that did not come from a list counts as absent, too.
            if self.alternatives.get(&id) != Some(&None)
                && ending(cluster.client, id.as_str())
                    .await?
                    .is_none_or(|ending| ending == Ending::Terminated)
            {
                found.push(id);
            }
        }

        found.sort();
        Ok(found)
    }
}
