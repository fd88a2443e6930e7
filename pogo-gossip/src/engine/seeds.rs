//! Seeds: where others may be found, and who was found there.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use pogo_core::membership::Backoff;

use super::{DialError, Engine, Output, Target, agenda::Timer, forming::Forming};
use crate::peer::{Address, Life, PeerId};

/// Pause between dials of seeds that were never seen, for ever (R12).
const SEED_INTERVAL: Duration = Duration::from_secs(10);

/// Pause before the seeds of a peer that misses others are looked up again, the first time: those
/// who start together are there soon.
const FIRST_LOOK: Duration = Duration::from_millis(500);

/// What is known of the seeds, by their places in the settings.
#[derive(Debug)]
pub(super) struct Seeds {
    /// Who answered last at each, this peer itself perhaps.
    seen: BTreeMap<usize, PeerId>,
    /// Why the last dial of each failed.
    errors: BTreeMap<usize, DialError>,
    /// Those that were dialled to an end at least once.
    tried: BTreeSet<usize>,
    /// Until they are looked up again.
    pause: Backoff,
}

impl Default for Seeds {
    fn default() -> Self {
        Self {
            seen: BTreeMap::new(),
            errors: BTreeMap::new(),
            tried: BTreeSet::new(),
            pause: Backoff::new(FIRST_LOOK, SEED_INTERVAL),
        }
    }
}

impl Seeds {
    /// Somebody answered there.
    pub(super) fn found(&mut self, seed: usize, peer: PeerId) {
        self.seen.insert(seed, peer);
        self.tried.insert(seed);
        self.errors.remove(&seed);
    }

    /// Nobody did.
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
    /// A seed whose peer is gone is dialled until somebody answers there: were all seeds replaced
    /// at once, the new peers there would know of nobody else.
    pub(super) fn look_for_seeds_of(&mut self, peer: PeerId) {
        let seen = self.seeds.seen.iter().filter(|(_, it)| **it == peer);
        let seeds: Vec<usize> = seen.map(|(seed, _)| *seed).collect();
        for seed in seeds {
            self.dial_again(Some(Target::Seed(seed)));
        }
        self.look_later();
    }

    /// Whether somebody who answered at a seed is still there.
    pub(super) fn has_found(&self, seed: usize) -> bool {
        let peer = self.seeds.seen.get(&seed);
        peer.is_some_and(|peer| *peer == self.config.me || self.is_alive(*peer))
    }

    /// How long to wait before a seed that did not answer is dialled again.
    pub(super) fn seed_pause(&mut self, seed: usize) -> Duration {
        if self.forming.is_done() && !self.seeds.has_seen(seed) {
            SEED_INTERVAL
        } else {
            self.next_backoff(Target::Seed(seed), Duration::from_secs(1))
        }
    }

    /// Looks whether there are others at the seeds by now. A name may stand for more than those who
    /// were found there, so it is looked up anew for as long as this peer is alone or misses one
    /// that has not left (R12).
    pub(super) fn look_for_more(&mut self) {
        if matches!(self.forming, Forming::Idle) || self.has_left() || !self.misses_others() {
            return self.seeds.pause.reset();
        }
        for target in (0..self.config.seeds).map(Target::Seed) {
            // A dial that waits has its reason.
            let waits = self.agenda.is_armed(Timer::Dial(target.clone()));
            if !waits && self.dials.dialling.insert(target.clone()) {
                self.emit(Output::Dial(target));
            }
        }
        self.look_later();
    }

    /// Sees to it that the seeds are looked up again, if need be.
    pub(super) fn look_later(&mut self) {
        if self.config.seeds > 0 && !self.agenda.is_armed(Timer::Seeds) {
            let pause = self.seeds.pause.next_delay(self.rng.next_u64());
            self.agenda.arm(Timer::Seeds, self.now.mono + pause);
        }
    }

    /// Where not everybody has a link to everybody, a look would make too many.
    fn misses_others(&self) -> bool {
        let misses_one = || self.swim.peers().any(|it| it.life == Life::Dead);
        self.alive().next().is_none()
            || (self.is_mesh()
                && misses_one()
                && !pogo_core::mutant::planted("only the lonely look for more"))
    }
}
