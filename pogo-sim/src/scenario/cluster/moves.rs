//! Workloads that get in the way of planned moves: busy children, slow handlers, large state, and
//! members that cannot run a child.

use std::time::Duration;

use super::Cluster;
use crate::plan::{BackendKind, Defect, Op, StoreOp};

impl Cluster {
    /// Adds each workload to some of the plans, starting at `from` milliseconds.
    pub(super) fn add_move_obstacles(&mut self, from: u64) {
        self.builder.switch_random_stream("moves");
        if self.builder.chance(500) {
            self.spread(from, 10, busy_child);
        }
        if self.builder.chance(300) {
            self.spread(from, 2, bad_deployment);
        }
        if self.builder.chance(500) {
            self.spread(from, 10, slow_handler);
        }
    }

    /// Schedules only planned changes: rolling restarts and cordons. A store may also fill up for a while.
    pub(super) fn schedule_planned_changes(&mut self, from: u64) {
        let options = &mut self.builder.plan.options;
        options.groups = true;
        options.loss = 0;
        options.tail = 0;
        if self.builder.chance(500) {
            self.builder.plan.options.state_size = self.builder.pick(&[50, 900]).unwrap_or(0);
            self.builder.plan.options.bandwidth = self.builder.pick(&[5_000, 50_000]).unwrap_or(0);
        }
        self.spread(from, 3, cordon);
        if self.shape.backend == BackendKind::Store && self.builder.chance(500) {
            self.spread(from, 2, full_store);
        }
        let end = from + self.shape.seconds * 1_000;
        self.builder.now = from;
        while let Some(member) = self.any_member().filter(|_| self.builder.now < end) {
            self.builder.wait(0, 5_000);
            self.builder
                .op(Op::Drain { member: member.clone(), deadline: Duration::from_secs(60) });
            self.builder.wait(2_000, 15_000);
            self.builder.op(Op::Boot(member));
        }
        self.builder.op(Op::Heal);
    }
}

fn busy_child(cluster: &mut Cluster) {
    let Some(child) = cluster.any_child() else { return };
    cluster.builder.now /= 4;
    let every = cluster.builder.duration(200, 5_000);
    cluster.builder.op(Op::Busy { child, every });
}

fn slow_handler(cluster: &mut Cluster) {
    let Some(child) = cluster.any_child() else { return };
    cluster.builder.now /= 4;
    let each = cluster.builder.duration(200, 5_000);
    cluster.builder.op(Op::Serve { child, each });
}

fn cordon(cluster: &mut Cluster) {
    let (Some(via), Some(member)) = (cluster.any_member(), cluster.any_member()) else { return };
    cluster.builder.op(Op::Cordon { via: via.clone(), member: member.clone() });
    cluster.builder.wait(0, 10_000);
    cluster.builder.op(Op::Uncordon { via, member });
}

fn full_store(cluster: &mut Cluster) {
    cluster.builder.op(Op::Store(StoreOp::Full(true)));
    cluster.builder.wait(0, 15_000);
    cluster.builder.op(Op::Store(StoreOp::Full(false)));
}

/// Restarts a member with a release that cannot run some of the children.
fn bad_deployment(cluster: &mut Cluster) {
    let Some(member) = cluster.any_member() else { return };
    cluster.builder.now /= 2;
    let deadline = cluster.builder.duration(500, 5_000);
    cluster.builder.op(Op::Drain { member: member.clone(), deadline });
    let mut ids = cluster.ids.clone();
    for child in cluster.builder.take(&mut ids, cluster.ids.len().div_ceil(3)) {
        let Some(defect) = cluster.builder.pick(&[Defect::Args, Defect::State, Defect::Start])
        else {
            return;
        };
        cluster.builder.op(Op::Unfit { member: member.clone(), child, defect });
    }
    cluster.builder.wait(1_000, 8_000);
    cluster.builder.op(Op::Boot(member));
}
