//! An idle cluster runs for an hour, during which no child may move or restart.

use std::time::Duration;

use super::{
    Scenario,
    plan_builder::{PlanBuilder, children, members, runs_exactly},
};
use crate::{
    plan::{ChildPlan, Plan},
    world::Outcome,
};

pub(super) const CALM: Scenario = Scenario { name: "calm", plan, check: Some(check) };

const CHILDREN: usize = 50;

fn plan(seed: u64) -> Plan {
    let mut builder = PlanBuilder::new(seed);
    builder.plan.options.quiet = Duration::from_secs(3_600);
    let hosts = members(0, 5);
    builder.boot(&hosts, 500);
    builder.start(&hosts, &children(0, CHILDREN), ChildPlan::default());
    builder.end()
}

/// Checks that each child started once and never moved, since the cluster had formed beforehand.
fn check(plan: &Plan, outcome: &Outcome) -> Result<(), String> {
    let served = 5;
    if outcome.stats.moves > 0 || outcome.stats.starts != CHILDREN as u64 + served {
        return Err(format!("{} starts, {} moves", outcome.stats.starts, outcome.stats.moves));
    }
    runs_exactly(plan, outcome, CHILDREN)
}
