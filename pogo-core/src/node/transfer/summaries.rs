//! Applies the summaries that a store's feed delivers instead of state records (R9).
//!
//! Most members need only an entry's history, which the summary has. A member that needs the value reads the record,
//! and acts as if its feed lagged until the response arrives.

use crate::{
    id::ChildId,
    node::{
        Node, StateSummary,
        child::Child,
        history::{Entry, Observer, Replica},
        outbox::Lookup,
        runs::Phase,
        wire::{SharedKey, state_key},
    },
    record::Key,
    spec::Handover,
};

impl Node {
    pub(in crate::node) fn merge_summary(&mut self, key: &Key, summary: &StateSummary) {
        let Ok(SharedKey::State(id)) = SharedKey::parse(key) else { return };
        let (stamp, child) = (summary.stamp(), self.children.get(&id));
        if child.and_then(|it| it.detail().state.stamp()) >= Some(stamp) {
            return;
        }
        // The feed can deliver this member's own write before the response.
        let write = child.and_then(|it| it.local()?.state.progress()?.write.as_ref());
        if let Some(record) = write.and_then(|it| summary.complete(&it.state)) {
            return self.merge_shared(key, record);
        }
        let entry = match Entry::of_summary(summary) {
            Ok(entry) => entry,
            Err(garbage) => return self.drop_garbage(key, &garbage),
        };
        let needs_value = |keeps_value: bool| {
            child.is_some_and(|child| {
                let (unknown, observer) = (Replica::default(), child.observer());
                let observer =
                    Observer { keeps_value: keeps_value && observer.keeps_value, ..observer };
                child.detail().state.replica().unwrap_or(&unknown).needs_value(&entry, observer)
            })
        };
        let must_read = needs_value(true);
        // A run must be fenced before its member has rejoined. Afterwards it could pass for a start-first overlap.
        let has_run = child.and_then(Child::local).is_some_and(|it| it.run.is_some());
        let is_urgent = has_run && !self.session.is_live() && !needs_value(false);
        if !must_read || is_urgent {
            self.observe_stamp(stamp);
            self.observe_stored(&id, stamp, (Some(entry), summary.bytes()), false);
            self.fence_if_outdated(&id);
        }
        if must_read {
            return self.read_value(&id, summary.bytes());
        }
        self.repair_state(&id);
        if self.children.get(&id).is_some_and(|it| it.local().is_some() && it.must_read_again()) {
            self.read_again_before_launch(&id);
        }
    }

    fn read_value(&mut self, id: &ChildId, bytes: usize) {
        // If another instance is prepared before the response arrives, it must read too.
        if let Some(child) = self.children.get_mut(id) {
            child.detail_mut().state.holder_vanished();
        }
        if !self.read_again_before_launch(id) {
            self.outbox.get(state_key(id), Lookup::Value(bytes));
        }
    }

    /// Makes an instance that is being prepared wait for a new read. Returns whether there is such an instance.
    fn read_again_before_launch(&mut self, id: &ChildId) -> bool {
        let Some(child) = self.children.get_mut(id) else { return false };
        let is_running_elsewhere = child.reports().any(|it| it.is_running());
        let Some(local) = child.local_mut() else { return false };
        // The predecessor of a start-first child keeps writing, so this would postpone the start indefinitely.
        let overlaps = is_running_elsewhere && local.spec.handover == Handover::StartFirst;
        let Phase::Preparing(needs) = &mut local.phase else { return false };
        if overlaps && needs.state {
            return false;
        }
        needs.state = true;
        self.read_state(id);
        true
    }
}
