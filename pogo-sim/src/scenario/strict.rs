//! Scenarios that test mutual exclusion of strict children when their member fails or drains.

use std::time::Duration;

use pogo_core::spec::Exclusivity;

use super::{
    Scenario,
    plan_builder::{PlanBuilder, children, members, runs_exactly},
};
use crate::{
    plan::{ChildPlan, Op, Plan, Stop},
    world::Outcome,
};

/// A member drains while its strict children ignore stop requests. Each successor must start only
/// after the old instance exits (S1), and with a higher fencing token (S2).
pub(super) const DEAF_DRAIN: Scenario =
    Scenario { name: "deaf-drain", plan: deaf_drain, check: Some(all_run) };

/// A member is paused for three lease TTLs and others take over. On resuming, it must drop its
/// instances first (S3), and its late writes must be rejected (S2).
pub(super) const LONG_PAUSE: Scenario =
    Scenario { name: "long-pause", plan: long_pause, check: Some(all_run) };

/// A member cannot renew its lease. It must stop its children before their locks expire (S3).
pub(super) const CUT_OFF: Scenario =
    Scenario { name: "cut-off", plan: cut_off, check: Some(all_run) };

const CHILDREN: usize = 20;

fn begin(seed: u64, stop: Stop, grace: Duration) -> PlanBuilder {
    let mut builder = PlanBuilder::new(seed);
    let hosts = members(0, 3);
    builder.boot(&hosts, 500);
    let exclusivity = Some(Exclusivity::Strict);
    let plan = ChildPlan { stop, grace, exclusivity, ..ChildPlan::default() };
    builder.start(&hosts, &children(0, CHILDREN), plan);
    builder.wait(3_000, 5_000);
    builder
}

fn deaf_drain(seed: u64) -> Plan {
    let mut builder = begin(seed, Stop::Ignored, Duration::from_secs(60));
    for member in members(0, 1) {
        builder.op(Op::Drain { member, deadline: Duration::from_secs(30) });
    }
    builder.wait(100_000, 101_000);
    builder.end()
}

fn long_pause(seed: u64) -> Plan {
    let mut builder = begin(seed, Stop::After(Duration::from_millis(5)), Duration::from_secs(1));
    for member in members(0, 2) {
        let ttl = builder.plan.options.lease_ttl;
        builder.op(Op::Pause { member, lasts: ttl * 3 });
        let pause = u64::try_from(ttl.as_millis()).unwrap_or(0) * 3;
        builder.wait(pause + 5_000, pause + 8_000);
    }
    builder.end()
}

fn cut_off(seed: u64) -> Plan {
    let mut builder = begin(seed, Stop::After(Duration::from_millis(5)), Duration::from_secs(1));
    let ttl = u64::try_from(builder.plan.options.lease_ttl.as_millis()).unwrap_or(0);
    for member in members(0, 2) {
        builder.op(Op::Cut(vec![[member].into()]));
        builder.wait(ttl * 2, ttl * 3);
        builder.op(Op::Heal);
        builder.wait(5_000, 6_000);
    }
    builder.end()
}

fn all_run(plan: &Plan, outcome: &Outcome) -> Result<(), String> {
    runs_exactly(plan, outcome, CHILDREN)
}
