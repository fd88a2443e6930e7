//! Executes a plan's store operations and reports their effects to the invariants.

use pogo_core::{
    id::{BootId, ChildId, MemberName},
    record::Stamp,
    time::Timestamp,
};

use super::World;
use crate::{
    invariant::Violation,
    plan::{BackendKind, StoreOp},
    store::StoreModel,
    trace_event::Fact,
};

impl World {
    pub(super) fn operate_store(&mut self, op: &StoreOp) {
        let now = self.now;
        self.wait_for_slow_requests();
        let Some(store) = self.backend.store() else { return };
        // A refused expulsion is not a fault, so the invariants allow it no effect.
        if matches!(op, StoreOp::Expel(member) if !store.can_expel(member)) {
            return;
        }

        let may_lose = operate(store, now, op);
        if may_lose && !matches!(op, StoreOp::Failover(_)) {
            let held = self.held_by_all();
            self.record(Fact::DataLost { held });
        }
        if may_lose && matches!(op, StoreOp::RestoreAbove) {
            self.record(Fact::CopyOpened);
        }
        self.record(Fact::Disturbed("the store"));
        if may_lose {
            self.on_store_loss();
        }
        self.record_feed_delay();
        self.record_store_partition();
    }

    /// Postpones convergence until requests sent to a slow store have arrived, even if it recovers.
    fn wait_for_slow_requests(&mut self) {
        let slow = self.backend.store().map(|store| store.slow()).filter(|slow| *slow > 1);
        let arrived = slow.map(|slow| self.now + self.options.longest_way() * slow);
        self.earliest_convergence = self.earliest_convergence.max(arrived.unwrap_or_default());
    }

    fn on_store_loss(&mut self) {
        self.has_lost_data = true;
        self.oracle.lost_data(self.now);
        self.lose_changes();
    }

    /// Returns the spec versions that each running member has.
    fn held_by_all(&self) -> Vec<(ChildId, BootId, Stamp)> {
        let ups = self.hosts.iter().filter_map(|(name, host)| Some((name, host.up.as_ref()?)));
        ups.flat_map(|(name, up)| {
            let known = move |child: &ChildId| {
                Some((child.clone(), up.boot, self.record_at(name, child)?.0))
            };
            self.oracle.children().filter_map(known)
        })
        .collect()
    }

    /// Ends all faults of the store and of the connections to it.
    pub(super) fn heal_store(&mut self) {
        let now = self.now;
        self.wait_for_slow_requests();
        let Some(store) = self.backend.store() else { return };
        store.bump_epoch(now);
        if !store.is_faulty() {
            return;
        }
        store.heal(now);
        self.record(Fact::Disturbed("the store"));
        self.record_feed_delay();
        self.record_store_partition();
    }

    /// Records the maximum event delivery delay if it has changed.
    pub(super) fn record_feed_delay(&mut self) {
        let usual = self.options.feed_delay(self.delay);
        let delay = match self.backend.store() {
            Some(store) => usual * store.slow() + store.most_stale(),
            None => usual,
        };
        if self.picture.next_delay.map_or(self.picture.delay, |(_, next)| next) != delay {
            self.record(Fact::Delayed(delay));
        }
    }

    /// Records a partition or heal when members lose or regain access to the store. Isolated
    /// members acknowledge nothing, so acknowledged changes stay totally ordered.
    pub(super) fn record_store_partition(&mut self) {
        let Some(is_divided) = self.backend.store().map(|store| store.is_divided()) else { return };
        match (self.picture.divided, is_divided) {
            (false, true) => self.record(Fact::Cut(Vec::new())),
            (true, false) => self.record(Fact::Healed),
            _ => {}
        }
    }

    /// Checks that every member is in sync with the store, including whether its session has ended.
    pub(super) fn check_sessions(&mut self) -> Result<(), Violation> {
        // Members outside the core may stay isolated permanently.
        let core = &self.options.core;
        let counts = |name: &MemberName| core.is_empty() || core.contains(name);
        let now = self.true_clock().mono;
        let Some(name) = self.backend.store().and_then(|store| store.unsettled(now, counts)) else {
            return Ok(());
        };
        let what = format!("{name} is not in sync with the store");
        Err(Violation { law: "L3 agreement", child: None, what })
    }

    /// Returns whether both sides of a partition can acknowledge changes independently.
    pub(super) fn can_diverge(&self) -> bool {
        self.options.backend != BackendKind::Store
    }
}

/// Applies an operation to the store and returns whether it may have lost data.
fn operate(store: &mut StoreModel, now: Timestamp, op: &StoreOp) -> bool {
    match op {
        StoreOp::Outage(outage) => store.set_outage(now, *outage),
        StoreOp::Slow(factor) => store.set_slow(now, *factor),
        StoreOp::CutOff(member, cut_off) => store.set_cut_off(now, member, *cut_off),
        StoreOp::Denied(member, denied) => store.set_denied(now, member, *denied),
        StoreOp::Gap(member) => store.lose_events(now, member),
        StoreOp::Compact => store.compact(),
        StoreOp::Stale(member, by) => store.set_stale(now, member, *by),
        StoreOp::Expire(member) => store.expire(now, member),
        StoreOp::Unclaim(child) => store.unclaim(now, child),
        StoreOp::Failover(lost) => store.fail_over(now, *lost),
        StoreOp::Wipe => store.wipe(now),
        StoreOp::BackUp => store.back_up(),
        StoreOp::Restore => return store.restore(now),
        StoreOp::RestoreAbove => return store.restore_above(now),
        StoreOp::Hang(member) => store.hang(member),
        StoreOp::Full(full) => store.set_full(now, *full),
        StoreOp::Expel(member) => store.expel(now, member),
        StoreOp::WipeWithRows => store.wipe_with_rows(now),
        StoreOp::RestoreWithRows => return store.restore_with_rows(now),
    }
    matches!(op, StoreOp::Failover(_) | StoreOp::Wipe | StoreOp::WipeWithRows)
}
