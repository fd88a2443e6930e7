//! Fault injection for a running [`super::MemoryBackend`].

use std::{collections::BTreeSet, ops::RangeInclusive, sync::Arc, time::Duration};

use pogo_core::{
    id::MemberName,
    time::{Now, WallTime},
};

use super::{Backup, Hub, backend::SharedHub};

/// Injects faults into one cluster and scope. Each fault takes effect immediately.
#[derive(Debug, Clone)]
pub struct Faults(Arc<SharedHub>);

impl Faults {
    pub(super) const fn new(shared_hub: Arc<SharedHub>) -> Self {
        Self(shared_hub)
    }

    /// Partitions the cluster into `groups`. Members in no group form one more side.
    ///
    /// Members on different sides declare each other failed after the detection window. Only the
    /// largest side can run strict children. A tie goes to the side with the lowest member name.
    pub fn partition(&self, groups: &[BTreeSet<MemberName>]) {
        self.with(|hub, now| hub.partition(now, groups));
    }

    /// Heals a partition. The sides exchange missed updates, and duplicate instances are stopped.
    pub fn heal(&self) {
        self.with(Hub::heal);
    }

    /// Forcibly ends a live member's session. Other members see it fail, and it rejoins.
    pub fn evict(&self, member: &MemberName) {
        self.with(|hub, now| hub.evict(now, member));
    }

    /// Erases all data and ends every session. Members restore the records that they know when they
    /// rejoin. Fencing tokens keep increasing.
    pub fn wipe(&self) {
        self.with(Hub::wipe);
    }

    /// Returns a copy of the shared records, such as child specs, for
    /// [`roll_back`](Self::roll_back).
    pub fn backup(&self) -> Backup {
        self.with(|hub, _| hub.backup())
    }

    /// Restores the shared records from a backup. Sessions stay open.
    pub fn roll_back(&self, backup: &Backup) {
        self.with(|hub, now| hub.roll_back(now, backup));
    }

    /// Drops a member's undelivered events and sends it a snapshot instead.
    pub fn lose_events(&self, member: &MemberName) {
        self.with(|hub, now| hub.lose_events(now, member));
    }

    /// Sets the delivery delay of future events.
    pub fn set_delay(&self, delay: &RangeInclusive<Duration>) {
        self.with(|hub, _| hub.set_delay(delay));
    }

    /// Starts or ends a backend outage. During it, all requests fail and no member is declared
    /// failed.
    pub fn set_outage(&self, outage: bool) {
        self.with(|hub, now| hub.set_outage(now, outage));
    }

    /// Isolates a member, or reconnects it. After the detection window, other members take over its
    /// children. It learns this when it reconnects.
    pub fn set_member_outage(&self, member: &MemberName, outage: bool) {
        self.with(|hub, now| hub.set_member_outage(now, member, outage));
    }

    fn with<T>(&self, act: impl FnOnce(&mut Hub, Now) -> T) -> T {
        self.0.with(WallTime::default(), act)
    }
}
