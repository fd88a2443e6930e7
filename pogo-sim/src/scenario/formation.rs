//! Cluster formation: five members boot within ten seconds and each starts the same 100 children.
//! Exactly 100 must run at the end, and strict children must never overlap (S1).

use pogo_core::spec::Exclusivity;

use super::{
    Scenario,
    plan_builder::{PlanBuilder, children, members, runs_exactly},
};
use crate::{
    plan::{ChildPlan, Op, Plan},
    world::Outcome,
};

pub(super) const FORMING: Scenario = Scenario { name: "forming", plan, check: Some(check) };

fn plan(seed: u64) -> Plan {
    let mut builder = PlanBuilder::new(seed);
    let strict = builder.chance(500);
    let exclusivity = strict.then_some(Exclusivity::Strict);
    let plan = ChildPlan { exclusivity, ..ChildPlan::default() };
    for member in members(0, 5) {
        builder.now = builder.below(10_000);
        builder.op(Op::Boot(member.clone()));
        builder.wait(300, 600);
        builder.op(Op::Start { via: member, children: children(0, 100), plan });
    }
    builder.now = 11_000;
    builder.end()
}

fn check(plan: &Plan, outcome: &Outcome) -> Result<(), String> {
    runs_exactly(plan, outcome, 100)
}
