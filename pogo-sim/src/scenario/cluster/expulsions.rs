//! Generates right and wrong verdicts of the watchers on a store (R43).

use pogo_core::spec::Exclusivity;

use super::Cluster;
use crate::plan::{BackendKind, Op, StoreOp};

impl Cluster {
    /// Adds expulsions to some plans, from a random stream of their own. Watchers expel no member if the scope has quorum
    /// children.
    pub(super) fn add_expulsions(&mut self, from: u64) {
        self.builder.switch_random_stream("expulsions");
        if self.shape.backend != BackendKind::Store
            || self.uses_quorum()
            || self.builder.chance(250)
        {
            return;
        }

        self.spread(from, 1 + self.shape.seconds / 10, expel_any_member);

        // The watchers see a kill, or a proxy that closes all connections of a live member.
        for (at, op) in self.builder.plan.ops.clone() {
            if let Op::Crash { member, silent: false } | Op::Store(StoreOp::CutOff(member, true)) =
                op
            {
                let delay = self.builder.duration(300, 1_500);
                self.builder.plan.ops.push((at + delay, Op::Store(StoreOp::Expel(member))));
            }
        }
    }

    fn uses_quorum(&self) -> bool {
        let plan = &self.builder.plan;
        let modes = plan.ops.iter().filter_map(|(_, op)| op.specs()?.1.exclusivity);
        modes.chain([plan.options.mode]).any(|it| matches!(it, Exclusivity::Quorum { .. }))
    }
}

fn expel_any_member(cluster: &mut Cluster) {
    if let Some(member) = cluster.any_member() {
        cluster.builder.op(Op::Store(StoreOp::Expel(member)));
    }
}
