//! Rejects specs whose placement rules contradict their group.

use std::collections::{BTreeMap, BTreeSet};

use super::{Balance, loads::GroupKey};
use crate::{
    id::ChildId,
    node::{StartChildError, StartMode},
    spec::{ChildSpec, SpecError},
};

/// The errors for the specs of one request, by child id.
type GroupConflicts = BTreeMap<ChildId, StartChildError>;

/// The settings of each group so far, with a child that has them.
struct Check<'a> {
    balance: Balance<'a>,
    /// The current specs of these children are ignored, so that one request can change a group.
    requested: BTreeSet<&'a ChildId>,
    spread_by: BTreeMap<&'a str, (Option<&'a str>, &'a ChildId)>,
    /// The required value for each colocate group and label.
    required: BTreeMap<(&'a str, &'a str), (&'a str, &'a ChildId)>,
}

impl Balance<'_> {
    /// Checks the soft placement rules of a request against each other and the known children.
    pub(in crate::node) fn group_conflicts(
        self,
        specs: &[ChildSpec],
        mode: StartMode,
    ) -> GroupConflicts {
        // A member must be able to restart with its initial children whatever the cluster's state.
        if matches!(mode, StartMode::Initial) || specs.iter().all(|it| it.placement.soft.is_none())
        {
            return GroupConflicts::new();
        }
        let mut check = Check {
            balance: self,
            requested: specs.iter().map(|spec| &spec.id).collect(),
            spread_by: BTreeMap::new(),
            required: BTreeMap::new(),
        };
        let mut conflicts = GroupConflicts::new();
        for spec in specs.iter().filter(|spec| spec.placement.soft.is_some()) {
            if let Some(reason) = check.spread(spec).or_else(|| check.colocate(spec)) {
                conflicts.insert(spec.id.clone(), SpecError::Placement { reason }.into());
            }
        }
        conflicts
    }
}

impl<'a> Check<'a> {
    fn spread(&mut self, spec: &'a ChildSpec) -> Option<String> {
        let group = spec.placement.spread()?;
        let label = spec.placement.spread_by();
        let loads = self.balance.loads;
        let (theirs, other) = *self.spread_by.entry(group).or_insert_with(|| {
            let existing = loads.spread_groups(group).find_map(|(label, group)| {
                Some((label, group.children.iter().find(|id| !self.requested.contains(id))?))
            });
            existing.unwrap_or((label, &spec.id))
        });
        let text = |label: Option<&str>| {
            label.map_or_else(|| "member".to_owned(), |label| format!("label {label:?}"))
        };
        (theirs != label).then(|| {
            let theirs = text(theirs);
            let label = text(label);
            format!(
                "{other:?} spreads group {group:?} by {theirs}, not by {label}; \
                 use the same `spread-by` or another group"
            )
        })
    }

    fn colocate(&mut self, spec: &'a ChildSpec) -> Option<String> {
        let group = spec.placement.colocate()?;
        let balance = self.balance;
        let siblings = balance.loads.group(&GroupKey::Colocate(group.to_owned()));
        for (label, value) in &spec.placement.require {
            let (theirs, other) = *self.required.entry((group, label)).or_insert_with(|| {
                let siblings = siblings.into_iter().flat_map(|group| &group.children);
                let existing = siblings.filter(|id| !self.requested.contains(id)).find_map(|id| {
                    let (spec, _) = balance.cluster.children.get(id)?.live_spec()?;
                    Some((spec.placement.require.get(label)?.as_str(), id))
                });
                existing.unwrap_or((value, &spec.id))
            });
            if theirs != value {
                return Some(format!(
                    "the child requires {label}={value}, but {other:?} in colocate group \
                     {group:?} requires {label}={theirs}"
                ));
            }
        }
        None
    }
}
