//! Workloads that race with each other or with a failover: checkpoints, stops and replaces.

use std::time::Duration;

use pogo_core::spec::Exclusivity;

use super::{Cluster, options::majority};
use crate::{
    plan::{ChildPlan, Op, Stop},
    scenario::script::children,
};

impl Cluster {
    /// Adds each workload to some of the plans, starting at `from` milliseconds.
    pub(super) fn add_races(&mut self, from: u64) {
        self.script.draw_aside("races");
        if self.script.chance(500) {
            self.spread(from, 6, checkpoint);
            self.spread(from, 1, return_after_failover);
        }
        if self.script.chance(500) {
            self.spread(from, 1 + self.shape.seconds / 20, stop_during_update);
        }
        if self.script.chance(150) {
            self.spread(from, 1, shorten_grace);
        }
    }
}

fn checkpoint(cluster: &mut Cluster) {
    let Some(child) = cluster.any_child() else { return };
    // Start early, so that most faults happen after the first checkpoint.
    cluster.script.now /= 4;
    let every = cluster.script.duration(500, 8_000);
    cluster.script.op(Op::Checkpoint { child, every });
}

/// Pauses or isolates a member until its children have failed over. Soon after it returns, another
/// member crashes, so that new instances inherit whichever checkpoints have won.
fn return_after_failover(cluster: &mut Cluster) {
    let (Some(member), Some(other)) = (cluster.any_member(), cluster.any_member()) else { return };
    let away = cluster.detection() * 2 + 3_000 + cluster.script.below(5_000);
    cluster.script.now /= 2;
    if cluster.script.chance(500) {
        cluster.script.op(Op::Pause { member, lasts: Duration::from_millis(away) });
    } else {
        cluster.script.op(Op::Cut(vec![[member].into()]));
    }
    cluster.script.now += away;
    cluster.script.op(Op::Heal);
    cluster.script.wait(0, 3_000);
    cluster.script.op(Op::Crash { member: other.clone(), silent: false });
    cluster.script.wait(0, 5_000);
    cluster.script.op(Op::Boot(other));
}

/// Stops a child while other members replace or restart it, sometimes across a partition.
fn stop_during_update(cluster: &mut Cluster) {
    let (Some(via), Some(child)) = (cluster.any_member(), cluster.any_child()) else { return };
    let is_partitioned = cluster.script.chance(250);
    if is_partitioned {
        let (near, far) = cluster.two_groups();
        cluster.script.op(Op::Cut(vec![near, far]));
    }
    let mut ops = vec![Op::Terminate { via, child: child.clone() }];
    for _ in 0..=cluster.script.below(2) {
        let Some(via) = cluster.any_member() else { return };
        let (plan, child) = (cluster.child_plan(&child), child.clone());
        let restarts = cluster.script.chance(500);
        ops.push(if restarts {
            Op::Restart { via, child }
        } else {
            Op::Update { via, child, plan }
        });
    }
    let count = ops.len();
    for op in cluster.script.take(&mut ops, count) {
        cluster.script.op(op);
        cluster.script.wait(0, if is_partitioned { 3_000 } else { 3 });
    }
    if is_partitioned {
        cluster.script.op(Op::Heal);
    }
}

/// Starts quorum children that use all of a long grace period, isolates a minority, and then
/// shortens the grace period on the majority side.
fn shorten_grace(cluster: &mut Cluster) {
    let mut rest = cluster.hosts.clone();
    let minority = cluster.script.take(&mut rest, ((cluster.hosts.len() - 1) / 2).max(1));
    let Some(via) = cluster.script.pick(&rest) else { return };
    let detection = cluster.detection();
    let plan = ChildPlan {
        stop: Stop::Ignored,
        grace: Duration::from_millis(detection + 3_000),
        exclusivity: Some(Exclusivity::Quorum { size: majority(cluster.shape) }),
        ..ChildPlan::default()
    };
    // New ids, so that every member that knows these children also knows the long grace period.
    let ids = children(cluster.ids.len(), 2);
    cluster.script.now /= 2;
    cluster.script.op(Op::Start { via: via.clone(), children: ids.clone(), plan });
    cluster.script.wait(1_000, 5_000);
    cluster.script.op(Op::Cut(vec![minority.into_iter().collect()]));
    for child in ids {
        cluster.script.wait(0, detection / 2);
        let plan = ChildPlan { grace: cluster.script.duration(1, 100), ..plan };
        cluster.script.op(Op::Update { via: via.clone(), child, plan });
    }
    cluster.script.wait(detection * 2, detection * 3);
    cluster.script.op(Op::Heal);
}
