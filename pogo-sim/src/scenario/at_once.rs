//! Races: a spec change or member fault occurs while a child is exiting, failing or moving.

use std::time::Duration;

use pogo_core::{
    id::{ChildId, MemberName},
    spec::Restart,
};

use super::{
    Scenario,
    script::{Script, children, members},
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
    let mut script = Script::new(seed);
    let hosts = members(0, 3);
    script.boot(&hosts, 500);
    let mut guests = members(3, PAIRS);
    for pair in 0..PAIRS {
        let ids = children(pair * CHILDREN, CHILDREN);
        let (first, second) = (script.pick(FIRST), script.pick(SECOND));
        if let (Some(first), Some(second), Some(guest)) = (first, second, guests.pop()) {
            begin(&mut script, first, (&hosts, &guest), &ids);
            follow(&mut script, second, (&hosts, &guest), &ids);
        }
        let failover = script.failover();
        script.wait(failover, failover + 2_000);
    }
    script.end()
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
    script: &mut Script,
    first: First,
    (hosts, guest): (&[MemberName], &MemberName),
    ids: &[ChildId],
) {
    if matches!(first, First::Drains) {
        script.op(Op::Boot(guest.clone()));
        script.wait(3_000, 4_000);
    }
    script.start(hosts, ids, child_plan(first));
    match first {
        First::Ends | First::Fails => {}
        First::Joins => {
            script.wait(2_000, 3_000);
            script.op(Op::Boot(guest.clone()));
            // The new member waits for a stable view before it takes children.
            script.wait(0, 1_000);
        }
        First::Drains => {
            script.wait(2_000, 3_000);
            script.op(Op::Drain { member: guest.clone(), deadline: Duration::from_secs(20) });
        }
        First::Restarts => {
            script.wait(2_000, 3_000);
            for child in ids {
                if let Some(via) = script.pick(hosts) {
                    script.op(Op::Restart { via, child: child.clone() });
                }
            }
        }
    }
}

fn follow(
    script: &mut Script,
    second: Second,
    (hosts, guest): (&[MemberName], &MemberName),
    ids: &[ChildId],
) {
    script.wait(0, 100);
    let Some(member) = script.pick(hosts) else { return };
    let (via, other) = (member.clone(), guest.clone());
    match second {
        Second::Ask(change) => {
            for child in ids {
                script.wait(0, 60);
                let via = script.pick(hosts).unwrap_or_else(|| via.clone());
                script.op(ask(change, via, child.clone()));
            }
        }
        Second::Cordon => {
            script.op(Op::Cordon { via: via.clone(), member: other.clone() });
            script.wait(0, 2_000);
            script.op(Op::Uncordon { via, member: other });
        }
        Second::Drain => script.op(Op::Drain { member: other, deadline: Duration::from_secs(20) }),
        Second::Pause => {
            let lasts = script.duration(10, 3_000);
            script.op(Op::Pause { member, lasts });
        }
        Second::Crash => {
            let silent = script.chance(500);
            script.op(Op::Crash { member: member.clone(), silent });
            script.wait(500, 8_000);
            script.op(Op::Boot(member));
        }
        Second::Evict => script.op(Op::Evict(member)),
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
