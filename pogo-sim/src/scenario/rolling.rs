//! Scenarios with rolling restarts, concurrent drains and multiple crashes.

use std::{collections::BTreeMap, time::Duration};

use pogo_core::id::ChildId;

use super::{
    Scenario,
    plan_builder::{PlanBuilder, children, members, runs_exactly},
};
use crate::{
    plan::{ChildPlan, Op, Plan},
    trace_event::Fact,
    world::Outcome,
};

/// Each member drains and is started again: no child moves more often than twice on average, and none
/// is left behind.
pub(super) const ROLLING: Scenario =
    Scenario { name: "rolling", plan: rolling, check: Some(moves_little) };

/// Two members drain at the same time while a third is cordoned.
pub(super) const DRAIN_TWO: Scenario =
    Scenario { name: "drain-two", plan: drain_two, check: Some(all_taken_up) };

/// Two members crash together, then two more. The last member must run all children.
pub(super) const CRASH_MANY: Scenario =
    Scenario { name: "crash-many", plan: crash_many, check: Some(all_run) };

const CHILDREN: usize = 60;
const MEMBERS: usize = 5;
/// The limit on average moves per child: one away from its member and one back.
const MOVES_PER_CHILD: f64 = 2.05;

fn begin(seed: u64) -> PlanBuilder {
    let mut builder = PlanBuilder::new(seed);
    let hosts = members(0, MEMBERS);
    builder.boot(&hosts, 500);
    builder.start(&hosts, &children(0, CHILDREN), ChildPlan::default());
    builder.wait(3_000, 5_000);
    builder
}

fn rolling(seed: u64) -> Plan {
    let mut builder = begin(seed);
    for member in members(0, MEMBERS) {
        builder.op(Op::Drain { member: member.clone(), deadline: Duration::from_secs(20) });
        builder.wait(6_000, 8_000);
        builder.op(Op::Boot(member));
        builder.wait(5_000, 7_000);
    }
    builder.end()
}

fn moves_little(plan: &Plan, outcome: &Outcome) -> Result<(), String> {
    let mut starts: BTreeMap<&ChildId, u32> = BTreeMap::new();
    for (_, fact) in &outcome.trace {
        if let Fact::Started(started) = fact {
            *starts.entry(&started.child).or_default() += 1;
        }
    }
    let wanted = children(0, CHILDREN);
    let moved: u32 = wanted.iter().filter_map(|id| starts.get(id)).map(|count| count - 1).sum();
    let each = f64::from(moved) / 60.0;
    if each > MOVES_PER_CHILD {
        return Err(format!("each child moved {each:.2} times"));
    }
    runs_exactly(plan, outcome, CHILDREN)
}

fn drain_two(seed: u64) -> Plan {
    let mut builder = begin(seed);
    let hosts = members(0, MEMBERS);
    let [first, second, third, ..] = hosts.as_slice() else { return builder.end() };
    let deadline = Duration::from_secs(30);
    builder.op(Op::Cordon { via: third.clone(), member: third.clone() });
    builder.wait(500, 1_000);
    for member in [first, second] {
        builder.op(Op::Drain { member: member.clone(), deadline });
        builder.wait(0, 300);
    }
    builder.wait(10_000, 12_000);
    builder.op(Op::Uncordon { via: third.clone(), member: third.clone() });
    builder.wait(1_000, 2_000);
    builder.end()
}

/// Checks that all children run on the remaining members.
fn all_taken_up(plan: &Plan, outcome: &Outcome) -> Result<(), String> {
    let left = ["m0", "m1"];
    match outcome.running.iter().find(|(_, host)| left.contains(&host.as_str())) {
        Some((child, host)) => Err(format!("{child} runs on {host}, which has left")),
        None => runs_exactly(plan, outcome, CHILDREN),
    }
}

fn crash_many(seed: u64) -> Plan {
    let mut builder = begin(seed);
    let hosts = members(0, MEMBERS);
    for (from, to) in [(0, 2), (2, 4)] {
        for member in hosts.iter().take(to).skip(from) {
            let silent = builder.chance(500);
            builder.op(Op::Crash { member: member.clone(), silent });
        }
        let failover = builder.failover();
        builder.wait(failover + 500, failover + 2_000);
    }
    builder.end()
}

fn all_run(plan: &Plan, outcome: &Outcome) -> Result<(), String> {
    match outcome.running.iter().find(|(_, host)| host.as_str() != "m4") {
        Some((child, host)) => Err(format!("{child} runs on {host}, which is dead")),
        None => runs_exactly(plan, outcome, CHILDREN),
    }
}
