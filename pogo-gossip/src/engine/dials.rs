//! Chooses which peers to connect to and retries with backoff.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use pogo_core::membership::Backoff;
use xxhash_rust::xxh3::xxh3_64;

use super::{DialError, Engine, Output, Target, timers::Timer};
use crate::{
    LOG,
    message::Hello,
    peer::{Address, Life, PeerId, Update},
};

/// Number of neighbours that each peer dials when the cluster is too large for a full mesh.
const SPARSE_NEIGHBOURS: usize = 4;
/// Interval between redials when the cluster is not a full mesh.
pub(super) const SPARSE_DIAL_INTERVAL: Duration = Duration::from_secs(1);
/// Initial retry delay. It is short because the OS may close a killed process's connections
/// slightly before it starts refusing new ones.
const INITIAL_BACKOFF: Duration = Duration::from_millis(5);

/// State of pending and scheduled connection attempts.
#[derive(Debug)]
pub(super) struct Dials<A> {
    pub(super) dialling: BTreeSet<Target<A>>,
    backoffs: BTreeMap<Target<A>, Backoff>,
    /// Backoff for peers whose recent links closed soon after opening.
    flaps: BTreeMap<PeerId, Backoff>,
    /// Peers whose link closed and has not been restored. A refused dial may prove that they
    /// failed.
    pub(super) disconnected: BTreeSet<PeerId>,
}

impl<A> Default for Dials<A> {
    fn default() -> Self {
        Self {
            dialling: BTreeSet::new(),
            backoffs: BTreeMap::new(),
            flaps: BTreeMap::new(),
            disconnected: BTreeSet::new(),
        }
    }
}

impl<A: Address> Engine<A> {
    /// Handles a successful dial. Any other peer recorded at the dialled address must be dead.
    pub(super) fn on_dial_succeeded(&mut self, dialled: Option<&Target<A>>, hello: &Hello<A>) {
        match dialled {
            Some(Target::Seed(seed)) => {
                self.seeds.found(*seed, hello.peer);
                self.dials.backoffs.remove(&Target::Seed(*seed));
            }
            Some(target @ Target::Peer(addr)) => {
                self.dials.backoffs.remove(target);
                let has_addr = |it: &&Update<A>| it.addr == *addr && it.peer != hello.peer;
                let former: Vec<_> = self.swim.peers().filter(has_addr).map(|it| it.peer).collect();
                for peer in former {
                    self.swim.proof_of_death(self.now.mono, peer);
                }
            }
            None => {}
        }
    }

    /// Dials `peer` if it is a neighbour and has no link.
    pub(super) fn link_to(&mut self, peer: PeerId) {
        if self.links.to(peer).is_some() || !self.is_neighbour(peer) {
            return;
        }
        let Some(addr) = self.swim.peer(peer).map(|it| it.addr.clone()) else { return };
        self.dial(Target::Peer(addr));
    }

    /// Reconnects to a peer whose last link lasted for `uptime`. Backs off if its links keep
    /// flapping.
    pub(super) fn reconnect(&mut self, peer: PeerId, uptime: Duration) {
        let longest = self.config.timing.redial;
        if uptime >= longest {
            self.dials.flaps.remove(&peer);
            return self.link_to(peer);
        }
        let random = self.rng.next_u64();
        let flaps =
            self.dials.flaps.entry(peer).or_insert_with(|| Backoff::new(INITIAL_BACKOFF, longest));
        let is_first = flaps.tries() == 0;
        let pause = flaps.next_delay(random);
        if is_first || pogo_core::mutant::is_mutated("flapping link is dialled at once") {
            self.link_to(peer);
        } else if let Some(addr) = self.swim.peer(peer).map(|it| it.addr.clone()) {
            self.timers.arm(Timer::Dial(Target::Peer(addr)), self.now.mono + pause);
        }
    }

    /// Connects to a newly discovered peer. The lower id dials first, to avoid duplicate links.
    pub(super) fn connect_to_new_peer(&mut self, peer: PeerId) {
        if self.config.me < peer || !self.is_neighbour(peer) {
            return self.link_to(peer);
        }
        if let Some(addr) = self.swim.peer(peer).map(|it| it.addr.clone()) {
            let at = self.now.mono + self.config.timing.probe_interval;
            self.timers.arm(Timer::Dial(Target::Peer(addr)), at);
        }
    }

    /// Closes the links to a failed peer and redials it until it responds. After a partition, the
    /// old connections would stay stalled for a long time.
    pub(super) fn redial_failed_peer(&mut self, peer: PeerId) {
        self.close_links(peer);
        if let Some(update) = self.swim.peer(peer) {
            self.dial_again(Some(Target::Peer(update.addr.clone())));
        }
    }

    /// Returns whether this peer should maintain a link to `peer`.
    fn is_neighbour(&self, peer: PeerId) -> bool {
        if self.is_mesh()
            || self.view.chosen_voters(self.config.mesh).is_some_and(|it| it.contains(&peer))
        {
            return true;
        }
        let mine = self.distance(peer);
        self.alive().filter(|other| self.distance(*other) < mine).count() < SPARSE_NEIGHBOURS
    }

