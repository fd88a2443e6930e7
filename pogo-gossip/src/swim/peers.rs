//! The table of known peers and their probe order.

use std::{
    collections::BTreeMap,
    ops::Bound::{Excluded, Unbounded},
};

use pogo_core::random::Rng;

use crate::peer::{Address, Life, PeerId, Update};

/// Number of a suspect's ring predecessors that probe it themselves.
const WATCHERS: usize = 3;

/// Returns whether `new` overrides `held`. The higher incarnation number wins, and the worse state
/// breaks ties. `Left` always wins, because only the peer itself announces it.
pub(super) fn supersedes<A>(new: &Update<A>, held: &Update<A>) -> bool {
    if held.life == Life::Left || new.life == Life::Left {
        return held.life != new.life && new.life == Life::Left;
    }
    (new.refutation, new.life) > (held.refutation, held.life)
}

/// Returns whether the state is alive or suspect.
pub(super) const fn is_living(life: Life) -> bool {
    matches!(life, Life::Alive | Life::Suspect)
}

/// The other peers.
#[derive(Debug)]
pub(super) struct Peers<A> {
    held: BTreeMap<PeerId, Update<A>>,
    /// Live peers in shuffled probe order.
    order: Vec<PeerId>,
    /// Index in `order` of the next peer to probe.
    turn: usize,
}

impl<A> Default for Peers<A> {
    fn default() -> Self {
        Self { held: BTreeMap::new(), order: Vec::new(), turn: 0 }
    }
}

impl<A: Address> Peers<A> {
    pub(super) fn get(&self, peer: PeerId) -> Option<&Update<A>> {
        self.held.get(&peer)
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &Update<A>> {
        self.held.values()
    }

    pub(super) fn living(&self) -> usize {
        self.order.len()
    }

    pub(super) fn living_ids(&self) -> &[PeerId] {
        &self.order
    }

    /// Stores a peer's state and updates the probe order.
    pub(super) fn store(&mut self, update: Update<A>, rng: &mut Rng) {
        let peer = update.peer;
        let life = update.life;
        let before = self.held.insert(peer, update);
        let was_living = before.is_some_and(|before| is_living(before.life));
        match (was_living, is_living(life)) {
            (false, true) => {
                let place = rng.below(self.order.len() + 1);
                self.order.insert(place, peer);
                if place < self.turn {
                    self.turn += 1;
                }
            }
            (true, false) => {
                if let Some(place) = self.order.iter().position(|it| *it == peer) {
                    self.order.remove(place);
                    if place < self.turn {
                        self.turn -= 1;
                    }
                }
            }
            (true, true) | (false, false) => {}
        }
    }

    /// Removes `peer` if it has failed or left. Returns whether it was removed.
    pub(super) fn forget(&mut self, peer: PeerId) -> bool {
        let gone = self.held.get(&peer).is_some_and(|held| !is_living(held.life));
        if gone {
            self.held.remove(&peer);
        }
        gone
    }

    /// Returns the next live peer in round-robin order, reshuffling after each round.
    pub(super) fn next_in_turn(&mut self, rng: &mut Rng) -> Option<Update<A>> {
        if self.turn >= self.order.len() {
            self.turn = 0;
            for last in (1..self.order.len()).rev() {
                self.order.swap(last, rng.below(last + 1));
            }
        }
        let peer = self.order.get(self.turn)?;
        self.turn += 1;
        self.held.get(peer).cloned()
    }

    /// Returns the first unsuspected live peer after `of` in the ring of ids.
    pub(super) fn successor(&self, of: PeerId) -> Option<Update<A>> {
        self.held
            .range((Excluded(of), Unbounded))
            .chain(self.held.range(..of))
            .map(|(_, held)| held)
            .find(|held| held.life == Life::Alive)
            .cloned()
    }

    /// Returns whether `me` is one of the nearest live predecessors of `suspect` in the ring.
    pub(super) fn is_watcher(&self, me: PeerId, suspect: PeerId) -> bool {
        let wrapped = if me < suspect { None } else { Some(self.held.range(..suspect)) };
        let first = if me < suspect {
            self.held.range(me..suspect)
        } else {
            self.held.range((Excluded(me), Unbounded))
        };
        first
            .chain(wrapped.into_iter().flatten())
            .filter(|(_, held)| held.life == Life::Alive)
            .take(WATCHERS)
            .count()
            < WATCHERS
    }

    /// Returns up to `count` live peers other than `not`, from a random offset in the shuffled
    /// order.
    pub(super) fn sample(
        &self,
        count: usize,
        not: Option<PeerId>,
        rng: &mut Rng,
    ) -> Vec<Update<A>> {
        let start = rng.below(self.order.len());
        let (before, after) = self.order.split_at(start);
        let chosen = after.iter().chain(before).filter(|peer| Some(**peer) != not);
        chosen.filter_map(|peer| self.held.get(peer)).take(count).cloned().collect()
    }
}
