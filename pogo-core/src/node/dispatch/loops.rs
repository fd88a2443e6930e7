//! Passes one event to many children.

use std::time::Duration;

use crate::{
    id::ChildId,
    mutant::is_mutated,
    node::{
        Node,
        child::{ChildView, Evidence, run, stop},
        timers::Timer,
    },
    record::Key,
};

impl Node {
    /// Calls `change` for each child that has a local instance, in id order.
    pub(in crate::node) fn with_local_children(&mut self, change: fn(&mut ChildView<'_>)) {
        for id in self.children.local_ids() {
            self.with_child(&id, change);
        }
    }

    /// Requests all local claims again, because they may have expired.
    pub(in crate::node) fn doubt_claims(&mut self) {
        if !is_mutated("claims are not doubted after a gap") {
            self.with_local_children(run::doubt_claim);
        }
    }

    pub(in crate::node) fn on_claims_free(&mut self, keys: &[Key]) {
        for id in keys.iter().filter_map(|key| ChildId::new(key.as_str()).ok()) {
            self.with_child(&id, stop::on_claim_free);
        }
    }

    /// Repeats the checks that have led to a rejection (R31).
    pub(in crate::node) fn on_recheck_due(&mut self) {
        let checkable = self.rejections.iter().filter(|(_, it)| **it == Evidence::Check);
        for id in checkable.map(|(id, _)| id.clone()).collect::<Vec<_>>() {
            self.with_child(&id, run::begin_check);
        }
    }

    /// Queues the children whose alarm has become due, and sets the timer for the next one. The periodic sweep calls
    /// this too, because the wall clock can jump.
    pub(in crate::node) fn check_alarms(&mut self) {
        while let Some((at, _)) = self.alarms.first() {
            let left =
                Duration::from_millis(at.as_millis().saturating_sub(self.now.wall.as_millis()));
            if !left.is_zero() {
                if left <= self.config.sync_interval {
                    self.timers.arm_by(Timer::Alarms, self.now.mono + left);
                }
                return;
            }
            if let Some((_, id)) = self.alarms.pop_first() {
                self.children.revisit(&id);
            }
        }
    }
}
