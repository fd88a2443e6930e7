//! Client workloads for random clusters.

use pogo_core::{
    id::ChildId,
    spec::{Exclusivity, Restart},
};

use super::{Cluster, options::majority};
use crate::{
    keyed_random::Draws,
    plan::{BackendKind, ChildPlan, Op, Start, Stop, Then},
    scenario::plan_builder::PlanBuilder,
};

/// The client request generators.
pub(super) const FAMILIES: &[fn(&mut Cluster)] =
    &[start, replace, terminate, restart, contend, repeat, call_and_crash, call_in_minority];

fn start(cluster: &mut Cluster) {
    let (Some(via), Some(child)) = (cluster.any_member(), cluster.any_child()) else { return };
    let plan = cluster.child_plan(&child);
    cluster.builder.op(Op::Start { via, children: vec![child], plan });
}

fn replace(cluster: &mut Cluster) {
    let (Some(via), Some(child)) = (cluster.any_member(), cluster.any_child()) else { return };
    let plan = cluster.child_plan(&child);
    cluster.builder.op(Op::Replace { via, child, plan });
}

fn terminate(cluster: &mut Cluster) {
    let (Some(via), Some(child)) = (cluster.any_member(), cluster.any_child()) else { return };
    cluster.builder.op(Op::Terminate { via, child });
}

fn restart(cluster: &mut Cluster) {
    let (Some(via), Some(child)) = (cluster.any_member(), cluster.any_child()) else { return };
    cluster.builder.op(Op::Restart { via, child });
}

/// Sends conflicting requests for one child to several members almost simultaneously.
fn contend(cluster: &mut Cluster) {
    let Some(child) = cluster.any_child() else { return };
    for _ in 0..2 + cluster.builder.below(3) {
        let Some(via) = cluster.any_member() else { return };
        let plan = cluster.child_plan(&child);
        let op = match cluster.builder.below(3) {
            0 => Op::Terminate { via, child: child.clone() },
            1 => Op::Start { via, children: vec![child.clone()], plan },
            _ => Op::Replace { via, child: child.clone(), plan },
        };
        cluster.builder.op(op);
        cluster.builder.wait(0, 30);
    }
}

/// Sends the same request twice.
fn repeat(cluster: &mut Cluster) {
    let Some(child) = cluster.any_child() else { return };
    let plan = cluster.child_plan(&child);
    let terminates = cluster.builder.chance(300);
    for _ in 0..2 {
        let Some(via) = cluster.any_member() else { return };
        let children = vec![child.clone()];
        cluster.builder.op(if terminates {
            Op::Terminate { via, child: child.clone() }
        } else {
            Op::Start { via, children, plan }
        });
        cluster.builder.wait(0, 200);
    }
}

/// Sends a request to a member that crashes just before or after it replies.
fn call_and_crash(cluster: &mut Cluster) {
    let (Some(via), Some(child)) = (cluster.any_member(), cluster.any_child()) else { return };
    let plan = cluster.child_plan(&child);
    cluster.builder.op(Op::Replace { via: via.clone(), child, plan });
    cluster.builder.wait(0, 300);
    let silent = cluster.builder.chance(500);
    cluster.builder.op(Op::Crash { member: via.clone(), silent });
    cluster.builder.wait(0, 10_000);
    cluster.builder.op(Op::Boot(via));
}

/// Sends a request to the minority side of a partition.
fn call_in_minority(cluster: &mut Cluster) {
    let Some(child) = cluster.any_child() else { return };
    let mut all = cluster.hosts.clone();
    let most = (all.len().saturating_sub(1) / 2).max(1);
    let few = cluster.builder.take(&mut all, most);
    let Some(via) = cluster.builder.pick(&few) else { return };
    cluster.builder.op(Op::Cut(vec![few.into_iter().collect()]));
    cluster.builder.wait(0, 3_000);
    let plan = cluster.child_plan(&child);
    let terminates = cluster.builder.chance(500);
    cluster.builder.op(if terminates {
        Op::Terminate { via, child }
    } else {
        Op::Replace { via, child, plan }
    });
    cluster.builder.wait(0, 8_000);
    cluster.builder.op(Op::Heal);
}

impl Cluster {
    /// Picks a random child behaviour. The exclusivity mode is fixed per child, because nothing is
    /// guaranteed between instances with different modes.
    pub(super) fn child_plan(&mut self, child: &ChildId) -> ChildPlan {
        let quorum = Exclusivity::Quorum { size: majority(self.shape) };
        let draws = Draws::new(self.builder.plan.seed);
        let exclusivity = match draws.below("child's mode", child.as_str(), 0, 30) {
            0 => Some(Exclusivity::Available),
            1 => Some(quorum),
            2 if self.shape.backend == BackendKind::Gossip => Some(quorum),
            2 => Some(Exclusivity::Strict),
            _ => None,
        };
        ChildPlan { exclusivity, ..child_plan(&mut self.builder) }
    }
}

/// Picks a child behaviour that is either healthy or faulty in one way.
fn child_plan(builder: &mut PlanBuilder) -> ChildPlan {
    let mut plan =
        ChildPlan { value: u32::try_from(builder.below(3)).unwrap_or(0), ..ChildPlan::default() };
    if builder.chance(500) {
        return plan;
    }
    let some = builder.duration(1, 2_000);
    let long = builder.duration(1, 30_000);
    match builder.below(16) {
        0 => plan.start = Start::Fails(some),
        1 => plan.start = Start::Hangs,
        2 => plan.start = Start::Panics(some),
        3 => plan.start = Start::Ready(long),
        4 => plan.then = Then::Fails(some),
        5 => plan.then = Then::Panics(some),
        6 => {
            plan.then = Then::Ends(some);
            plan.restart = Restart::Transient;
        }
        7 => {
            plan.then = Then::Ends(some);
            plan.restart = Restart::Temporary;
        }
        8 => plan.stop = Stop::Ignored,
        9 => plan.stop = Stop::After(some),
        10 => plan.stop = Stop::Fails(some),
        11 => plan.stop = Stop::Blocks(Some(some * 2)),
        12 => plan.stop = Stop::Blocks(None),
        13 => plan.huge = true,
        14 => plan.grace = builder.duration(1, 5_000),
        _ if builder.chance(200) => plan.start = Start::Kills(some),
        _ => plan.restart = Restart::Temporary,
    }
    // Combine with any behaviour: a temporary child must not restart however it exits.
    if builder.chance(50) {
        plan.restart = Restart::Temporary;
    }
    plan
}
