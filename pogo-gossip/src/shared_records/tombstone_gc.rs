//! Tombstone garbage collection (R19), and detection of deletions whose tombstones are gone.
//!
//! Each replica numbers records in order of arrival. When two replicas are found equal, each stores
//! both sides' latest numbers as watermarks. A key listing carries the sender's watermark for the
//! receiver. If a record is missing from the listing and arrived at or before that watermark, the
//! sender once had it and has deleted it. A newer record simply has not reached the sender. The
//! watermark travels with the listing, so a delayed listing is harmless.
//!
//! Watermarks advance only when the root hashes match, because a record that was merely sent may
//! have been lost.

use pogo_core::{id::Scope, record::Stamp, time::WallTime};

use super::{ScopedKey, SharedStore, store::Entry};
use crate::peer::PeerId;

/// Minimum lifetime in milliseconds of a tombstone in a scope without a local supervisor.
const MIN_TOMBSTONE_AGE_MS: u64 = 24 * 60 * 60 * 1000;

/// Age in milliseconds after which a tombstone is collected even if some peers have not seen it.
const MAX_TOMBSTONE_AGE_MS: u64 = 7 * MIN_TOMBSTONE_AGE_MS;

/// The arrival numbers of two replicas when they were last found equal.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Watermarks {
    /// The peer had all local records up to this local arrival number.
    pub(super) mine: u64,
    /// This replica had all of the peer's records up to this arrival number of the peer.
    pub(super) theirs: u64,
}

impl SharedStore {
    /// Removes the tombstones that are a day old and seen by all peers, or a week old (R19).
    /// Returns their keys.
    ///
    /// `known` lists the other peers, including failed ones that may still return.
    pub fn collect(&mut self, wall: WallTime, known: &[PeerId]) -> Vec<ScopedKey> {
        self.collect_unsupervised(wall, known, |_| false)
    }

    /// Like [`collect`](Self::collect), but always waits a week in supervised scopes. Their
    /// supervisors apply the configured retention.
    pub(crate) fn collect_unsupervised(
        &mut self,
        wall: WallTime,
        known: &[PeerId],
        is_supervised: impl Fn(&Scope) -> bool,
    ) -> Vec<ScopedKey> {
        self.forget_order();
        let seen_by_all = self.seen_by_all(known);
        let unit =
            if pogo_core::mutant::is_mutated("tombstone dropped at GC") { 1_000_000 } else { 1 };
        // This runs rarely, and an index would nearly double the memory of a tombstone.
        let tombstones =
            self.entries().filter(|it| it.record.value.is_none() && !it.record.is_permanent());
        let expired = tombstones.filter(|it| {
            let age = age(wall, it.record.stamp).saturating_mul(unit);
            age > MAX_TOMBSTONE_AGE_MS
                || (age > MIN_TOMBSTONE_AGE_MS
                    && it.arrival <= seen_by_all
                    && !is_supervised(&it.scope))
        });
        let mut gone: Vec<ScopedKey> = expired.map(Entry::to_key).collect();
        gone.sort_unstable();
        for key in &gone {
            self.erase(key);
        }
        gone
    }

    /// Removes the record if it has this stamp, and is a week old or seen by all peers. Returns
    /// whether it did.
    pub(crate) fn collect_record(
        &mut self,
        key: &ScopedKey,
        stamp: Stamp,
        wall: WallTime,
        seen_by_all: u64,
    ) -> bool {
        let entry = self.entry(key).filter(|it| it.record.stamp == stamp);
        let is_due = entry
            .is_some_and(|it| it.arrival <= seen_by_all || age(wall, stamp) > MAX_TOMBSTONE_AGE_MS);
        if is_due {
            self.erase(key);
        }
        is_due
    }

    /// Returns the arrival number up to which all these peers have had the local records.
    pub(crate) fn seen_by_all(&self, known: &[PeerId]) -> u64 {
        known.iter().map(|peer| self.watermarks_for(*peer).mine).min().unwrap_or(u64::MAX)
    }

    /// Drops the sync watermarks of a peer that will not return.
    pub fn forget(&mut self, peer: PeerId) {
        self.watermarks.remove(&peer);
    }

    pub(super) fn watermarks_for(&self, peer: PeerId) -> Watermarks {
        self.watermarks.get(&peer).copied().unwrap_or_default()
    }

    /// Records that both replicas were equal at these arrival numbers.
    pub(super) fn found_equal(&mut self, peer: PeerId, mine: u64, theirs: u64) {
        let watermarks = self.watermarks.entry(peer).or_default();
        watermarks.mine = watermarks.mine.max(mine);
        watermarks.theirs = watermarks.theirs.max(theirs);
    }
}

/// Returns the milliseconds since a record was written.
fn age(wall: WallTime, stamp: Stamp) -> u64 {
    wall.as_millis().saturating_sub(stamp.version.written_at())
}
