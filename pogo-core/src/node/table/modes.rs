//! Counts the children by the mode that their specs name, so that a change of mode needs no scan to be noticed (R39).

use std::collections::BTreeMap;

use crate::{id::Kind, node::child::Child, spec::Exclusivity};

/// The mode that a spec names, and the child's kind if a call has created it.
pub(super) type Class = (Option<Kind>, Option<Exclusivity>);

/// Returns the class of a child, or `None` if it is not counted.
pub(super) fn class_of(child: &Child) -> Option<Class> {
    let (spec, _) = child.live_spec()?;
    let kind = child.activation().is_on_demand.then(|| spec.kind.clone());
    (kind.is_some() || spec.exclusivity.is_some()).then_some((kind, spec.exclusivity))
}

type Counts = Vec<(Option<Exclusivity>, usize)>;

#[derive(Debug, Clone, Default)]
pub(in crate::node) struct ModeCounts(BTreeMap<Option<Kind>, Counts>);

impl ModeCounts {
    pub(super) fn replace(&mut self, old: Option<Class>, new: Option<Class>) {
        if old == new {
            return;
        }
        for (class, change) in [(old, -1), (new, 1)] {
            let Some((kind, mode)) = class else { continue };
            let counts = self.0.entry(kind).or_default();
            match counts.iter_mut().find(|(it, _)| *it == mode) {
                Some((_, count)) => *count = count.saturating_add_signed(change),
                None => counts.push((mode, 1)),
            }
            counts.retain(|(_, count)| *count > 0);
        }
    }

    /// Returns whether the spec of any child names `mode`.
    pub(in crate::node) fn is_named(&self, mode: Exclusivity) -> bool {
        self.0.values().flatten().any(|(it, _)| *it == Some(mode))
    }

    /// Returns the modes of the children of `kind` that calls have created, each with its count.
    #[cfg(feature = "runtime")]
    pub(in crate::node) fn on_demand(&self, kind: &Kind) -> &[(Option<Exclusivity>, usize)] {
        self.0.get(&Some(kind.clone())).map_or(&[], Vec::as_slice)
    }
}
