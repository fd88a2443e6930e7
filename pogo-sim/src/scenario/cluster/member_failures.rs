//! Generates crash loops, repeated stalls, fatal children and requests to forget members.

use std::time::Duration;

use super::Cluster;
use crate::plan::Op;

impl Cluster {
    /// Adds these faults to some plans. They have their own random stream, so that the rest of a
    /// seed's plan does not depend on them.
    pub(super) fn add_member_failures(&mut self, from: u64) {
        self.builder.switch_random_stream("member failures");
        for generator in [crash_loop, forget] {
            if self.builder.chance(250) {
                self.spread(from, 1, generator);
            }
        }
        if self.builder.chance(60) {
            self.builder.now = from + self.builder.below(self.shape.seconds * 250 + 1);
            fatal_child(self);
        }
        self.add_repeated_stalls(from);
    }

    /// In some plans, a member stalls up to four times, each time until the others have declared it failed.
    pub(super) fn add_repeated_stalls(&mut self, from: u64) {
        self.builder.switch_random_stream("repeated stalls");
        let Some(member) = self.any_member().filter(|_| self.builder.chance(120)) else { return };
        self.builder.now = from + self.builder.below(self.shape.seconds * 200 + 1);
        let end = from + self.shape.seconds * 1_000;
        for _ in 0..4 {
            let millis = self.detection() + 1_000 + self.builder.below(4_000);
            if self.builder.now < end {
                let lasts = Duration::from_millis(millis);
                self.builder.op(Op::Pause { member: member.clone(), lasts });
            }
            self.builder.wait(millis + 300, millis + 3_000);
        }
    }
}

/// Restarts a child that crashes its member from then on.
fn fatal_child(cluster: &mut Cluster) {
    let Some(child) = cluster.any_child() else { return };
    let Some(via) = cluster.any_member() else { return };
    let after = cluster.builder.duration(500, 5_000);
    cluster.builder.op(Op::Fatal { child: child.clone(), after });
    cluster.builder.op(Op::Restart { via, child });
}

pub(super) fn crash_loop(cluster: &mut Cluster) {
    let Some(member) = cluster.any_member() else { return };
    for _ in 0..3 + cluster.builder.below(2) {
        cluster.crash(&member);
        cluster.reboot(member.clone());
        cluster.builder.wait(200, 3_000);
    }
}

/// Forgets a crashed or isolated member, which then returns.
fn forget(cluster: &mut Cluster) {
    let (Some(via), Some(member)) = (cluster.any_member(), cluster.any_member()) else { return };
    let returns = if cluster.builder.chance(500) {
        cluster.crash(&member);
        Op::Boot(member.clone())
    } else {
        cluster.builder.op(Op::Cut(vec![[member.clone()].into()]));
        Op::Heal
    };
    let detection = cluster.detection();
    cluster.builder.wait(detection / 2, detection * 2);
    cluster.builder.op(Op::ForgetMember { via, member });
    cluster.builder.wait(0, 5_000);
    cluster.builder.op(returns);
}
