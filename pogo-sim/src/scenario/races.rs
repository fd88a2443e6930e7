//! Races: a spec change or member fault occurs while a child is exiting, failing or moving.

use std::time::Duration;

use pogo_core::{
    id::{ChildId, MemberName},
    spec::Restart,
};

use super::{
    Scenario,
    plan_builder::{PlanBuilder, children, members},
};
use crate::plan::{ChildPlan, Op, Plan, Stop, Then};

pub(super) const AT_ONCE: Scenario = Scenario { name: "at-once", plan, check: None };

const PAIRS: usize = 6;
const CHILDREN: usize = 12;
/// How long children take to end by themselves, and to stop.
const LIFE: Duration = Duration::from_millis(300);

/// The event that starts a state transition of the children.
#[derive(Debug, Clone, Copy)]
enum First {
    /// The children exit normally shortly after starting.
    Ends,
    Fails,
    /// The children move to a member that has just joined.
    Joins,
    Drains,
    /// The children restart on the same member.
    Restarts,
}

/// The event that races with the transition.
#[derive(Debug, Clone, Copy)]
enum Second {
    Ask(Change),
    Cordon,
    Drain,
    Pause,
    Crash,
    Evict,
}

/// A client request sent during the transition.
#[derive(Debug, Clone, Copy)]
enum Change {
    Replace,
    Terminate,
    Restart,
}

const FIRST: &[First] = &[First::Ends, First::Fails, First::Joins, First::Drains, First::Restarts];

const SECOND: &[Second] = &[
    Second::Ask(Change::Replace),
    Second::Ask(Change::Replace),
    Second::Ask(Change::Terminate),
    Second::Ask(Change::Restart),
    Second::Cordon,
    Second::Drain,
    Second::Pause,
    Second::Crash,
    Second::Evict,
];

fn plan(seed: u64) -> Plan {
    let mut builder = PlanBuilder::new(seed);
    let hosts = members(0, 3);
    builder.boot(&hosts, 500);
    let mut guests = members(3, PAIRS);
    for pair in 0..PAIRS {
        let ids = children(pair * CHILDREN, CHILDREN);
        let first = builder.pick(FIRST);
        let second = builder.pick(SECOND);
        if let (Some(first), Some(second), Some(guest)) = (first, second, guests.pop()) {
            begin(&mut builder, first, &hosts, &guest, &ids);
            follow(&mut builder, second, &hosts, &guest, &ids);
        }
        let failover = builder.failover();
        builder.wait(failover, failover + 2_000);
    }
    builder.end()
}

/// Returns a child behaviour that exits soon or stops slowly, to open a race window.
fn child_plan(first: First) -> ChildPlan {
    let plan = ChildPlan { stop: Stop::After(LIFE), ..ChildPlan::default() };
    match first {
        First::Ends => ChildPlan { then: Then::Ends(LIFE), restart: Restart::Transient, ..plan },
        First::Fails => ChildPlan { then: Then::Fails(LIFE), ..plan },
        First::Joins | First::Drains | First::Restarts => plan,
    }
}

/// Schedules the first event of a race.
fn begin(
    builder: &mut PlanBuilder,
    first: First,
    hosts: &[MemberName],
    guest: &MemberName,
    ids: &[ChildId],
) {
    if matches!(first, First::Drains) {
        builder.op(Op::Boot(guest.clone()));
        builder.wait(3_000, 4_000);
    }
    builder.start(hosts, ids, child_plan(first));
    match first {
        First::Ends | First::Fails => {}
        First::Joins => {
            builder.wait(2_000, 3_000);
            builder.op(Op::Boot(guest.clone()));
            // The new member waits for a stable view before it takes children.
            builder.wait(0, 1_000);
        }
        First::Drains => {
            builder.wait(2_000, 3_000);
            builder.op(Op::Drain { member: guest.clone(), deadline: Duration::from_secs(20) });
        }
        First::Restarts => {
            builder.wait(2_000, 3_000);
            for child in ids {
                if let Some(via) = builder.pick(hosts) {
                    builder.op(Op::Restart { via, child: child.clone() });
                }
            }
        }
    }
}

fn follow(
    builder: &mut PlanBuilder,
    second: Second,
    hosts: &[MemberName],
    guest: &MemberName,
    ids: &[ChildId],
) {
    builder.wait(0, 100);
    let Some(member) = builder.pick(hosts) else { return };
    let via = member.clone();
    let other = guest.clone();
    match second {
        Second::Ask(change) => {
            for child in ids {
                builder.wait(0, 60);
                let via = builder.pick(hosts).unwrap_or_else(|| via.clone());
                builder.op(ask(change, via, child.clone()));
            }
        }
        Second::Cordon => {
            builder.op(Op::Cordon { via: via.clone(), member: other.clone() });
            builder.wait(0, 2_000);
            builder.op(Op::Uncordon { via, member: other });
        }
        Second::Drain => builder.op(Op::Drain { member: other, deadline: Duration::from_secs(20) }),
        Second::Pause => {
            let lasts = builder.duration(10, 3_000);
            builder.op(Op::Pause { member, lasts });
        }
        Second::Crash => {
            let silent = builder.chance(500);
            builder.op(Op::Crash { member: member.clone(), silent });
            builder.wait(500, 8_000);
            builder.op(Op::Boot(member));
        }
        Second::Evict => builder.op(Op::Evict(member)),
    }
}

fn ask(change: Change, via: MemberName, child: ChildId) -> Op {
    match change {
        Change::Terminate => Op::Terminate { via, child },
        Change::Restart => Op::Restart { via, child },
        Change::Replace => {
            Op::Replace { via, child, plan: ChildPlan { value: 1, ..ChildPlan::default() } }
        }
    }
}
