//! Workloads that get in the way of planned moves: busy children and members that cannot run them.

use super::Cluster;
use crate::plan::{Defect, Op};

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
    }
}

fn busy_child(cluster: &mut Cluster) {
    let Some(child) = cluster.any_child() else { return };
    cluster.builder.now /= 4;
    let every = cluster.builder.duration(200, 5_000);
    cluster.builder.op(Op::Busy { child, every });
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
