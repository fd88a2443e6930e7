//! Gives some gossip clusters data directories and a list of voters, and loses or clones one disk (R42).

use std::time::Duration;

use pogo_core::{id::MemberName, spec::Exclusivity};

use super::Cluster;
use crate::plan::{BackendKind, Op};

/// The time in which the members found their cluster before a plan that loses or clones a disk.
const FOUNDING: Duration = Duration::from_secs(10);

impl Cluster {
    /// Call this last, because it moves and removes other operations.
    pub(super) fn add_voter_list(&mut self, from: u64) {
        self.builder.switch_random_stream("voter list");
        let Exclusivity::Quorum { size } = self.builder.plan.options.mode else { return };
        let fits =
            self.shape.backend == BackendKind::Gossip && self.hosts.len() < 2 * size.get() as usize;
        if !fits || !self.builder.chance(600) {
            return;
        }
        let options = &mut self.builder.plan.options;
        options.quorum = Some(size);
        options.disks = true;
        // A candidate may have to wait for any listed voter.
        options.core.clear();
        let Some(fault) = self.choose_disk_fault() else { return };
        self.builder.now = from;
        for child in self.ids.clone().into_iter().take(4) {
            let every = self.builder.duration(300, 3_000);
            self.builder.op(Op::Checkpoint { child, every });
        }
        self.spread(from, 1, fault);
        // Each of these gives up a second disk.
        let plan = &mut self.builder.plan;
        plan.ops.retain(|(_, op)| {
            !matches!(op, Op::ForgetMember { .. } | Op::Twin { stays: true, .. })
        });
        // A member that has never had the list could found a second cluster with the empty one.
        plan.ops.iter_mut().for_each(|(at, _)| *at += FOUNDING);
        for member in self.hosts.iter().cloned() {
            plan.at(0, Op::Boot(member));
        }
    }

    fn choose_disk_fault(&mut self) -> Option<fn(&mut Self)> {
        if self.builder.chance(750) {
            return Some(lose_disk);
        }

        // With a clone, one member has no seat. The invariants of rebalancing assume that every member can run every child.
        self.builder.switch_random_stream("cloned disk");
        let options = &self.builder.plan.options;
        if options.groups || options.max_load.is_some() || !self.builder.chance(750) {
            return None;
        }
        Some(clone_disk)
    }
}

/// Restarts a voter with an empty disk. Often, a minority has missed the latest writes, and then reaches only that voter.
pub(super) fn lose_disk(cluster: &mut Cluster) {
    let mut current = cluster.hosts.clone();
    let outdated = cluster.builder.take(&mut current, (cluster.hosts.len() - 1) / 2);
    let Some(member) = cluster.builder.pick(&current) else { return };
    let has_outdated = cluster.builder.chance(600);
    let failover = 2 * cluster.detection() + 6_000;
    if has_outdated {
        cluster.builder.op(Op::Cut(vec![outdated.iter().cloned().collect()]));
        cluster.builder.wait(500, 5_000);
    }
    cluster.crash(&member);
    cluster.builder.op(Op::ReplaceDisk { member: member.clone(), is_empty: true });
    if has_outdated {
        cluster.builder.op(Op::Cut(vec![outdated.into_iter().chain([member.clone()]).collect()]));
    }
    cluster.reboot(member);
    if has_outdated {
        cluster.builder.wait(failover, 2 * failover);
        cluster.builder.op(Op::Heal);
    }
}

/// Starts a further member from an image of a voter. At first it reaches only a minority, which is outdated too.
pub(super) fn clone_disk(cluster: &mut Cluster) {
    let mut current = cluster.hosts.clone();
    let outdated = cluster.builder.take(&mut current, (cluster.hosts.len() - 1) / 2);
    let Some(original) = cluster.builder.pick(&current) else { return };
    let Ok(clone) = MemberName::new("spare0") else { return };
    let failover = 2 * cluster.detection() + 6_000;

    // If all voters were cordoned, L1 would expect the member without a seat to run their children.
    cluster.builder.plan.ops.retain(|(_, op)| !matches!(op, Op::Cordon { .. }));

    cluster.builder.op(Op::CloneDisk { from: original.clone(), to: clone.clone() });
    cluster.builder.op(Op::Cut(vec![outdated.into_iter().chain([clone.clone()]).collect()]));
    cluster.builder.wait(500, 5_000);
    cluster.builder.op(Op::Boot(clone));
    cluster.builder.wait(failover, 2 * failover);

    // The clone can now take the seat, although the original is still running.
    if cluster.builder.chance(500) {
        cluster.builder.op(Op::Cut(vec![[original].into()]));
        cluster.builder.wait(500, 2 * failover);
    }
    cluster.builder.op(Op::Heal);
}
