//! Scenarios in which a member keeps crashing or stalling, or is replaced.

use std::{num::NonZeroU32, time::Duration};

use pogo_core::{id::MemberName, spec::Exclusivity};

use super::{
    Scenario,
    plan_builder::{PlanBuilder, children, members, picture_at, picture_before, runs_exactly},
};
use crate::{
    observed_state::Picture,
    plan::{ChildPlan, Op, Plan, Start},
    trace_event::Fact,
    world::Outcome,
};

/// A member crashes soon after each of several starts. No child is quarantined for that, and the
/// member receives children again once it has stayed up (R11).
pub(super) const CRASH_LOOP: Scenario =
    Scenario { name: "crash-loop", plan: crash_loop, check: Some(member_is_blamed) };

/// One of three members is lost, replaced under a new name and forgotten. It returns in a partition
/// with another member, where it must form no quorum (S15) and revive no child (S5).
pub(super) const REPLACE_MACHINE: Scenario =
    Scenario { name: "replace-machine", plan: replace_machine, check: Some(recovers) };

/// A member stalls seven times, for longer than a failover. In the end, the others no longer stop children for it (R11).
pub(super) const STALL_LOOP: Scenario =
    Scenario { name: "stall-loop", plan: stall_loop, check: Some(children_stay_away) };

/// A member is isolated five times, for longer than a failover. No member is put on probation (R11).
pub(super) const PARTITION_LOOP: Scenario =
    Scenario { name: "partition-loop", plan: partition_loop, check: Some(has_no_probation) };

const CHILDREN: usize = 20;
/// Enough milliseconds for a failover, including the takeover wait of quorum children.
const FAILOVER: u64 = 40_000;

fn crash_loop(seed: u64) -> Plan {
    let mut builder = PlanBuilder::new(seed);
    builder.plan.options.start_timeout = Duration::from_secs(60);
    let hosts = members(0, 2);
    builder.boot(&hosts, 500);
    // Many children are still starting when their member crashes.
    let plan = ChildPlan { start: Start::Ready(Duration::from_secs(2)), ..ChildPlan::default() };
    builder.start(&hosts, &children(0, CHILDREN), plan);
    for member in members(2, 1) {
        // The third process outlives its probation, and the fourth does not.
        for lifetime in [3_000, 3_000, 7_000, 7_000] {
            builder.wait(12_000, 15_000);
            builder.op(Op::Boot(member.clone()));
            builder.wait(lifetime, lifetime + 500);
            builder.op(Op::Crash { member: member.clone(), silent: false });
        }
        builder.op(Op::Boot(member));
    }
    builder.wait(120_000, 121_000);
    builder.end()
}

fn member_is_blamed(plan: &Plan, outcome: &Outcome) -> Result<(), String> {
    let last = outcome.trace.iter().rfind(|(_, fact)| matches!(fact, Fact::Crashed { .. }));
    let Some((at, Fact::Crashed { host, .. })) = last else {
        return Err("no member crashed".to_owned());
    };
    let during = picture_at(outcome, *at + Duration::from_millis(FAILOVER));
    if running(&during).filter(|it| *it != host).count() != CHILDREN {
        return Err("not every child ran on a stable member during the probation".to_owned());
    }
    let after = picture_before(outcome, |fact| matches!(fact, Fact::Phase("heal")));
    if !running(&after).any(|it| it == host) {
        return Err(format!("{host} received no children after its probation"));
    }
    runs_exactly(plan, outcome, CHILDREN)
}

fn three_members_with_children(seed: u64) -> PlanBuilder {
    let mut builder = PlanBuilder::new(seed);
    let hosts = members(0, 3);
    builder.boot(&hosts, 500);
    builder.start(&hosts, &children(0, CHILDREN), ChildPlan::default());
    builder.wait(3_000, 5_000);
    builder
}

fn stall_loop(seed: u64) -> Plan {
    let mut builder = three_members_with_children(seed);
    for member in members(2, 1).into_iter().cycle().take(7) {
        builder.op(Op::Pause { member, lasts: Duration::from_secs(15) });
        builder.wait(17_000, 19_000);
    }
    builder.end()
}

