//! Keeps the index of `spread` groups current, and reconciles children whose voluntary stop may now begin (R30).

use crate::{
    id::{BootId, ChildId},
    node::{Node, child::stop, disruption::BarrierRecord},
};

impl Node {
    /// Updates a child's entry in the index of `spread` groups.
    pub(super) fn update_group(&mut self, id: &ChildId) {
        let name = self.balancer.spread_group(id);
        if name.is_some() || !self.disruptions.groups.is_empty() {
            let condition =
                name.and_then(|_| stop::group_condition(self.children.get(id)?, self.boot));
            self.disruptions.groups.set(id, name.zip(condition));
        }
    }

    /// Updates the index for all changed children, so that no stop is decided on half of a batch of reports.
    pub(super) fn update_changed_groups(&mut self) {
        let groups = &self.disruptions.groups;
        if groups.is_empty() {
            return;
        }

        let changed = self.children.dirty().filter(|id| groups.contains(id));
        for id in changed.cloned().collect::<Vec<_>>() {
            self.update_group(&id);
        }
    }

    pub(in crate::node) fn on_barrier(&mut self, by: BootId, record: &BarrierRecord) {
        let received = self.disruptions.barrier.receive(self.boot, by, record);
        if received.must_publish {
            self.publisher.barrier_changed();
        }
        if received.has_new_echo {
            self.disruptions.await_echo.iter().for_each(|id| self.children.revisit(id));
        }
    }

    /// Queues stops whose wait may have ended for reconciliation. Returns `false` if there are none.
    pub(super) fn revisit_delayed_stops(&mut self) -> bool {
        let disruptions = &mut self.disruptions;
        let ids = if let Some(affected) =
            disruptions.groups.take_affected(self.boot, &disruptions.await_echo)
        {
            affected
        } else if !self.disruptions.await_storage.is_empty() && self.member_facts().can_store() {
            Vec::from_iter(std::mem::take(&mut self.disruptions.await_storage))
        } else if !self.disruptions.await_capacity.is_empty()
            && self.member_facts().has_store_capacity()
        {
            Vec::from_iter(self.disruptions.await_capacity.pop_first())
        } else {
            return false;
        };

        for id in ids {
            self.children.revisit(&id);
        }
        true
    }
}
