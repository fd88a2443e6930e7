//! Workloads that race with each other or with a failover: checkpoints, stops and replaces.

use std::time::Duration;

use pogo_core::spec::Exclusivity;

use super::{Cluster, options::majority};
use crate::{
    plan::{ChildPlan, Op, Stop},
    scenario::plan_builder::children,
};

impl Cluster {
    /// Adds each workload to some of the plans, starting at `from` milliseconds.
    pub(super) fn add_races(&mut self, from: u64) {
        self.builder.switch_random_stream("races");
        if self.builder.chance(500) {
            self.spread(from, 6, checkpoint);
            self.spread(from, 1, return_after_failover);
        }
        if self.builder.chance(500) {
            self.spread(from, 1 + self.shape.seconds / 20, stop_during_update);
        }
        if self.builder.chance(150) {
            self.spread(from, 1, change_grace);
        }
    }
}

fn checkpoint(cluster: &mut Cluster) {
    let Some(child) = cluster.any_child() else { return };
    // Start early, so that most faults happen after the first checkpoint.
    cluster.builder.now /= 4;
    let every = cluster.builder.duration(500, 8_000);
    cluster.builder.op(Op::Checkpoint { child, every });
}

/// Pauses or isolates a member until its children have failed over. Soon after it returns, another
/// member crashes, so that new instances inherit whichever checkpoints have won.
fn return_after_failover(cluster: &mut Cluster) {
    let (Some(member), Some(other)) = (cluster.any_member(), cluster.any_member()) else { return };
    let away = cluster.detection() * 2 + 3_000 + cluster.builder.below(5_000);
    cluster.builder.now /= 2;
    if cluster.builder.chance(500) {
        cluster.builder.op(Op::Pause { member, lasts: Duration::from_millis(away) });
    } else {
        cluster.builder.op(Op::Cut(vec![[member].into()]));
    }
    cluster.builder.now += away;
    cluster.builder.op(Op::Heal);
    cluster.builder.wait(0, 3_000);
    cluster.builder.op(Op::Crash { member: other.clone(), silent: false });
    cluster.builder.wait(0, 5_000);
    cluster.builder.op(Op::Boot(other));
}

/// Stops a child while other members replace or restart it, sometimes across a partition.
fn stop_during_update(cluster: &mut Cluster) {
    let (Some(via), Some(child)) = (cluster.any_member(), cluster.any_child()) else { return };
    let is_partitioned = cluster.builder.chance(250);
    if is_partitioned {
        let (near, far) = cluster.two_groups();
        cluster.builder.op(Op::Cut(vec![near, far]));
    }
    let mut ops = vec![Op::Terminate { via, child: child.clone() }];
    for _ in 0..=cluster.builder.below(2) {
        let Some(via) = cluster.any_member() else { return };
        let plan = cluster.child_plan(&child);
        let child = child.clone();
        let restarts = cluster.builder.chance(500);
        ops.push(if restarts {
            Op::Restart { via, child }
        } else {
            Op::Update { via, child, plan }
        });
    }
    let count = ops.len();
    for op in cluster.builder.take(&mut ops, count) {
        cluster.builder.op(op);
        cluster.builder.wait(0, if is_partitioned { 3_000 } else { 3 });
    }
    if is_partitioned {
        cluster.builder.op(Op::Heal);
    }
}

/// Starts quorum children that use all of their grace period, and isolates a minority. Then either
/// the majority shortens the grace period, or the minority lengthens it.
fn change_grace(cluster: &mut Cluster) {
    let mut rest = cluster.hosts.clone();
    let minority = cluster.builder.take(&mut rest, ((cluster.hosts.len() - 1) / 2).max(1));
    let lengthens = cluster.builder.chance(500);
    let Some(via) = cluster.builder.pick(if lengthens { &minority } else { &rest }) else { return };
    let detection = cluster.detection();
    let short = cluster.builder.duration(1, 100);
    let long = Duration::from_millis(detection + 3_000);
    let (before, after) = if lengthens { (short, long) } else { (long, short) };
    let plan = ChildPlan {
        stop: Stop::Ignored,
        grace: before,
        exclusivity: Some(Exclusivity::Quorum { size: majority(cluster.shape) }),
        ..ChildPlan::default()
    };
    // New ids, so that every member that knows these children also knows the first grace period.
    let ids = children(cluster.ids.len(), 2);
    cluster.builder.now /= 2;
    cluster.builder.op(Op::Start { via: via.clone(), children: ids.clone(), plan });
    cluster.builder.wait(1_000, 5_000);
    cluster.builder.op(Op::Cut(vec![minority.into_iter().collect()]));
    for child in ids {
        cluster.builder.wait(0, detection / 2);
        let plan = ChildPlan { grace: after, ..plan };
        cluster.builder.op(Op::Update { via: via.clone(), child, plan });
    }
    cluster.builder.wait(detection * 2, detection * 3);
    cluster.builder.op(Op::Heal);
}
