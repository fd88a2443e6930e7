//! Bounds the cost of failed peers, however many there are (R12).
//!
//! A failed peer may only be partitioned, so it is redialled for a long time. The few most recent
//! failures are redialled at the full rate. All others share one timer and are dialled in rotation.
//! One successful dial heals a partition, because the `Hello` exchange makes every peer on both
//! sides refute its failure.

use std::{collections::VecDeque, time::Duration};

use pogo_core::time::Timestamp;

use crate::{
    engine::topology::distance,
    peer::{Address, PeerId},
    swim::Swim,
};

/// Number of the most recently failed peers that are redialled at the full rate.
const FULL_RATE_PEERS: usize = 3;
/// Number of the most recently failed peers whose owned records are retained.
const RETAINED_PEERS: usize = 16;
/// Minimum interval between dials of a peer whose records are no longer retained.
const EXPIRED_PEER_DIAL_INTERVAL: Duration = Duration::from_secs(10);

/// The peers that are currently declared failed.
#[derive(Debug, Default)]
pub(super) struct FailedPeers {
    /// Peers that this process saw fail and whose records it retains, newest first.
    recent: VecDeque<PeerId>,
    /// All failed peers, in the order in which to dial them.
    rotation: VecDeque<Entry>,
}

#[derive(Debug)]
struct Entry {
    peer: PeerId,
    /// The earliest time for the next dial, once the peer's records have expired.
    not_before: Option<Timestamp>,
}

impl FailedPeers {
    /// Adds a failed peer. One that was not known before its failure does not count as recent, so a
    /// restart does not raise the dial rate.
    pub(super) fn insert(&mut self, peer: PeerId, was_known: bool, me: PeerId) {
        // Each peer uses a different order, so that together they cover the failed peers quickly.
        let (hash, _) = distance(me, peer);
        let index = usize::try_from(hash % (self.rotation.len() as u64 + 1)).unwrap_or(0);
        self.rotation.insert(index, Entry { peer, not_before: None });
        if was_known {
            self.recent.push_front(peer);
        }
    }

    /// Removes a peer that returned, left or was forgotten.
    pub(super) fn remove(&mut self, peer: PeerId) {
        self.recent.retain(|recent| *recent != peer);
        self.rotation.retain(|entry| entry.peer != peer);
    }

    /// Limits the dial rate of a peer whose records are no longer retained.
    pub(super) fn slow_down(&mut self, peer: PeerId, now: Timestamp) {
        self.recent.retain(|recent| *recent != peer);
        if let Some(entry) = self.rotation.iter_mut().find(|entry| entry.peer == peer) {
            entry.not_before = Some(now);
        }
    }

    /// Moves the peer at `index`, which is being dialled, and those before it to the back.
    pub(super) fn rotate_past(&mut self, index: usize, now: Timestamp) {
        self.rotation.rotate_left(index + 1);
        if let Some(Entry { not_before: Some(at), .. }) = self.rotation.back_mut() {
            *at = now + EXPIRED_PEER_DIAL_INTERVAL;
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.rotation.is_empty()
    }

    /// Returns the peer that newer failures have pushed out of the retained ones.
    pub(super) fn beyond_retention(&self) -> Option<PeerId> {
        self.recent.get(RETAINED_PEERS).copied()
    }

    /// Returns the peers that may be dialled at `now`, with their indexes in the rotation.
    pub(super) fn due(&self, now: Timestamp) -> impl Iterator<Item = (usize, PeerId)> {
        let entries = self.rotation.iter().enumerate();
        let due = entries.filter(move |(_, entry)| entry.not_before.is_none_or(|at| at <= now));
        due.map(|(index, entry)| (index, entry.peer))
    }

    /// Returns whether `addr` is dialled only in rotation, rather than retried with backoff.
    pub(super) fn is_dialled_in_rotation<A: Address>(&self, addr: &A, swim: &Swim<A>) -> bool {
        let mut newest = self.recent.iter().take(FULL_RATE_PEERS);
        let is_recent = newest.any(|peer| swim.addr_of(*peer) == Some(addr));
        !(swim.has_live_peer_at(addr) || (is_recent && swim.is_mesh()))
    }
}
