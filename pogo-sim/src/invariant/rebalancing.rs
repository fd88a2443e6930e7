//! The moves that a load bound or a group allows (R21), for S8, S18 and L5.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use pogo_core::{
    id::{ChildId, MemberName},
    time::Timestamp,
};

use crate::{
    observation::{Observation, Pass},
    plan::{
        Options,
        groups::{Rule, zone_of},
    },
};

/// The error of a time that is derived from a member's drifting clock.
const DRIFT: Duration = Duration::from_millis(100);

/// The member of each balanced child, or `None` for a child in transit.
type Placed = BTreeMap<ChildId, Option<MemberName>>;

/// When each child was last offered to another member.
#[derive(Debug, Default)]
pub(super) struct Offers(BTreeMap<ChildId, Timestamp>);

impl Offers {
    pub(super) fn observe(&mut self, now: Timestamp, observation: &Observation) {
        if let Observation::Rebalanced(pass) = observation {
            self.0.extend(pass.offers.keys().map(|child| (child.clone(), now)));
        }
    }

    pub(super) fn insert(&mut self, child: &ChildId, now: Timestamp) {
        self.0.insert(child.clone(), now);
    }

    pub(super) fn has_since(&self, child: &ChildId, since: Timestamp) -> bool {
        self.0.get(child).is_some_and(|at| since <= *at + DRIFT)
    }
}

/// Returns an offered child if a pass makes more offers than the imbalance that its member knew requires.
///
/// Any child of a group that is out of place may move. Each other offer needs a child above an upper limit, or a free
/// place below its recipient's lower limit. A child in transit or out of place may change the loads, and allows one more.
/// With costs, each unit of cost counts as a child.
pub(super) fn needless_offer<'a>(pass: &'a Pass, options: &Options) -> Option<&'a ChildId> {
    let placed = pass.placed.as_ref()?;
    let is_misplaced = |child: &ChildId| is_group_misplaced(child, placed, &pass.open, options);
    let mut colocated = BTreeSet::new();
    let mut for_load = pass.offers.keys().filter(|child| {
        // A colocate group moves as one child.
        !is_misplaced(child)
            && !matches!(options.rule_of(child), Some(Rule::Colocate(it)) if !colocated.insert(it))
    });
    let Some(bound) = options.max_load else { return for_load.next() };
    let load_at = |location: Option<&MemberName>| {
        pass.costs.sum(placed.iter().filter(|(_, at)| at.as_ref() == location).map(|(id, _)| id))
    };
    let load = |member: &MemberName| load_at(Some(member));
    let total = pass.open.iter().map(load).sum::<usize>();
    let members = pass.open.len() as u64;
    let in_transit = load_at(None);
    let upper = bound.upper_limit(total, 1, members);
    let lower = bound.lower_limit(total + in_transit, 1, members);
    let excess: usize = pass.open.iter().map(|it| load(it).saturating_sub(upper)).sum();
    let recipients: BTreeSet<_> = pass.offers.values().collect();
    let deficit: usize = recipients.into_iter().map(|it| lower.saturating_sub(load(it))).sum();
    let unsettled = placed.iter().filter(|(child, at)| at.is_none() || is_misplaced(child));
    for_load.nth(excess + deficit + pass.costs.sum(unsettled.map(|(id, _)| id)))
}

/// Returns whether a child of the same group as `child` is in transit, or has a better member.
fn is_group_misplaced(
    child: &ChildId,
    placed: &Placed,
    open: &[MemberName],
    options: &Options,
) -> bool {
    let rule = options.rule_of(child);
    let by_zone = match rule {
        None | Some(Rule::Prefer(_)) => return false,
        Some(rule) => matches!(rule, Rule::SpreadByZone(_)),
    };
    let group = placed.iter().filter(|(id, _)| options.rule_of(id) == rule);
    let Some(members) = group.map(|(_, at)| at.as_ref()).collect::<Option<Vec<_>>>() else {
        return true;
    };
    if matches!(rule, Some(Rule::Colocate(_))) {
        return members.iter().any(|it| Some(it) != members.first());
    }
    members.iter().enumerate().any(|(index, here)| {
        let crowding = |member: &MemberName| {
            let others = members.iter().enumerate().filter(|(other, _)| *other != index);
            let near = others.clone().filter(|(_, it)| by_zone && zone_of(it) == zone_of(member));
            (near.count(), others.filter(|(_, it)| **it == member).count())
        };
        open.iter().any(|other| crowding(other) < crowding(here))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Checks a pass over `m0` to `m2`. `placed` has the member of each child from `first` on, or `-` for none.
    fn is_needed(max_load: &str, first: usize, placed: &str, offers: &[(usize, usize)]) -> bool {
        let options =
            Options { groups: first < 16, max_load: max_load.parse().ok(), ..Options::default() };
        let child = |index: usize| ChildId::new(format!("c{}", first + index)).unwrap();
        let member = |index: usize| MemberName::new(format!("m{index}")).unwrap();
        let placed = placed.chars().map(|it| it.to_digit(10).map(|it| member(it as usize)));
        let pass = Pass {
            offers: offers.iter().map(|(id, to)| (child(*id), member(*to))).collect(),
            open: (0..3).map(member).collect(),
            placed: Some(placed.enumerate().map(|(index, at)| (child(index), at)).collect()),
            costs: crate::observation::Costs::default(),
        };
        needless_offer(&pass, &options).is_none()
    }

    #[test]
    fn load_bound_allows_only_the_offers_that_restore_it() {
        assert!(!is_needed("1", 16, "001122", &[(0, 1)]));
        assert!(is_needed("1", 16, "000112", &[(0, 2)]));
        assert!(!is_needed("1", 16, "000112", &[(0, 1), (1, 1)]));
        assert!(!is_needed("1.5", 16, "000112", &[(0, 2)]));
        assert!(is_needed("1.5", 16, "000111", &[(0, 2)]), "m2 is below its lower limit");
        assert!(is_needed("1", 16, "00112-", &[(0, 2)]), "the last child may count for m0");
    }

    #[test]
    fn group_allows_offers_only_while_it_is_out_of_place() {
        for (first, good, bad) in [(0, "0012", "0001"), (4, "000", "001"), (7, "012", "001")] {
            assert!(!is_needed("none", first, good, &[(0, 2)]), "{good}");
            assert!(is_needed("none", first, bad, &[(0, 2)]), "{bad}");
        }
    }
}
