//! Injects every kind of store fault during client requests and member crashes. No acknowledged
//! change may be lost, and no strict child may run twice.

use std::time::Duration;

use pogo_core::{
    id::{ChildId, MemberName},
    spec::Exclusivity,
};

use super::{
    Scenario,
    plan_builder::{PlanBuilder, children, members},
};
use crate::plan::{ChildPlan, Op, Plan, StoreOp};

pub(super) const STORE_FAULTS: Scenario = Scenario { name: "store-faults", plan, check: None };

/// The number of operations per plan, excluding those that end a fault.
const OPS: u64 = 25;
/// The duration of a plan, in milliseconds.
const MILLIS: u64 = 60_000;

/// A kind of fault or client request.
#[derive(Debug, Clone, Copy)]
enum Family {
    Outage,
    Slow,
    CutOff,
    Deny,
    Gap,
    Compact,
    Stale,
    Failover,
    Wipe,
    Restore,
    RestoreAbove,
    Hang,
    Full,
    Evict,
    Expire,
    Crash,
    Start,
    Terminate,
}

const FAULTS: &[Family] = &[
    Family::Outage,
    Family::Slow,
    Family::CutOff,
    Family::Deny,
    Family::Gap,
    Family::Compact,
    Family::Stale,
    Family::Failover,
    Family::Wipe,
    Family::Restore,
    Family::RestoreAbove,
    Family::Hang,
    Family::Full,
    Family::Evict,
    Family::Expire,
    Family::Crash,
];

fn plan(seed: u64) -> Plan {
    let mut builder = PlanBuilder::new(seed);
    let hosts = members(0, 3 + usize::try_from(builder.below(4)).unwrap_or(0));
    let ids = children(0, 5 + usize::try_from(builder.below(20)).unwrap_or(0));
    let strict = builder.chance(500);
    let exclusivity = if strict { Exclusivity::Strict } else { Exclusivity::Available };
    let child = ChildPlan { exclusivity: Some(exclusivity), ..ChildPlan::default() };
    builder.boot(&hosts, 2_000);
    builder.start(&hosts, &ids, child);
    let mut families = vec![Family::Start, Family::Terminate];
    for family in FAULTS {
        // After an early lease expiry, only fencing tokens protect a strict child.
        let fits = !strict || !matches!(family, Family::Expire);
        if fits && builder.chance(400) {
            families.push(*family);
        }
    }
    let from = builder.now;
    let mut times: Vec<u64> = (0..OPS).map(|_| from + builder.below(MILLIS)).collect();
    times.sort_unstable();
    for at in times {
        builder.now = at;
        if let Some(family) = builder.pick(&families) {
            schedule(&mut builder, family, &hosts, &ids, child);
        }
    }
    builder.end()
}

fn schedule(
    builder: &mut PlanBuilder,
    family: Family,
    hosts: &[MemberName],
    ids: &[ChildId],
    plan: ChildPlan,
) {
    let (Some(via), Some(member), Some(child)) =
        (builder.pick(hosts), builder.pick(hosts), builder.pick(ids))
    else {
        return;
    };
    let (begin, end) = match family {
        Family::Outage => (StoreOp::Outage(true), Some(StoreOp::Outage(false))),
        Family::Slow => {
            let factor = u32::try_from(2 + builder.below(50)).unwrap_or(2);
            (StoreOp::Slow(factor), Some(StoreOp::Slow(1)))
        }
        Family::CutOff => {
            (StoreOp::CutOff(member.clone(), true), Some(StoreOp::CutOff(member, false)))
        }
        Family::Deny => {
            (StoreOp::Denied(member.clone(), true), Some(StoreOp::Denied(member, false)))
        }
        Family::Stale => {
            let by = Duration::from_millis(1 + builder.below(3_000));
            (StoreOp::Stale(member.clone(), by), Some(StoreOp::Stale(member, Duration::ZERO)))
        }
        Family::Gap => (StoreOp::Gap(member), None),
        Family::Compact => (StoreOp::Compact, None),
        Family::Failover => (StoreOp::Failover(builder.below(20)), None),
        Family::Wipe => (StoreOp::Wipe, None),
        Family::Restore => (StoreOp::BackUp, Some(StoreOp::Restore)),
        Family::RestoreAbove => (StoreOp::BackUp, Some(StoreOp::RestoreAbove)),
        Family::Hang => (StoreOp::Hang(member), None),
        Family::Full => (StoreOp::Full(true), Some(StoreOp::Full(false))),
        Family::Expire => (StoreOp::Expire(member), None),
        Family::Evict => return builder.op(Op::Evict(member)),
        Family::Crash => {
            builder.op(Op::Crash { member: member.clone(), silent: true });
            builder.wait(0, 8_000);
            return builder.op(Op::Boot(member));
        }
        Family::Start => return builder.op(Op::Start { via, children: vec![child], plan }),
        Family::Terminate => return builder.op(Op::Terminate { via, child }),
    };
    builder.op(Op::Store(begin));
    if let Some(end) = end {
        builder.wait(100, 15_000);
        builder.op(Op::Store(end));
    }
}