    /// Returns a pseudorandom distance to `other`, so that each peer picks different neighbours.
    pub(super) fn distance(&self, other: PeerId) -> (u64, PeerId) {
        let (low, high) = (self.config.me.min(other), self.config.me.max(other));
        let mut bytes = [0; 32];
        let (first, second) = bytes.split_at_mut(16);
        first.copy_from_slice(&low.bits().to_le_bytes());
        second.copy_from_slice(&high.bits().to_le_bytes());
        (xxh3_64(&bytes), other)
    }

    /// Dials any missing neighbours. The neighbour set changes as peers come and go.
    pub(super) fn keep_neighbours(&mut self) {
        let mut all: Vec<_> = self.alive().map(|peer| self.distance(peer)).collect();
        if !self.is_mesh() {
            all.sort_unstable();
            // A quorum needs direct links to the voters, however many other members there are.
            let voters = self.view.chosen_voters(self.config.mesh).unwrap_or_default();
            let far = all.split_off(SPARSE_NEIGHBOURS.min(all.len()));
            all.extend(far.into_iter().filter(|(_, peer)| voters.contains(peer)));
        }
        for (_, peer) in all {
            let addr = self.swim.peer(peer).map(|it| it.addr.clone());
            // Respect a pending backoff.
            if !addr.is_some_and(|addr| self.timers.is_armed(Timer::Dial(Target::Peer(addr)))) {
                self.link_to(peer);
            }
        }
    }

    pub(super) fn dial(&mut self, target: Target<A>) {
        if !self.is_worth_dialling(&target) || !self.dials.dialling.insert(target.clone()) {
            return;
        }
        self.timers.disarm(Timer::Dial(target.clone()));
        self.emit(Output::Dial(target));
    }

    pub(super) fn is_worth_dialling(&self, target: &Target<A>) -> bool {
        match target {
            Target::Seed(seed) if self.former_seeds().contains(seed) => {
                self.is_former_peer_worth_dialling(*seed)
            }
            Target::Seed(seed) => !self.has_found(*seed),
            Target::Peer(addr) => {
                *addr != self.config.addr
                    && self.swim.peers().any(|it| {
                        it.addr == *addr
                            && it.life != Life::Left
                            && self.links.to(it.peer).is_none()
                    })
            }
        }
    }

    pub(super) fn on_dial_failed(&mut self, target: Target<A>, error: &DialError) {
        self.dials.dialling.remove(&target);
        self.no_clock_at(&target);
        let other = self.alive().next();
        if let (Target::Seed(seed), DialError::Met, Some(peer)) = (&target, error, other) {
            return self.seeds.found(*seed, peer);
        }
        match &target {
            Target::Seed(seed) => {
                tracing::debug!(target: LOG, seed, %error, "cannot connect to a seed");
                self.seeds.missed(*seed, error);
            }
            Target::Peer(addr) => self.on_missed(addr, *error == DialError::Refused),
        }
        self.dial_again(Some(target));
    }

    /// Schedules a retry with backoff.
    pub(super) fn dial_again(&mut self, target: Option<Target<A>>) {
        let waits = |target: &Target<A>| self.timers.is_armed(Timer::Dial(target.clone()));
        let Some(target) = target.filter(|target| !waits(target)) else { return };
        let delay = match &target {
            Target::Seed(seed) => self.seed_pause(*seed),
            Target::Peer(addr) if self.is_dialled_in_rotation(addr) => return,
            Target::Peer(_) if self.is_mesh() => {
                self.next_backoff(target.clone(), self.config.timing.redial)
            }
            Target::Peer(_) => SPARSE_DIAL_INTERVAL,
        };
        self.timers.arm(Timer::Dial(target), self.now.mono + delay);
    }

    pub(super) fn next_backoff(&mut self, target: Target<A>, longest: Duration) -> Duration {
        let first = longest.min(INITIAL_BACKOFF);
        let random = self.rng.next_u64();
        let backoff =
            self.dials.backoffs.entry(target).or_insert_with(|| Backoff::new(first, longest));
        backoff.next_delay(random)
    }

    /// Closes the links to a departed peer and stops dialling it.
    pub(super) fn disconnect(&mut self, peer: PeerId) {
        self.close_links(peer);
        self.dials.disconnected.remove(&peer);
        self.failed.remove(peer);
        self.dials.flaps.remove(&peer);
        if let Some(addr) = self.swim.peer(peer).map(|it| it.addr.clone()) {
            let there = Target::Peer(addr);
            self.dials.backoffs.remove(&there);
            self.timers.disarm(Timer::Dial(there));
        }
    }

    /// Runs anti-entropy more often while a live peer has no link, because its records then arrive
    /// only through other peers.
    pub(super) fn compare_soon_for_lack_of_links(&mut self) {
        if self.is_mesh() && self.alive().any(|peer| self.links.subscribed(peer).is_none()) {
            let soon = self.config.timing.compare_interval / 8;
            self.timers.arm(Timer::AntiEntropy, self.now.mono + soon);
        }
    }

    /// Clears a peer's reconnection state after receiving its `Hello`.
    pub(super) fn on_connected(&mut self, peer: PeerId) {
        self.dials.disconnected.remove(&peer);
        self.on_heard(peer);
    }
}