/// Checks that no healthy member stops a child from the fourth stall on.
fn children_stay_away(plan: &Plan, outcome: &Outcome) -> Result<(), String> {
    let mut stalls = Vec::new();
    for (_, fact) in outcome.trace.iter().take_while(|(_, it)| *it != Fact::Phase("heal")) {
        if let Fact::Paused { host } = fact {
            stalls.push(host);
        } else if let Fact::StopAsked { host, child, .. } = fact
            && stalls.get(3).is_some_and(|stalled| *stalled != host)
        {
            return Err(format!("{host} stopped {child} after stall {}", stalls.len()));
        }
    }
    runs_exactly(plan, outcome, CHILDREN)
}

fn partition_loop(seed: u64) -> Plan {
    let mut builder = three_members_with_children(seed);
    for member in members(2, 1).into_iter().cycle().take(5) {
        builder.op(Op::Cut(vec![[member].into()]));
        builder.wait(15_000, 16_000);
        builder.op(Op::Heal);
        builder.wait(6_000, 8_000);
    }
    builder.end()
}

fn has_no_probation(plan: &Plan, outcome: &Outcome) -> Result<(), String> {
    match outcome.trace.iter().find(|(_, fact)| matches!(fact, Fact::Cordon(_))) {
        Some((at, fact)) => Err(format!("a probation began at {at:?}: {fact:?}")),
        None => runs_exactly(plan, outcome, CHILDREN),
    }
}

fn replace_machine(seed: u64) -> Plan {
    let mut builder = PlanBuilder::new(seed);
    builder.plan.options.mode = Exclusivity::Quorum { size: NonZeroU32::MIN.saturating_add(1) };
    let Ok([via, other, lost, new]) = <[MemberName; 4]>::try_from(members(0, 4)) else {
        return builder.end();
    };
    let stable = members(0, 2);
    builder.boot(&members(0, 3), 500);
    builder.start(&stable, &children(0, CHILDREN), ChildPlan::default());
    builder.wait(FAILOVER / 2, FAILOVER);
    if builder.chance(500) {
        builder.op(Op::Crash { member: lost.clone(), silent: true });
    } else {
        builder.op(Op::Cut(vec![[lost.clone()].into()]));
    }
    builder.wait(0, 15_000);
    builder.op(Op::Boot(new.clone()));
    builder.terminate(&stable, &children(0, 5));
    builder.start(&stable, &children(CHILDREN, 5), ChildPlan::default());
    builder.wait(FAILOVER, FAILOVER + 1_000);
    builder.op(Op::ForgetMember { via, member: lost.clone() });
    builder.wait(2_000, 20_000);
    let companion = if builder.chance(500) { new } else { other };
    builder.op(Op::Cut(vec![[lost.clone(), companion].into()]));
    builder.op(Op::Boot(lost.clone()));
    builder.wait(FAILOVER, FAILOVER + 1_000);
    builder.op(Op::Heal);
    builder.wait(FAILOVER, FAILOVER + 1_000);
    builder.op(Op::Shutdown(lost));
    builder.wait(10_000, 11_000);
    builder.end()
}

fn recovers(plan: &Plan, outcome: &Outcome) -> Result<(), String> {
    let replaced = picture_before(outcome, |fact| matches!(fact, Fact::Cordon(_)));
    let returned = picture_before(outcome, |fact| matches!(fact, Fact::Leaving { .. }));
    for (picture, when) in [(replaced, "was replaced"), (returned, "returned")] {
        let count = running(&picture).count();
        if count != CHILDREN {
            return Err(format!("{count} of {CHILDREN} children ran after the lost member {when}"));
        }
    }
    runs_exactly(plan, outcome, CHILDREN)
}

/// Iterates over the member of each running instance.
fn running(picture: &Picture) -> impl Iterator<Item = &MemberName> {
    picture.instances.values().flatten().filter(|it| it.is_running()).map(|it| &it.host)
}
