//! Counts the children by the mode that their specs name, so that a change of mode needs no scan to be noticed (R39).

use std::collections::BTreeMap;

use crate::{
    id::Kind,
    node::child::Child,
    spec::{ChildSpec, Exclusivity, Restart},
};

/// The children that change their mode together.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Group {
    kind: Kind,
    is_on_demand: bool,
    follows_kind: bool,
    follows_quorum: bool,
}

/// A child's group, and the mode that its spec names.
pub(super) type Class = (Group, Option<Exclusivity>);

/// Returns whether the child is a singleton whose mode can change. A temporary child would run twice (R5).
pub(in crate::node) fn follows_quorum(spec: &ChildSpec) -> bool {
    spec.is_singleton() && spec.restart != Restart::Temporary
}

/// Returns whether the child follows the mode of its kind, if that is a kind of entity.
pub(in crate::node) fn follows_kind(child: &Child) -> bool {
    let names_no_mode = child.live_spec().is_some_and(|(spec, _)| spec.exclusivity.is_none());
    child.activation().is_on_demand || (names_no_mode && !child.is_temporary())
}

/// Returns the class of a child, or `None` if it has ended.
pub(super) fn class_of(child: &Child) -> Option<Class> {
    let (spec, _) = child.live_spec()?;
    let group = Group {
        kind: spec.kind.clone(),
        is_on_demand: child.activation().is_on_demand,
        follows_kind: follows_kind(child),
        follows_quorum: follows_quorum(spec),
    };
    Some((group, spec.resolved_exclusivity()))
}

type Counts = Vec<(Option<Exclusivity>, usize)>;

#[derive(Debug, Clone, Default)]
pub(in crate::node) struct ModeCounts(BTreeMap<Group, Counts>);

impl ModeCounts {
    pub(super) fn replace(&mut self, old: Option<Class>, new: Option<Class>) {
        if old == new {
            return;
        }
        for (class, change) in [(old, -1), (new, 1)] {
            let Some((group, mode)) = class else { continue };
            let counts = self.0.entry(group.clone()).or_default();
            match counts.iter_mut().find(|(it, _)| *it == mode) {
                Some((_, count)) => *count = count.saturating_add_signed(change),
                None => counts.push((mode, 1)),
            }
            counts.retain(|(_, count)| *count > 0);
            if counts.is_empty() {
                self.0.remove(&group);
            }
        }
    }

    /// Iterates over the groups of `kind`.
    fn of_kind<'a>(&'a self, kind: &'a Kind) -> impl Iterator<Item = (&'a Group, &'a Counts)> {
        let first = Group {
            kind: kind.clone(),
            is_on_demand: false,
            follows_kind: false,
            follows_quorum: false,
        };
        self.0.range(first..).take_while(move |(group, _)| group.kind == *kind)
    }

    /// Returns the number of children of `kind` that have not ended, including idle and paused ones.
    pub(in crate::node) fn count(&self, kind: &Kind) -> usize {
        self.of_kind(kind).flat_map(|(_, counts)| counts).map(|(_, count)| count).sum()
    }

    /// Returns whether the spec of any child names `mode`.
    pub(in crate::node) fn is_named(&self, mode: Exclusivity) -> bool {
        self.0.values().flatten().any(|(it, _)| *it == Some(mode))
    }

    /// Returns the modes of the children of `kind` that calls have created, each with its count.
    pub(in crate::node) fn on_demand(&self, kind: &Kind) -> Counts {
        let groups = self.of_kind(kind).filter(|(group, _)| group.is_on_demand);
        groups.flat_map(|(_, counts)| counts).copied().collect()
    }

    /// Returns the modes of the children that follow the mode of `kind`, each with its count.
    pub(in crate::node) fn entities(&self, kind: &Kind) -> Counts {
        let groups = self.of_kind(kind).filter(|(group, _)| group.follows_kind);
        groups.flat_map(|(_, counts)| counts).copied().collect()
    }

    /// Returns the modes of the singletons of `kind`, each with its count.
    pub(in crate::node) fn singletons(&self, kind: &Kind) -> Counts {
        let groups = self.of_kind(kind).filter(|(group, _)| group.follows_quorum);
        groups.flat_map(|(_, counts)| counts).copied().collect()
    }

    /// Iterates over the kinds that have a singleton in another mode than `mode`. A kind can occur twice.
    pub(in crate::node) fn singletons_outside(
        &self,
        mode: Exclusivity,
    ) -> impl Iterator<Item = &Kind> {
        let groups = self.0.iter().filter(move |(group, counts)| {
            group.follows_quorum && counts.iter().any(|(other, _)| *other != Some(mode))
        });
        groups.map(|(group, _)| &group.kind)
    }
}
