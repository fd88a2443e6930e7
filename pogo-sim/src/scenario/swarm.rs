//! Swarm testing: each seed enables a random, weighted subset of faults and requests. Enabling all
//! of them at once would let some faults mask others.

use std::{collections::BTreeSet, time::Duration};

use pogo_core::{
    id::{ChildId, MemberName},
    spec::Restart,
};

use super::{
    Scenario,
    plan_builder::{PlanBuilder, children, members},
};
use crate::plan::{ChildPlan, Op, Plan, Start, Stop, Then};

pub(super) const SWARM: Scenario = Scenario { name: "swarm", plan, check: None };

/// The number of operations per plan.
const OPS: u64 = 60;
/// The duration of a plan, in milliseconds.
const MILLIS: u64 = 40_000;

/// A kind of fault or client request.
#[derive(Debug, Clone, Copy)]
enum Family {
    Crash,
    Leave,
    Cut,
    Delay,
    Evict,
    Cordon,
    Fail,
    Start,
    Replace,
    Terminate,
    Restart,
}

const FAULTS: &[Family] = &[
    Family::Crash,
    Family::Leave,
    Family::Cut,
    Family::Delay,
    Family::Evict,
    Family::Cordon,
    Family::Fail,
];
const WORK: &[Family] = &[Family::Start, Family::Replace, Family::Terminate, Family::Restart];

fn plan(seed: u64) -> Plan {
    let mut builder = PlanBuilder::new(seed);
    let hosts = members(0, 2 + usize::try_from(builder.below(5)).unwrap_or(0));
    let ids = children(0, 5 + usize::try_from(builder.below(20)).unwrap_or(0));
    builder.boot(&hosts, 2_000);
    builder.start(&hosts, &ids, ChildPlan::default());
    let mut families = Vec::new();
    for family in FAULTS.iter().chain(WORK) {
        if builder.chance(500) {
            let weight = usize::try_from(1 + builder.below(4)).unwrap_or(1);
            families.extend(std::iter::repeat_n(*family, weight));
        }
    }
    let from = builder.now;
    let mut times: Vec<u64> = (0..OPS).map(|_| from + builder.below(MILLIS)).collect();
    times.sort_unstable();
    for at in times {
        builder.now = at;
        if let Some(family) = builder.pick(&families) {
            schedule(&mut builder, family, &hosts, &ids);
        }
    }
    builder.end()
}

fn schedule(builder: &mut PlanBuilder, family: Family, hosts: &[MemberName], ids: &[ChildId]) {
    let (Some(via), Some(member), Some(child)) =
        (builder.pick(hosts), builder.pick(hosts), builder.pick(ids))
    else {
        return;
    };
    let op = match family {
        Family::Crash | Family::Leave => return lose_for_a_while(builder, family, member),
        Family::Cut => return cut_for_a_while(builder, hosts),
        Family::Delay => Op::Delay(Duration::from_millis(builder.below(300))),
        Family::Evict => Op::Evict(member),
        Family::Cordon if builder.chance(500) => Op::Cordon { via, member },
        Family::Cordon => Op::Uncordon { via, member },
        Family::Fail => Op::Fail(child),
        Family::Start => Op::Start { via, children: vec![child], plan: child_plan(builder) },
        Family::Replace => Op::Replace { via, child, plan: child_plan(builder) },
        Family::Terminate => Op::Terminate { via, child },
        Family::Restart => Op::Restart { via, child },
    };
    builder.op(op);
}

/// Stops a member and restarts it after a random delay.
fn lose_for_a_while(builder: &mut PlanBuilder, family: Family, member: MemberName) {
    let silent = builder.chance(500);
    builder.op(match family {
        Family::Crash => Op::Crash { member: member.clone(), silent },
        _ if silent => Op::Shutdown(member.clone()),
        _ => Op::Drain { member: member.clone(), deadline: Duration::from_secs(5) },
    });
    builder.wait(0, 8_000);
    builder.op(Op::Boot(member));
}

fn cut_for_a_while(builder: &mut PlanBuilder, hosts: &[MemberName]) {
    let mut near = hosts.to_vec();
    let far = usize::try_from(1 + builder.below(hosts.len() as u64)).unwrap_or(1);
    let far: BTreeSet<MemberName> = builder.take(&mut near, far).into_iter().collect();
    builder.op(Op::Cut(vec![far]));
    builder.wait(0, 12_000);
    builder.op(Op::Heal);
}

fn child_plan(builder: &mut PlanBuilder) -> ChildPlan {
    let mut plan = ChildPlan::default();
    let some = Duration::from_millis(1 + builder.below(500));
    match builder.below(12) {
        0 => plan.start = Start::Fails(some),
        1 => plan.start = Start::Hangs,
        2 => plan.then = Then::Fails(some),
        3 => {
            plan.then = Then::Ends(some);
            plan.restart = Restart::Transient;
        }
        4 => {
            plan.then = Then::Ends(some);
            plan.restart = Restart::Temporary;
        }
        5 => plan.stop = Stop::Ignored,
        6 => plan.start = Start::Ready(some),
        7 => plan.stop = Stop::After(some),
        _ => plan.value = u32::try_from(builder.below(3)).unwrap_or(0),
    }
    plan
}
