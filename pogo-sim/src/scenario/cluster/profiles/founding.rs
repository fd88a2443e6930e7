//! The first start of a cluster, and new machines that could found a second one (R12, R42).

use pogo_core::id::MemberName;

use super::{Cluster, millis};
use crate::plan::{BackendKind, ChildPlan, Op};

impl Cluster {
    /// Starts all members, and waits until they have formed one cluster. With faults, a partition may keep them apart until
    /// after the first requests.
    pub(super) fn found(&mut self, has_faults: bool) {
        let is_partitioned = has_faults && self.founds_by_default() && self.builder.chance(200);
        if is_partitioned {
            let (near, _) = self.two_groups();
            self.builder.op(Op::Cut(vec![near]));
        }

        self.builder.boot(&self.hosts, 500);
        if self.shape.backend == BackendKind::Gossip {
            self.builder.now += millis(self.builder.plan.options.join_within);
        }

        if is_partitioned {
            self.builder.wait(0, 5_000);
            self.builder.op(Op::Heal);

            // The first requests may be sent before the partition heals.
            self.builder.now = self.builder.now.saturating_sub(1_000);
            self.builder.wait(0, 5_000);
        }
    }

    /// In some plans, starts three empty machines that reach only each other, and asks one of them to start the children.
    pub(super) fn add_new_machines(&mut self, from: u64) {
        if !self.founds_by_default() || self.hosts.len() != 3 || !self.builder.chance(100) {
            return;
        }
        let names = (0..3).filter_map(|index| MemberName::new(format!("spare{}", index + 1)).ok());
        let machines: Vec<_> = names.collect();
        let Some(via) = self.builder.pick(&machines) else { return };

        self.builder.now = from;
        self.builder.wait(1_000, self.shape.seconds * 300);
        self.builder.op(Op::Cut(vec![machines.iter().cloned().collect()]));
        self.builder.boot(&machines, 500);

        // The partition ends with the next one, or with the other faults.
        self.builder.now += millis(self.builder.plan.options.join_within);
        self.builder.op(Op::Start { via, children: self.ids.clone(), plan: ChildPlan::default() });
    }

    fn founds_by_default(&self) -> bool {
        self.shape.backend == BackendKind::Gossip && !self.builder.plan.options.accept_loss
    }
}
