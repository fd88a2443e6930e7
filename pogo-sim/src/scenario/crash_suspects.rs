//! Scenarios in which members crash repeatedly, with and without a child as the cause (R11).

use std::time::Duration;

use pogo_core::id::MemberName;

use super::{
    Scenario,
    plan_builder::{PlanBuilder, children, members, picture_at},
};
use crate::{
    plan::{ChildPlan, Op, Plan},
    world::Outcome,
};

/// One of 50 children crashes its member 2 to 30 s after each start. Only that child is quarantined.
pub(super) const FATAL_CHILD: Scenario =
    Scenario { name: "fatal-child", plan: fatal_child, check: Some(only_the_culprit_is_stopped) };

/// Ten random members crash, 4 to 30 s apart, and restart.
pub(super) const RANDOM_CRASHES: Scenario =
    Scenario { name: "random-crashes", plan: random_crashes, check: None };

/// Among 2 to 8 members with 1,000 children, ten random ones are killed, 0.5 to 60 s apart. They restart, or are replaced.
pub(super) const RANDOM_KILLS: Scenario =
    Scenario { name: "random-kills", plan: random_kills, check: None };

const MEMBERS: usize = 5;
const CHILDREN: usize = 50;
/// Enough time for a failover, and less than a quarantine.
const FAILOVER: Duration = Duration::from_secs(15);

fn fatal_child(seed: u64) -> Plan {
    let mut builder = PlanBuilder::new(seed);
    let hosts = members(0, MEMBERS);
    builder.boot(&hosts, 500);
    // The ids determine the placement, so each seed has its own.
    let first = usize::try_from(builder.below(10_000)).unwrap_or(0);
    let mut ids = children(first, CHILDREN);
    let culprit = builder.take(&mut ids, 1);
    builder.start(&hosts, &ids, ChildPlan::default());
    builder.wait(3_000, 5_000);
    let millis = 2_000 + builder.below(28_001);
    for child in culprit.clone() {
        builder.op(Op::Fatal { child, after: Duration::from_millis(millis) });
    }
    builder.start(&hosts, &culprit, ChildPlan::default());
    let enough = 20 * (millis + 12_000);
    builder.wait(enough, enough);
    builder.end()
}

fn only_the_culprit_is_stopped(plan: &Plan, outcome: &Outcome) -> Result<(), String> {
    let culprit = plan.ops.iter().find_map(|(_, op)| match op {
        Op::Fatal { child, .. } => Some(child),
        _ => None,
    });
    let quarantines = outcome.oracle.quarantines();
    let Some((at, ..)) = quarantines.first() else {
        return Err("no child was quarantined".to_owned());
    };
    if let Some((_, child, _)) = quarantines.iter().find(|(_, child, _)| Some(child) != culprit) {
        return Err(format!("the innocent child {child} was quarantined"));
    }
    // A child may be moving at one of these times, because a probation has ended.
    let running = |times| picture_at(outcome, *at + FAILOVER * times).instances.len();
    match running(1).max(running(2)) {
        running if running == CHILDREN - 1 => Ok(()),
        running => Err(format!("{running} children ran during the quarantine")),
    }
}

fn random_crashes(seed: u64) -> Plan {
    let mut builder = PlanBuilder::new(seed);
    let hosts = members(0, MEMBERS);
    builder.boot(&hosts, 500);
    let first = usize::try_from(builder.below(10_000)).unwrap_or(0);
    builder.start(&hosts, &children(first, CHILDREN), ChildPlan::default());
    for _ in 0..10 {
        builder.wait(3_000, 28_000);
        let Some(member) = builder.pick(&hosts) else { break };
        builder.op(Op::Crash { member: member.clone(), silent: false });
        builder.wait(1_000, 2_000);
        builder.op(Op::Boot(member));
    }
    builder.wait(15_000, 15_000);
    builder.end()
}

fn random_kills(seed: u64) -> Plan {
    let mut builder = PlanBuilder::new(seed);
    // The wait of a child that moves is measured on the wall clocks.
    let options = &mut builder.plan.options;
    options.clock_skew = options.clock_skew.min(Duration::from_millis(500));
    let size = 2 + usize::try_from(builder.below(7)).unwrap_or(0);
    let mut up = members(0, size);
    builder.boot(&up, 500);
    let first = usize::try_from(builder.below(100_000)).unwrap_or(0);
    builder.start(&up, &children(first, 1_000), ChildPlan::default());
    let replaces = builder.chance(500);
    let longest_gap = builder.pick(&[2_000, 15_000, 60_000, 60_000]).unwrap_or_default();
    let mut booting: Vec<(u64, MemberName)> = Vec::new();
    for replacement in members(size, 10) {
        builder.wait(500, longest_gap);
        // One member always survives, and observes the crash.
        while up.len() + booting.iter().filter(|(joined, _)| *joined <= builder.now).count() < 2 {
            builder.now += 500;
        }
        let now = builder.now;
        up.extend(booting.extract_if(.., |(joined, _)| *joined <= now).map(|(_, member)| member));
        let Some(member) = builder.take(&mut up, 1).pop() else { break };
        builder.op(Op::Crash { member: member.clone(), silent: false });
        let successor = if replaces { replacement } else { member };
        let boots = now + 1_000 + builder.below(9_000);
        builder.plan.at(boots, Op::Boot(successor.clone()));
        booting.push((boots + 2_000, successor));
    }
    builder.plan.ops.sort_by_key(|(at, _)| *at);
    builder.wait(40_000, 40_000);
    builder.end()
}
