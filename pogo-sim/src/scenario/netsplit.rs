//! Horde's netsplit scenario: 3 members with 10 children are partitioned, and each side runs all
//! children. After healing, all members must agree on one surviving instance of each (L1).

use std::collections::BTreeSet;

use pogo_core::id::MemberName;

use super::{
    Scenario,
    plan_builder::{PlanBuilder, children, members, picture_before, runs_exactly},
};
use crate::{
    observed_state::Picture,
    plan::{BackendKind, ChildPlan, Op, Plan},
    trace_event::Fact,
    world::Outcome,
};

pub(super) const NETSPLIT: Scenario = Scenario { name: "netsplit", plan, check: Some(check) };

fn plan(seed: u64) -> Plan {
    let mut builder = PlanBuilder::new(seed);
    let mut hosts = members(0, 3);
    builder.boot(&hosts, 1_000);
    builder.start(&hosts, &children(0, 10), ChildPlan::default());
    builder.wait(2_500, 4_000);
    let alone: BTreeSet<MemberName> = builder.take(&mut hosts, 1).into_iter().collect();
    builder.op(Op::Cut(vec![alone, hosts.into_iter().collect()]));
    builder.now += builder.failover();
    builder.wait(500, 10_000);
    builder.end()
}

fn check(plan: &Plan, outcome: &Outcome) -> Result<(), String> {
    let divided = picture_before(outcome, |fact| *fact == Fact::Healed);
    let groups = plan.ops.iter().find_map(|(_, op)| match op {
        Op::Cut(groups) => Some(groups),
        _ => None,
    });
    // Only the majority reaches the store. The minority keeps its children but starts none.
    let keeps_only = |group: &BTreeSet<MemberName>| {
        plan.options.backend == BackendKind::Store && group.len() == 1
    };
    for child in children(0, 10) {
        for group in groups.into_iter().flatten() {
            let instances = divided.of(&child);
            let here = instances.iter().filter(|one| group.contains(&one.host)).count();
            if here != 1 && !(keeps_only(group) && here == 0) {
                return Err(format!("{child} had {here} instances among {group:?}"));
            }
        }
    }
    for group in groups.into_iter().flatten() {
        stays_together(group, &divided, outcome)?;
    }
    runs_exactly(plan, outcome, 10)
}

/// Checks that members on the same side never declare each other failed, even after healing.
fn stays_together(
    side: &BTreeSet<MemberName>,
    divided: &Picture,
    outcome: &Outcome,
) -> Result<(), String> {
    // Skip events before the partition, when a lost join reply can legitimately end a session.
    for (at, fact) in outcome.trace.iter().skip_while(|(_, fact)| !matches!(fact, Fact::Cut(_))) {
        let Fact::Sees { host, boot, status: None, .. } = fact else { continue };
        let lost =
            side.iter().find(|name| divided.hosts.get(*name).is_some_and(|it| it.boot == *boot));
        if let Some(lost) = lost.filter(|lost| *lost != host && side.contains(host)) {
            return Err(format!("{host} loses {lost}, of its own side, at {at:?}"));
        }
    }
    Ok(())
}
