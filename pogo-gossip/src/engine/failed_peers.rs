//! Bounds the cost of failed peers, however many there are (R12).
//!
//! A failed peer may only be partitioned, so it is redialled for a long time. The few most recent
//! failures are redialled at the full rate. All others share one timer and are dialled in rotation.
//! One successful dial heals a partition, because the `Hello` exchange makes every peer on both
//! sides refute its failure.

use std::{collections::VecDeque, time::Duration};

use pogo_core::time::Timestamp;

use super::{Engine, Target, dials::SPARSE_DIAL_INTERVAL, timers::Timer};
use crate::peer::{Address, Life, PeerId};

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
    /// Removes a peer that returned, left or was forgotten.
    pub(super) fn remove(&mut self, peer: PeerId) {
        self.recent.retain(|it| *it != peer);
        self.rotation.retain(|it| it.peer != peer);
    }
}

impl<A: Address> Engine<A> {
    /// Returns whether no peer at `addr` is alive or suspected.
    pub(crate) fn has_no_live_peer_at(&self, addr: &A) -> bool {
        !self.swim.peers().any(|it| it.addr == *addr && it.life < Life::Dead)
    }

    /// Registers a failed peer. A failure from before this process joined does not count as recent,
    /// so a restart does not raise the dial rate.
    pub(super) fn track_failure(&mut self, peer: PeerId, before: Option<Life>) {
        if before == Some(Life::Dead) {
            return;
        }
        // Each peer uses a different order, so that together they cover the failed peers quickly.
        let (hash, _) = self.distance(peer);
        let index = usize::try_from(hash % (self.failed.rotation.len() as u64 + 1)).unwrap_or(0);
        self.failed.rotation.insert(index, Entry { peer, not_before: None });
        if before.is_some() {
            self.failed.recent.push_front(peer);
        }
        if let Some(oldest) = self.failed.recent.get(RETAINED_PEERS).copied() {
            self.expire_records(oldest);
            self.slow_down_dials(oldest);
        }
        self.schedule_rotation();
    }

    /// Slows down redialling of a failed peer whose records have been dropped.
    pub(super) fn slow_down_dials(&mut self, peer: PeerId) {
        self.failed.recent.retain(|it| *it != peer);
        if let Some(entry) = self.failed.rotation.iter_mut().find(|it| it.peer == peer) {
            entry.not_before = Some(self.now.mono);
        }
    }

    /// Returns whether `addr` is dialled only in rotation, rather than retried with backoff.
    pub(super) fn is_dialled_in_rotation(&self, addr: &A) -> bool {
        let mut newest = self.failed.recent.iter().take(FULL_RATE_PEERS);
        let is_recent = newest.any(|peer| self.swim.peer(*peer).is_some_and(|it| it.addr == *addr));
        self.has_no_live_peer_at(addr) && !(is_recent && self.is_mesh())
    }

    /// Dials the next failed peer that is due and has no retry of its own.
    pub(super) fn dial_next_failed_peer(&mut self) {
        self.schedule_rotation();
        let now = self.now.mono;
        let next = self.failed.rotation.iter().enumerate().find_map(|(index, entry)| {
            let target = Target::Peer(self.swim.peer(entry.peer)?.addr.clone());
            let is_due = entry.not_before.is_none_or(|at| at <= now)
                && !self.dials.dialling.contains(&target)
                && !self.timers.is_armed(Timer::Dial(target.clone()))
                && self.is_worth_dialling(&target);
            is_due.then_some((index, target))
        });
        let Some((index, target)) = next else { return };
        self.failed.rotation.rotate_left(index + 1);
        if let Some(Entry { not_before: Some(at), .. }) = self.failed.rotation.back_mut() {
            *at = now + EXPIRED_PEER_DIAL_INTERVAL;
        }
        self.dial(target);
    }

    fn schedule_rotation(&mut self) {
        if !self.failed.rotation.is_empty() && !self.timers.is_armed(Timer::Rotation) {
            let interval =
                if self.is_mesh() { self.config.timing.redial } else { SPARSE_DIAL_INTERVAL };
            self.timers.arm(Timer::Rotation, self.now.mono + interval);
        }
    }
}
