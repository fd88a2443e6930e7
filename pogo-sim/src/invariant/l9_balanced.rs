//! L9: in steady state, the load bound holds, spread groups are spread and colocate groups are
//! together (R21).
//!
//! Temporary children and the children of cordoned members do not move. Groups take precedence over
//! the load bound. With costs, a member may exceed its limit only with children that no other member could take
//! without becoming as full.

use std::collections::{BTreeMap, BTreeSet};

use pogo_core::{
    id::{ChildId, MemberName},
    spec::Restart,
    time::Timestamp,
};

use super::{Allowance, Allowances, Counted, Law, Ledger, Violation};
use crate::{
    observation::{Costs, Observation},
    observed_state::Picture,
    plan::{
        Options,
        groups::{Rule, zone_of},
    },
    steady_state::Rest,
};

#[derive(Debug)]
pub(super) struct Balanced {
    ledger: Ledger,
    options: Options,
    /// The children that a member has rejected, and that may have nowhere to go (R31).
    rejected: BTreeSet<ChildId>,
}

/// The member of a child, and the reasons why the child may stay there.
type Placed<'a> = BTreeMap<&'a ChildId, (&'a MemberName, Allowances)>;

impl Balanced {
    pub(super) fn new(options: Options) -> Self {
        Self { ledger: Ledger::default(), options, rejected: BTreeSet::new() }
    }

    /// Checks the `placed` children, which have at most the load `total`. `open` lists the members that are not cordoned.
    fn check(
        &self,
        placed: &Placed<'_>,
        total: usize,
        costs: &Costs,
        open: &[&MemberName],
    ) -> Result<(), Violation> {
        let limit = self.options.max_load.map(|it| it.upper_limit(total, 1, open.len() as u64));
        let load = |host: &MemberName| {
            let children = placed.iter().filter(|(_, (at, _))| *at == host);
            costs.sum(children.map(|(id, _)| *id))
        };

        for (child, (host, stays)) in placed {
            let rule = self.options.rule_of(child);
            let siblings = || {
                let others = placed.iter().filter(|(id, _)| *id != child);
                others.filter(|(id, _)| self.options.rule_of(id) == rule).map(|(_, place)| *place)
            };
            let on = |host: &MemberName| siblings().filter(|(at, _)| *at == host).count();
            let near = |host: &MemberName| {
                siblings().filter(|(at, _)| zone_of(at) == zone_of(host)).count()
            };
            let is_misplaced = match rule {
                Some(Rule::Spread(_)) => open.iter().any(|other| on(other) < on(host)),
                Some(Rule::SpreadByZone(_)) => open.iter().any(|other| near(other) < near(host)),
                Some(Rule::Colocate(_)) => {
                    siblings().any(|(at, stays)| stays.is_empty() && at != *host)
                }
                Some(Rule::Prefer(_)) | None => {
                    let cost = costs.sum([*child]);
                    let move_helps = costs.are_equal()
                        || open.iter().any(|other| load(other) + cost < load(host));
                    limit.is_some_and(|limit| load(host) > limit) && move_helps
                }
            };
            if !self.ledger.accepts(!is_misplaced, *stays) {
                return self.broken(
                    Some(child),
                    format_args!("the child must leave {host} (rule {rule:?}, limit {limit:?})"),
                );
            }
        }
        Ok(())
    }
}

impl Counted for Balanced {
    fn ledger(&self) -> &Ledger {
        &self.ledger
    }
}

impl Law for Balanced {
    fn name(&self) -> &'static str {
        "L9 balanced"
    }

    fn on_observation(
        &mut self,
        _: Timestamp,
        observation: &Observation,
        _: &Picture,
    ) -> Result<(), Violation> {
        if let Observation::Rejected(_, child) = observation {
            self.rejected.insert(child.clone());
        }
        Ok(())
    }

    fn at_rest(&mut self, _now: Timestamp, rest: &Rest<'_>) -> Result<(), Violation> {
        let Some(node) = rest.nodes.values().next() else { return Ok(()) };
        let hosts = rest.picture.hosts.iter().filter(|(_, it)| !node.cordoned.contains(&it.boot));
        let open: Vec<_> = hosts.map(|(name, _)| name).collect();
        let placed = node.children.iter().filter_map(|(child, listed)| {
            let host = listed.member.as_ref()?;
            let instance = rest.picture.of(child).first();
            let stays = Allowance::CordonedHolder.when(!open.contains(&host))
                | rest.failure_allowances(child)
                | Allowance::RejectedChild.when(self.rejected.contains(child))
                | Allowance::TemporaryChild
                    .when(instance.is_some_and(|it| it.plan.restart == Restart::Temporary));
            // L1 decides whether a child may lack an instance.
            let stays =
                stays | Allowance::NoEligibleMember.when(stays.is_empty() && instance.is_none());
            Some((child, (host, stays)))
        });
        let costs = &rest.oracle.costs;
        let total = costs.sum(node.children.keys().filter(|child| !rest.is_paused(child)));
        self.check(&placed.collect(), total, costs, &open)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_rule_passes_and_fails() {
        let law = Balanced::new(Options {
            groups: true,
            max_load: "1".parse().ok(),
            ..Options::default()
        });
        let hosts = ["m0", "m1", "m3"].map(|name| MemberName::new(name).unwrap());
        let holds = |ids: [&str; 2], second: usize| {
            let [a, b] = ids.map(|id| ChildId::new(id).unwrap());
            let placed =
                [(&a, (&hosts[0], Allowances::NONE)), (&b, (&hosts[second], Allowances::NONE))];
            law.check(&placed.into(), 2, &Costs::default(), &hosts.each_ref()).is_ok()
        };
        for (ids, good, bad) in [
            (["c0", "c1"], 2, 0),
            (["c4", "c5"], 0, 1),
            (["c7", "c8"], 1, 2),
            (["c12", "c13"], 1, 0),
        ] {
            assert!(holds(ids, good) && !holds(ids, bad), "{ids:?}");
        }
    }
}
