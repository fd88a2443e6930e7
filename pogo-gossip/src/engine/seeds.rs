//! Tracks seed addresses and retries them to discover peers.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use pogo_core::membership::Backoff;

use super::{DialError, Engine, Output, Target, bootstrap::Bootstrap, timers::Timer};
use crate::peer::{Address, Life, PeerId};

/// Interval between dials of a seed that has never responded. Retries never stop (R12).
const SEED_INTERVAL: Duration = Duration::from_secs(10);

/// Initial delay before resolving the seeds again. It is short because members often start
/// together.
const INITIAL_LOOKUP_DELAY: Duration = Duration::from_millis(500);

/// Dial results per seed, keyed by the index in [`Target::Seed`].
#[derive(Debug)]
pub(super) struct Seeds {
    /// The last peer reached at each seed, which may be this peer.
    seen: BTreeMap<usize, PeerId>,
    /// The last dial error of each seed.
    errors: BTreeMap<usize, DialError>,
    /// Seeds with at least one completed dial attempt.
    tried: BTreeSet<usize>,
    /// Backoff between seed lookups.
    pause: Backoff,
}

impl Default for Seeds {
    fn default() -> Self {
        Self {
            seen: BTreeMap::new(),
            errors: BTreeMap::new(),
            tried: BTreeSet::new(),
            pause: Backoff::new(INITIAL_LOOKUP_DELAY, SEED_INTERVAL),
        }
    }
}

impl Seeds {
    /// Records that `peer` responded at `seed`.
    pub(super) fn found(&mut self, seed: usize, peer: PeerId) {
        self.seen.insert(seed, peer);
        self.tried.insert(seed);
        self.errors.remove(&seed);
    }

    /// Records a failed dial of `seed`.
    pub(super) fn missed(&mut self, seed: usize, error: &DialError) {
        self.tried.insert(seed);
        self.errors.insert(seed, error.clone());
    }

    pub(super) fn has_tried(&self, seed: usize) -> bool {
        self.tried.contains(&seed)
    }

    pub(super) fn has_seen(&self, seed: usize) -> bool {
        self.seen.contains_key(&seed)
    }

    pub(super) fn error(&self, seed: usize) -> Option<&DialError> {
        self.errors.get(&seed)
    }
}

impl<A: Address> Engine<A> {
    /// Redials the seeds that led to a departed peer. If all seeds are replaced at once, the new
    /// processes have no other way to find the cluster.
    pub(super) fn redial_seeds_of(&mut self, peer: PeerId) {
        let seen = self.seeds.seen.iter().filter(|(_, it)| **it == peer);
        let seeds: Vec<usize> = seen.map(|(seed, _)| *seed).collect();
        for seed in seeds {
            self.on_seed_lost(seed);
            self.dial_again(Some(Target::Seed(seed)));
        }
        self.schedule_rediscovery();
    }

    /// Returns whether the peer last reached at `seed` is still alive.
    pub(super) fn has_found(&self, seed: usize) -> bool {
        let peer = self.seeds.seen.get(&seed);
        peer.is_some_and(|peer| *peer == self.config.me || self.is_alive(*peer))
    }

    /// Returns the delay before redialling an unresponsive seed.
    pub(super) fn seed_pause(&mut self, seed: usize) -> Duration {
        if self.bootstrap.is_done() && !self.seeds.has_seen(seed) {
            SEED_INTERVAL
        } else {
            let pause = self.next_backoff(Target::Seed(seed), Duration::from_secs(1));
            self.hasten_redial(seed, pause)
        }
    }

    /// Resolves and dials the seeds again while this peer is alone or a peer has failed. A DNS name
    /// may resolve to new peers by now (R12).
    pub(super) fn rediscover(&mut self) {
        if matches!(self.bootstrap, Bootstrap::Idle) || self.has_left() || !self.misses_others() {
            return self.seeds.pause.reset();
        }
        for target in (0..self.config.seeds).map(Target::Seed) {
            // Respect a pending backoff.
            let waits = self.timers.is_armed(Timer::Dial(target.clone()));
            if !waits && self.dials.dialling.insert(target.clone()) {
                self.emit(Output::Dial(target));
            }
        }
        self.schedule_rediscovery();
    }

    /// Schedules the next seed lookup unless one is pending.
    pub(super) fn schedule_rediscovery(&mut self) {
        if self.config.seeds > 0 && !self.timers.is_armed(Timer::Seeds) {
            let pause = self.seeds.pause.next_delay(self.rng.next_u64());
            self.timers.arm(Timer::Seeds, self.now.mono + pause);
        }
    }

    /// Returns whether to keep searching. Beyond a full mesh, searching would open too many links.
    fn misses_others(&self) -> bool {
        let misses_one = || self.swim.peers().any(|it| it.life == Life::Dead);
        self.alive().next().is_none()
            || (self.is_mesh()
                && misses_one()
                && !pogo_core::mutant::is_mutated("only the lonely look for more"))
    }
}
