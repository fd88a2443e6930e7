//! Resolves `Exclusivity::Singleton` to the mode that the backend supports (R25).
//!
//! A spec keeps the setting, and has the resolved mode beside it. Only `mode_changes` changes the mode of a live child.

use super::entities::cluster_quorum;
use crate::node::Inspect;
use crate::{
    membership::{Capabilities, Guarantee},
    node::{Node, StartChildError, child::Child, cluster::Members},
    spec::{ChildSpec, Exclusivity, Resolution},
};

/// Returns the mode of new singletons, or `None` if the backend has neither claims nor a quorum.
fn current_mode(node: &Node) -> Option<Exclusivity> {
    if let Some(size) = cluster_quorum(node) {
        return Some(Exclusivity::Quorum { size });
    }
    let backend = node.session.capabilities.as_ref();
    backend.is_none_or(|it| it.claims != Guarantee::None).then_some(Exclusivity::Strict)
}

/// Gives a singleton's spec the mode in which the child already runs, or else that of new singletons.
pub(in crate::node) fn resolve(
    node: &Node,
    mut spec: ChildSpec,
) -> Result<ChildSpec, StartChildError> {
    if !spec.is_singleton() {
        return Ok(spec);
    }
    // A replacement must not change the size of a quorum, because it does not copy the state to all voters (R39).
    let live = node.children.get(&spec.id).and_then(Child::live_spec);
    let kept = live.and_then(|(live, _)| match live.resolved_exclusivity() {
        mode if live.is_singleton() => mode,
        mode @ Some(Exclusivity::Quorum { .. }) => cluster_quorum(node).and(mode),
        Some(_) | None => None,
    });
    let Some(mode) = kept.or_else(|| current_mode(node)) else {
        return Err(StartChildError::Unsupported {
            id: spec.id,
            wanted: "singleton exclusivity",
            backend: "the backend has no quorum: add `quorum=N` to each member's URL (1 for a single member, 2 for three)"
                .to_owned(),
        });
    };
    spec.resolution = Resolution(Some(mode));
    Ok(spec)
}

/// Resolves a default of `Singleton` at the first join. The result applies to stored specs that name no mode.
pub(in crate::node) fn resolve_default(node: &mut Node, backend: &Capabilities) {
    if node.config.exclusivity == Exclusivity::Singleton {
        let mode = backend.quorum.map_or(Exclusivity::Strict, |size| Exclusivity::Quorum { size });
        node.config.exclusivity = mode;
        node.config.has_resolved_default = true;
        node.members = Members::new(node.boot, mode);
    }
}

impl Inspect<'_> {
    /// Returns the mode of new singletons, or `None` if the backend has neither claims nor a quorum.
    pub fn singleton_mode(self) -> Option<Exclusivity> {
        current_mode(self.node())
    }

    /// Returns whether a new spec that names the mode `named` is that of a singleton.
    pub fn is_singleton(self, named: Option<Exclusivity>) -> bool {
        self.node().config.is_singleton(named)
    }

    /// Returns whether a member that offers `kind` may be of a release in which workers are available by default.
    pub fn has_older_runner(self, kind: &str) -> bool {
        self.node().members.iter().any(|member| {
            member.info.metadata.kinds.contains(kind)
                && (member.record.is_none() || member.has_older_worker_rules())
        })
    }

    /// Returns the specs as this member would store them.
    pub fn with_default_mode(self, specs: Vec<ChildSpec>) -> Vec<ChildSpec> {
        specs.into_iter().map(|it| self.node().config.with_default_mode(it)).collect()
    }
}
