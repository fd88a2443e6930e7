//! Scenarios with children that crash their member, are terminated, or complete.

use std::{collections::BTreeSet, time::Duration};

use pogo_core::{
    id::{ChildId, MemberName},
    spec::Restart,
};

use super::{
    Scenario,
    plan_builder::{PlanBuilder, children, members, runs_exactly},
};
use crate::{
    plan::{ChildPlan, Op, Plan, Start, Then},
    trace_event::Fact,
    world::Outcome,
};

/// A child that crashes its member on start is quarantined after three crashes (R11).
pub(super) const POISON: Scenario =
    Scenario { name: "poison", plan: poison, check: Some(three_crashes) };

/// A child terminated while a member is cut off or down stays gone when that member is back (S5).
pub(super) const TERMINATED_STAYS_GONE: Scenario =
    Scenario { name: "terminated", plan: terminated, check: Some(six_are_gone) };

/// A child that has completed never runs again, though every member is replaced (R4, R5).
pub(super) const COMPLETED_STAYS_DONE: Scenario =
    Scenario { name: "completed", plan: completed, check: Some(none_runs_again) };

fn poison(seed: u64) -> Plan {
    let mut builder = PlanBuilder::new(seed);
    let hosts = members(0, 8);
    builder.boot(&hosts, 500);
    builder.start(&hosts, &children(0, 20), ChildPlan::default());
    builder.wait(3_000, 5_000);
    let start = Start::Kills(Duration::from_millis(50));
    builder.start(&hosts, &children(20, 1), ChildPlan { start, ..ChildPlan::default() });
    builder.wait(5_000, 10_000);
    builder.end()
}

/// Checks that exactly three members crashed before the quarantine, or up to four with packet loss. Gossip
/// acknowledges a start after 100 ms if one peer has it (R3), so another peer may miss one crash.
fn three_crashes(plan: &Plan, outcome: &Outcome) -> Result<(), String> {
    let most = if plan.options.loss == 0 { 3 } else { 4 };
    let Some((quarantined, ..)) = outcome.oracle.quarantines().first() else {
        return Err("no child was quarantined".to_owned());
    };
    let crashes = outcome.trace.iter().filter(|(_, fact)| matches!(fact, Fact::Crashed { .. }));
    match crashes.filter(|(at, _)| at <= quarantined).count() {
        count if (3..=most).contains(&count) => Ok(()),
        count => Err(format!("{count} members crashed before the quarantine, not 3")),
    }
}

fn terminated(seed: u64) -> Plan {
    let mut builder = PlanBuilder::new(seed);
    let hosts = members(0, 4);
    builder.boot(&hosts, 500);
    let all = children(0, 12);
    builder.start(&hosts, &all, ChildPlan::default());
    builder.wait(3_000, 4_000);
    let mut others = hosts.clone();
    let away: BTreeSet<MemberName> = builder.take(&mut others, 1).into_iter().collect();
    let crashes = builder.chance(500);
    if crashes {
        for member in away.iter().cloned() {
            builder.op(Op::Crash { member, silent: true });
        }
    } else {
        builder.op(Op::Cut(vec![away.clone(), others.iter().cloned().collect()]));
    }
    builder.wait(0, 8_000);
    let mut ended = all.clone();
    ended.truncate(6);
    builder.terminate(&others, &ended);
    builder.wait(0, 8_000);
    for member in away.into_iter().filter(|_| crashes) {
        builder.op(Op::Boot(member));
    }
    builder.end()
}

fn six_are_gone(plan: &Plan, outcome: &Outcome) -> Result<(), String> {
    runs_exactly(plan, outcome, 6)
}

fn completed(seed: u64) -> Plan {
    let mut builder = PlanBuilder::new(seed);
    let mut hosts = members(0, 3);
    builder.boot(&hosts, 500);
    builder.start(&hosts, &children(0, 6), ChildPlan::default());
    let then = Then::Ends(Duration::from_secs(1));
    for (first, restart) in [(6, Restart::Transient), (9, Restart::Temporary)] {
        let plan = ChildPlan { then, restart, ..ChildPlan::default() };
        builder.start(&hosts, &children(first, 3), plan);
    }
    builder.wait(11_000, 15_000);
    for newcomer in members(3, 3) {
        builder.op(Op::Boot(newcomer.clone()));
        builder.wait(1_000, 2_000);
        for old in builder.take(&mut hosts, 1) {
            builder.lose(old);
        }
        let failover = builder.failover();
        builder.wait(failover, failover + 2_000);
        hosts.push(newcomer);
        hosts.rotate_right(1);
    }
    builder.end()
}

fn none_runs_again(_plan: &Plan, outcome: &Outcome) -> Result<(), String> {
    let ending: BTreeSet<ChildId> = children(6, 6).into_iter().collect();
    let mut done = BTreeSet::new();
    for (_, fact) in &outcome.trace {
        match fact {
            Fact::Exited { child, .. } if ending.contains(child) => drop(done.insert(child)),
            Fact::Started(start) if done.contains(&start.child) => {
                return Err(format!("{} ended and was started again", start.child));
            }
            _ => {}
        }
    }
    if done.len() == ending.len() {
        Ok(())
    } else {
        Err(format!("{} of {} children ended", done.len(), ending.len()))
    }
}
