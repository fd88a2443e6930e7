//! Random plans without children, for a cluster that runs a real application.

use std::time::Duration;

use super::{
    Cluster, PlanBuilder, Shape, faults, infrastructure_faults, member_failures, members, options,
    store,
};
use crate::{
    keyed_random::Draws,
    plan::{BackendKind, Op, Options, Plan},
};

/// The largest step of a wall clock. Peers reject such a member, but idempotency keys do not expire.
const MAX_STEP_MILLIS: i64 = 70_000;

/// Generates a plan whose members start at time zero. Without faults, it is a rolling restart.
pub(crate) fn plan(shape: Shape, seed: u64, has_faults: bool) -> Plan {
    let mut builder = PlanBuilder::new(seed);
    let hosts = members(0, shape.nodes);
    builder.plan.options =
        Options { disks: true, groups: false, ..options::draw(Draws::new(seed), shape) };
    // `memory://` cannot lose a reply, so it does not echo a member's writes as a store does.
    if shape.backend == BackendKind::Hub {
        builder.plan.options.lost_replies = 0;
    }
    builder.boot(&hosts, 0);
    let mut cluster = Cluster { builder, shape, hosts, ids: Vec::new(), twins: 0 };
    if has_faults {
        cluster.add_faults();
        cluster.add_repeated_stalls(1);
    } else {
        cluster.add_rolling_restart();
    }
    cluster.add_non_voters(1, 300, has_faults);
    let mut plan = cluster.builder.plan;
    store::remove_lock_breaking_faults(&mut plan);
    plan.ops.sort_by_key(|(at, _)| *at);
    plan
}

impl Cluster {
    fn add_faults(&mut self) {
        let further = [
            faults::any_backend(faults::power_failure),
            faults::any_backend(member_failures::crash_loop),
            faults::gossip_only(replace_disk),
        ];
        // With many faults at once, few writes are acknowledged.
        let per_mille = self.builder.pick(&[80, 150, 300]).unwrap_or_default();
        for family in [faults::FAMILIES, store::FAMILIES, infrastructure_faults::FAMILIES, &further]
            .into_iter()
            .flatten()
        {
            if (family.fits)(self.shape.backend) && self.builder.chance(per_mille) {
                self.spread(1, 2, family.events);
            }
        }
        if self.builder.chance(400) {
            self.builder.now = 1 + self.builder.below(self.shape.seconds * 300);
            faults::outlast_failover(self);
        }
        self.builder.plan.options.thaw_lag =
            Duration::from_millis(self.builder.pick(&[0, 5, 50]).unwrap_or_default());
        self.builder.switch_random_stream("lost disk");
        if self.shape.backend == BackendKind::Gossip && self.builder.chance(300) {
            self.spread(1, 1, super::voters::lose_disk);
        }
        self.builder.plan.ops.retain_mut(|(at, op)| {
            if let Op::Step { millis, .. } = op {
                *millis %= MAX_STEP_MILLIS;
            }
            at.as_secs() < self.shape.seconds * 3 / 2
        });
    }

    fn add_rolling_restart(&mut self) {
        let Options { backend, mode, clock_skew, max_load, max_moves, disks, .. } =
            self.builder.plan.options;
        let latency = self.builder.duration(1, 20);
        self.builder.plan.options = Options {
            backend,
            latency,
            disks,
            clock_skew,
            mode,
            max_moves,
            max_load,
            ..Options::default()
        };
        for member in self.hosts.clone() {
            self.builder
                .op(Op::Drain { member: member.clone(), deadline: Duration::from_secs(60) });
            self.builder.wait(3_000, 4_000);
            self.builder.op(Op::Boot(member));
            self.builder.wait(2_000, 5_000);
        }
    }
}

fn replace_disk(cluster: &mut Cluster) {
    let Some(member) = cluster.any_member() else { return };
    cluster.crash(&member);
    let is_empty = cluster.builder.chance(300);
    cluster.builder.op(Op::ReplaceDisk { member: member.clone(), is_empty });
    cluster.reboot(member);
}
