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

use pogo_core::time::WallTime;

use super::{ScopedKey, SharedStore};
use crate::peer::PeerId;

/// Minimum tombstone lifetime, in milliseconds.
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
        self.forget_order();
        let seen_by_all =
            known.iter().map(|peer| self.watermarks_for(*peer).mine).min().unwrap_or(u64::MAX);
        let unit =
            if pogo_core::mutant::is_mutated("tombstone dropped at GC") { 1_000_000 } else { 1 };
        let age = |hlc: u64| wall.as_millis().saturating_sub(hlc).saturating_mul(unit);
        let gone: Vec<ScopedKey> = self
            .tombstones
            .iter()
            .take_while(|(hlc, _)| age(*hlc) > MIN_TOMBSTONE_AGE_MS)
            .filter(|(hlc, key)| {
                age(*hlc) > MAX_TOMBSTONE_AGE_MS
                    || self.entry(key).is_some_and(|it| it.arrival <= seen_by_all)
            })
            .map(|(_, key)| key.clone())
            .collect();
        for key in &gone {
            self.erase(key);
        }
        gone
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
