//! The engine's interface for saving and restoring shared records and the addresses of peers.
//!
//! Records are restored before any peer connects. Outdated ones are then corrected by
//! last-writer-wins merging (R2) and by the markers left from collected tombstones (R19).

use super::{Engine, bootstrap::Members};
use crate::{
    peer::Address,
    shared_records::{Change, Page, ScopedKey, SharedStore},
};

impl<A: Address> Engine<A> {
    /// Restores records loaded from disk. Must be called before the first input.
    pub fn bring_back(&mut self, records: SharedStore) {
        self.bootstrap.set_restored(!records.is_empty());
        self.has_disk = true;
        self.shared = records;
        self.shared.mark_restored();
    }

    /// Keeps a non-voter without a data directory from counting as a durable replica. It relies on the voters' disks.
    pub(super) fn review_storage(&mut self) {
        let lacks_disk = self.local_members() == Members::WithoutStorage && !self.accepts_loss;
        self.writes.set_lacks_disk(lacks_disk);
    }

    /// Enables or disables change tracking for shared records.
    pub fn note_changes(&mut self, on: bool) {
        self.shared.note_changes(on);
    }

    /// Records whether the disk is failing. This peer then does not count as a durable replica.
    #[cfg(any(test, feature = "runtime"))]
    pub(crate) const fn set_disk_failing(&mut self, is_failing: bool) {
        self.writes.set_disk_failing(is_failing);
        self.voters.needs_review = true;
    }

    /// Returns the number of a candidate's request to make all changes so far durable, if one is open (R42).
    #[cfg(any(test, feature = "runtime"))]
    pub(crate) fn requested_flush(&self) -> Option<u64> {
        let flushes = &self.voters.flushes;
        (flushes.completed? < flushes.requested).then_some(flushes.requested)
    }

    /// Completes the requests up to `number`. Until the first call, every change counts as durable at once.
    #[cfg(any(test, feature = "runtime"))]
    pub(crate) fn complete_flush(&mut self, number: u64) {
        self.voters.flushes.completed = Some(number);
        if number > 0 {
            self.env.timers.arm(super::Timer::Voters, self.env.now.mono);
        }
    }

    /// Returns the changes since the last call. They cover every write acknowledged by outputs so
    /// far.
    pub fn take_changes(&mut self) -> Vec<Change> {
        self.shared.take_changes()
    }

    /// Returns the markers of collected tombstones, which form the first part of a snapshot.
    pub fn graves(&self) -> Vec<Change> {
        self.shared.graves()
    }

    /// Returns the snapshot page that follows the key `after`, in key order.
    pub fn page(&self, after: Option<&ScopedKey>) -> Page {
        self.shared.page(after)
    }
}

#[cfg(feature = "runtime")]
impl<A: Address> Engine<A> {
    /// Sets the names by which the log refers to the configured seeds.
    pub(crate) fn name_seeds(&mut self, names: Vec<String>) {
        self.dialler.name_seeds(names);
    }

    /// Returns whether a record has been replaced or removed since the last call, or in the restored log.
    pub(crate) fn take_obsolete(&mut self) -> bool {
        self.shared.take_obsolete()
    }

    /// Frees what [`page`](Self::page) has needed, after the last page.
    pub(crate) fn end_of_pages(&mut self) {
        self.shared.end_of_pages();
    }
}

#[cfg(any(test, feature = "runtime"))]
impl<A: Address> Engine<A> {
    /// Enables the search for former peers, with the `addresses` that the previous process saved.
    /// Must be called before the first input.
    pub(crate) fn look_for_former_peers(&mut self, addresses: Vec<String>, has_fixed_port: bool) {
        self.dialler.look_for_former_peers(addresses, has_fixed_port);
    }

    /// Returns the saved address that the index `seed` refers to, unless it is a configured seed.
    pub(crate) fn former_peer(&self, seed: usize) -> Option<&str> {
        self.dialler.seeds().former_peer(seed)
    }

    /// Returns the peers to dial after a restart.
    pub(crate) fn peers_to_save(&self) -> Vec<&A> {
        super::dialling::peers_to_save(&self.swim)
    }
}
