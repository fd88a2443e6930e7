//! The zones and placement rules of a plan with `groups=true`. They follow from the numbers at the
//! end of member names and child ids, so that they survive shrinking.

use pogo_core::{
    id::{ChildId, MemberName},
    spec::{ChildSpec, Exclusivity},
};

use super::{BackendKind, Options, own_kind};

/// The member label that holds the zone.
pub(crate) const ZONE: &str = "zone";
const ZONES: u32 = 3;
/// The number of consecutive children that share one group of each type.
const BLOCK: u32 = 16;

/// The costs that consecutive children have with `costs=true`.
const COSTS: [u16; 7] = [1, 8, 2, 1, 20, 3, 5];

/// A child's placement rule, with the number of its group or zone.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Rule {
    Spread(u32),
    SpreadByZone(u32),
    Colocate(u32),
    Prefer(u32),
}

fn number(name: &str) -> Option<u32> {
    name.rsplit(|letter: char| !letter.is_ascii_digit()).next()?.parse().ok()
}

pub(crate) fn zone_of(member: &MemberName) -> u32 {
    number(member.as_str()).unwrap_or(0) % ZONES
}

impl Options {
    pub(crate) fn rule_of(&self, child: &ChildId) -> Option<Rule> {
        let number = number(child.as_str()).filter(|_| self.groups)?;
        match number % BLOCK {
            0..4 => Some(Rule::Spread(number / BLOCK)),
            4..7 => Some(Rule::Colocate(number / BLOCK)),
            7..10 => Some(Rule::SpreadByZone(number / BLOCK)),
            10..12 => Some(Rule::Prefer(number % ZONES)),
            _ => None,
        }
    }

    pub(crate) fn cost_of(&self, child: &ChildId) -> u16 {
        let number = number(child.as_str()).filter(|_| self.costs);
        let cost = number.and_then(|number| COSTS.get(number as usize % COSTS.len()));
        cost.copied().unwrap_or(1)
    }

    /// Returns whether the child is under the load bound or has a placement rule (R21).
    pub(crate) fn balances(&self, child: &ChildId) -> bool {
        self.max_load.is_some() || self.rule_of(child).is_some()
    }

    /// Adds the child's placement rule and cost to its spec, and applies the options `singletons` and `own-kinds`.
    pub(crate) fn with_rule(&self, mut spec: ChildSpec) -> ChildSpec {
        if let Some(kind) = self.own_kinds.get(&spec.id).and_then(own_kind) {
            spec.kind = kind;
        }

        let resolved = match self.backend {
            BackendKind::Gossip => self.quorum.map(|size| Exclusivity::Quorum { size }),
            BackendKind::Hub | BackendKind::Store => Some(Exclusivity::Strict),
        };
        if self.singletons && resolved == Some(spec.exclusivity.unwrap_or(self.mode)) {
            spec.exclusivity = Some(Exclusivity::Singleton);
        }

        let cost = self.cost_of(&spec.id);
        spec = spec.cost(cost);
        match self.rule_of(&spec.id) {
            Some(Rule::Spread(group)) => spec.spread(format!("members-{group}")),
            Some(Rule::SpreadByZone(group)) => spec.spread_by(format!("zones-{group}"), ZONE),
            Some(Rule::Colocate(group)) => spec.colocate(format!("together-{group}")),
            Some(Rule::Prefer(zone)) => spec.prefer(ZONE, zone.to_string()),
            None => spec,
        }
    }
}
