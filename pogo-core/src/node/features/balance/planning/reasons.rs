//! Explains the placement of balanced children, and previews where a drain would move them.

use std::collections::BTreeMap;

use super::{
    Balance,
    loads::{GroupKey, Ledger},
    planner::{Limits, Occasion, Planner},
};
use crate::{
    id::{BootId, ChildId},
    node::child::Child,
    placement::cost_in,
    spec::ChildSpec,
};

impl Balance<'_> {
    /// Describes how the load bound, the child's group and its preferences apply to it.
    pub(in crate::node) fn placement_reasons(self, id: &ChildId, child: &Child) -> Vec<String> {
        let policy = self.planner.policy;
        let Some((spec, _)) = child.live_spec() else { return Vec::new() };
        if !policy.applies_to(spec) {
            return self.cost_reason(spec, None).into_iter().collect();
        }
        let Some(member) = self.loads.location(id) else { return Vec::new() };
        let name = self.display_name(member);
        let mut reasons = vec![match self.holder(child) {
            Some((_, Some(offer))) => format!("{}; it goes to {name}", offer.reason.description()),
            Some(_) => format!("stays on {name} until a rule or a drain moves it"),
            None => format!("expected to start on {name}"),
        }];
        reasons.extend(self.group_reason(id, member));
        reasons.extend(self.load_reason(member, self.loads.ledger(id)));
        reasons.extend(self.cost_reason(spec, Some(member)));
        for (label, value) in spec.placement.prefer() {
            let planner = self.planner;
            let has_label = |member| planner.label(member, label) == Some(value.as_str());
            let is_alternative = |it: &BootId| has_label(*it) && planner.can_receive(*it, child);
            let outcome = if has_label(member) {
                format!("{name} has this label")
            } else if policy.weights.keys().any(is_alternative) {
                format!("{name} lacks this label, but a preference alone moves no child")
            } else {
                "no eligible member has this label".to_owned()
            };
            reasons.push(format!("prefer {label}={value}: {outcome}"));
        }
        reasons
    }

    fn display_name(self, member: BootId) -> String {
        self.cluster.members.name(member).map_or_else(|| member.to_string(), ToString::to_string)
    }

    fn group_reason(self, id: &ChildId, member: BootId) -> Option<String> {
        let (key, group) = self.loads.group_of(id)?;
        let (place, count) = if let GroupKey::Spread { label: Some(label), .. } = key {
            let place = self.planner.label(member, label).map_or_else(
                || format!("members without the label {label}"),
                |value| format!("members with {label}={value}"),
            );
            (place, self.planner.crowding(self.loads, id)(member).0 + 1)
        } else {
            (self.display_name(member), group.counts.on(member))
        };
        let (rule, name) = match key {
            GroupKey::Colocate(name) => ("colocate", name),
            GroupKey::Spread { name, .. } => ("spread", name),
        };
        Some(format!("{rule} {name:?}: {count} of {} children on {place}", group.children.len()))
    }

    fn load_reason(self, member: BootId, ledger: Ledger) -> Option<String> {
        let policy = self.planner.policy;
        let loads = self.loads;
        let bound = policy.max_load.filter(|_| policy.weights.contains_key(&member))?;
        let source = if self.cluster.members.active().all(|it| it.max_load() == Some(bound)) {
            String::new()
        } else {
            let lowest = self.cluster.members.iter().find(|it| it.max_load() == Some(bound))?;
            format!(" (settings differ, and {} has the lowest)", lowest.info.id.name)
        };
        let limits = Limits::new(policy, loads, ledger, 0);
        Some(format!(
            "max_load {bound}{source}: {} has a load of {}, and its limits are {} to {}",
            self.display_name(member),
            loads.costs(ledger).on(member),
            limits.lower(member),
            limits.upper(member),
        ))
    }

    /// Describes a cost above 1. `location` is the member that it counts for.
    fn cost_reason(self, spec: &ChildSpec, location: Option<BootId>) -> Option<String> {
        let cost = Some(cost_in(&spec.labels)).filter(|cost| *cost > 1)?;
        let policy = self.planner.policy;
        if policy.max_load.is_none() {
            return Some(format!("cost {cost}: it has no effect, because no member sets max_load"));
        }

        let limits = Limits::new(policy, self.loads, Ledger::Children, 0);
        let fits_nowhere =
            policy.weights.keys().all(|member| usize::from(cost) > limits.upper(*member));
        let name = self.display_name(location?);
        Some(if fits_nowhere {
            format!(
                "cost {cost}: this exceeds the limit of every member, so the other children leave {name}"
            )
        } else {
            format!("cost {cost}: it counts towards the load of {name}")
        })
    }

    /// Returns the load of a member, if a load bound is in effect.
    pub(in crate::node) fn bounded_load(self, member: BootId) -> Option<usize> {
        let policy = self.planner.policy;
        policy.max_load.is_some().then(|| self.loads.total_on(member))
    }

    /// Returns where a member's balanced children would go if it were drained.
    pub(in crate::node) fn preview_drain(self, member: BootId) -> BTreeMap<ChildId, BootId> {
        let mut policy = self.planner.policy.clone();
        let mut loads = self.loads.clone();
        policy.weights.remove(&member);
        let planner = Planner { policy: &policy, ..self.planner };

        let mut ids: Vec<_> = self.cluster.children.owned_by(member).collect();
        loads.sort_heaviest_first(&mut ids);
        let moves = ids.into_iter().filter_map(|id| {
            loads.get(&id)?;
            let to = planner.destination(&loads, &id, Occasion::Move)?;
            loads.relocate(&id, Some(to));
            Some((id, to))
        });
        moves.collect()
    }
}
