//! Chooses which peers and seeds to connect to, and retries with backoff.

mod failed_peers;
mod seeds;
#[cfg(test)]
mod tests;

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use pogo_core::{membership::Backoff, random::Rng, time::Timestamp};

pub(super) use self::seeds::Seeds;
#[cfg(any(test, feature = "runtime"))]
pub(super) use self::seeds::peers_to_save;
use self::{failed_peers::FailedPeers, seeds::SEED_INTERVAL};
use super::{DialError, Output, Target, env::Env, timers::Timer, topology::Topology};
use crate::{
    LOG,
    peer::{Address, Life, PeerId},
    swim::Swim,
    timing::Timing,
};

/// Interval between redials when the cluster is not a full mesh.
const SPARSE_DIAL_INTERVAL: Duration = Duration::from_secs(1);
/// Initial retry delay. It is short because the OS may close a killed process's connections
/// slightly before it starts refusing new ones.
const INITIAL_BACKOFF: Duration = Duration::from_millis(5);

/// State of pending and scheduled connection attempts. Only this part emits [`Output::Dial`].
#[derive(Debug)]
pub(super) struct Dialler<A> {
    /// The longest backoff between dials of a peer in a full mesh.
    redial: Duration,
    /// How long the peer with the higher id waits to be dialled.
    inbound_wait: Duration,
    /// Dials that have no result yet.
    pending: BTreeSet<Target<A>>,
    backoffs: BTreeMap<Target<A>, Backoff>,
    /// Backoff for peers whose recent links closed soon after opening.
    flaps: BTreeMap<PeerId, Backoff>,
    seeds: Seeds,
    failed: FailedPeers,
}

impl<A: Address> Dialler<A> {
    /// Creates a dialler with the given number of configured seeds.
    pub(super) fn new(seeds: usize, timing: &Timing) -> Self {
        Self {
            redial: timing.redial,
            inbound_wait: timing.probe_interval,
            pending: BTreeSet::new(),
            backoffs: BTreeMap::new(),
            flaps: BTreeMap::new(),
            seeds: Seeds::new(seeds),
            failed: FailedPeers::default(),
        }
    }

    /// Enables the search for former peers, with the `addresses` that the previous process saved.
    #[cfg(any(test, feature = "runtime"))]
    pub(super) fn look_for_former_peers(&mut self, addresses: Vec<String>, has_fixed_port: bool) {
        self.seeds.add_former_peers(addresses, has_fixed_port);
    }

    #[cfg(feature = "runtime")]
    pub(super) fn name_seeds(&mut self, names: Vec<String>) {
        self.seeds.set_names(names);
    }

    /// Makes every configured seed answer again.
    pub(super) fn ask_seeds_again(&mut self, swim: &Swim<A>, env: &mut Env<A>) {
        self.seeds.forget_answers();
        for seed in self.seeds.configured() {
            self.back_off(Target::Seed(seed), swim, env);
        }
    }

    /// Dials the seeds, the former peers and the known peers, for a join that may take `within`.
    pub(super) fn discover(
        &mut self,
        within: Duration,
        topology: &Topology<'_, A>,
        env: &mut Env<A>,
    ) {
        for seed in self.seeds.configured() {
            self.dial(Target::Seed(seed), topology, env);
        }

        self.seeds.begin_wait_for_former_peers(within, env);
        for seed in self.seeds.former() {
            self.dial(Target::Seed(seed), topology, env);
        }

        self.seeds.schedule_lookup(env);
        self.link_to_all(topology, env);
    }

    /// Resolves and dials the seeds again while this peer is alone or a peer has failed. A DNS name
    /// may resolve to new peers by now (R12). `is_active` is false before a join and after a leave.
    pub(super) fn rediscover(&mut self, is_active: bool, swim: &Swim<A>, env: &mut Env<A>) {
        if !is_active || !misses_others(swim) {
            return self.seeds.reset_lookup_backoff();
        }

        for target in self.seeds.configured().map(Target::Seed) {
            // Respect a pending backoff.
            if !is_scheduled(&target, env) {
                self.force_dial(target, env);
            }
        }
        self.seeds.schedule_lookup(env);
    }

    /// Dials `target` if that may lead to a new link, and cancels its scheduled retry.
    pub(super) fn dial(&mut self, target: Target<A>, topology: &Topology<'_, A>, env: &mut Env<A>) {
        if !self.is_worth_dialling(&target, topology) || !self.pending.insert(target.clone()) {
            return;
        }
        env.timers.disarm(Timer::Dial(target.clone()));
        env.emit(Output::Dial(target));
    }

    /// Dials `target` even if it has a link, unless a dial is pending.
    pub(super) fn force_dial(&mut self, target: Target<A>, env: &mut Env<A>) {
        if self.pending.insert(target.clone()) {
            env.emit(Output::Dial(target));
        }
    }

    /// Dials every neighbour that has no link, regardless of any backoff.
    pub(super) fn link_to_all(&mut self, topology: &Topology<'_, A>, env: &mut Env<A>) {
        for peer in topology.swim.live_peers() {
            self.link_to(peer, topology, env);
        }
    }

    /// Dials any missing neighbours. The neighbour set changes as peers come and go.
    pub(super) fn keep_neighbours(&mut self, topology: &Topology<'_, A>, env: &mut Env<A>) {
        for peer in topology.neighbours() {
            // Respect a pending backoff.
            if !target_of(peer, topology.swim).is_some_and(|target| is_scheduled(&target, env)) {
                self.link_to(peer, topology, env);
            }
        }
    }

    /// Connects to a newly discovered peer. The lower id dials first, to avoid duplicate links.
    pub(super) fn connect_to_new_peer(
        &mut self,
        peer: PeerId,
        topology: &Topology<'_, A>,
        env: &mut Env<A>,
    ) {
        if topology.view.me() < peer || !topology.is_neighbour(peer) {
            return self.link_to(peer, topology, env);
        }
        if let Some(target) = target_of(peer, topology.swim) {
            env.arm_after(Timer::Dial(target), self.inbound_wait);
        }
    }

    /// Reconnects to a peer whose last link lasted for `uptime`. Backs off if its links keep
    /// flapping.
    pub(super) fn reconnect(
        &mut self,
        peer: PeerId,
        uptime: Duration,
        topology: &Topology<'_, A>,
        env: &mut Env<A>,
    ) {
        let longest = self.redial;
        if uptime >= longest {
            self.flaps.remove(&peer);
            return self.link_to(peer, topology, env);
        }

        let random = env.rng.next_u64();
        let flaps =
            self.flaps.entry(peer).or_insert_with(|| Backoff::new(INITIAL_BACKOFF, longest));
        let is_first = flaps.tries() == 0;
        let pause = flaps.next_delay(random);

        if is_first || pogo_core::mutant::is_mutated("flapping link is dialled at once") {
            self.link_to(peer, topology, env);
        } else if let Some(target) = target_of(peer, topology.swim) {
            env.arm_after(Timer::Dial(target), pause);
        }
    }

    /// Records that a dial has produced a link, whose `Hello` is still to come.
    pub(super) fn on_link_up(&mut self, target: &Target<A>) {
        self.pending.remove(target);
    }

    /// Records that `peer` has sent its `Hello` on a link to `target`.
    pub(super) fn on_reached(&mut self, target: &Target<A>, peer: PeerId) {
        if let Target::Seed(seed) = target {
            self.seeds.found(*seed, peer);
        }
        self.backoffs.remove(target);
    }

    /// Records that `target` leads to this peer, `me`.
    pub(super) fn on_reached_self(&mut self, target: &Target<A>, me: PeerId) {
        if let Target::Seed(seed) = target {
            self.seeds.found(*seed, me);
        }
    }

    /// Records a failed dial. Returns whether the target needs a [`retry`](Self::retry).
    pub(super) fn on_failed(
        &mut self,
        target: &Target<A>,
        error: &DialError,
        swim: &Swim<A>,
    ) -> bool {
        self.pending.remove(target);
        let Target::Seed(seed) = target else { return true };
        if let (DialError::Met, Some(peer)) = (error, swim.live_peers().next()) {
            self.seeds.found(*seed, peer);
            return false;
        }

        tracing::debug!(target: LOG, seed, %error, "cannot connect to a seed");
        self.seeds.missed(*seed, error);
        true
    }

    /// Schedules another dial of `target`. After bootstrap, a seed that has never responded is
    /// dialled only rarely.
    pub(super) fn retry(
        &mut self,
        target: Target<A>,
        is_bootstrapped: bool,
        swim: &Swim<A>,
        env: &mut Env<A>,
    ) {
        let is_unseen = matches!(target, Target::Seed(seed) if !self.seeds.has_seen(seed));
        if !is_bootstrapped || !is_unseen {
            self.back_off(target, swim, env);
        } else if !is_scheduled(&target, env) {
            env.arm_after(Timer::Dial(target), SEED_INTERVAL);
        }
    }

    /// Registers a failed peer. Returns an earlier failed peer whose records are no longer retained.
    pub(super) fn track_failure(
        &mut self,
        peer: PeerId,
        was_known: bool,
        me: PeerId,
        now: Timestamp,
    ) -> Option<PeerId> {
        self.failed.insert(peer, was_known, me);
        let oldest = self.failed.beyond_retention()?;
        self.failed.slow_down(oldest, now);
        Some(oldest)
    }

    /// Slows down redialling of a failed peer whose records have been dropped.
    pub(super) fn slow_down(&mut self, peer: PeerId, now: Timestamp) {
        self.failed.slow_down(peer, now);
    }

    /// Stops treating `peer` as failed.
    pub(super) fn on_alive(&mut self, peer: PeerId) {
        self.failed.remove(peer);
    }

    /// Redials a failed peer until it responds.
    pub(super) fn redial_failed_peer(&mut self, peer: PeerId, swim: &Swim<A>, env: &mut Env<A>) {
        if let Some(target) = target_of(peer, swim) {
            self.back_off(target, swim, env);
        }
    }

    /// Redials the seeds that led to a departed peer. If all seeds are replaced at once, the new
    /// processes have no other way to find the cluster.
    pub(super) fn redial_seeds_of(&mut self, peer: PeerId, swim: &Swim<A>, env: &mut Env<A>) {
        for seed in self.seeds.leading_to(peer) {
            self.seeds.on_lost(seed, env.now.mono);
            self.back_off(Target::Seed(seed), swim, env);
        }
        self.seeds.schedule_lookup(env);
    }

    /// Schedules the next dial in the rotation of failed peers, unless one is scheduled.
    pub(super) fn schedule_rotation(&self, swim: &Swim<A>, env: &mut Env<A>) {
        if !self.failed.is_empty() && !env.timers.is_armed(Timer::Rotation) {
            let interval = if swim.is_mesh() { self.redial } else { SPARSE_DIAL_INTERVAL };
            env.arm_after(Timer::Rotation, interval);
        }
    }

    /// Dials the next failed peer that is due and has no retry of its own.
    pub(super) fn dial_next_failed_peer(&mut self, topology: &Topology<'_, A>, env: &mut Env<A>) {
        self.schedule_rotation(topology.swim, env);

        let next = self.failed.due(env.now.mono).find_map(|(index, peer)| {
            let target = target_of(peer, topology.swim)?;
            let is_ready = !self.is_pending(&target)
                && !is_scheduled(&target, env)
                && self.is_worth_dialling(&target, topology);
            is_ready.then_some((index, target))
        });
        let Some((index, target)) = next else { return };

        self.failed.rotate_past(index, env.now.mono);
        self.dial(target, topology, env);
    }

    /// Stops dialling a departed peer.
    pub(super) fn forget(&mut self, peer: PeerId, swim: &Swim<A>, env: &mut Env<A>) {
        self.failed.remove(peer);
        self.flaps.remove(&peer);
        if let Some(target) = target_of(peer, swim) {
            self.backoffs.remove(&target);
            env.timers.disarm(Timer::Dial(target));
        }
    }

    pub(super) const fn seeds(&self) -> &Seeds {
        &self.seeds
    }

    /// Returns whether a dial of `target` has no result yet.
    pub(super) fn is_pending(&self, target: &Target<A>) -> bool {
        self.pending.contains(target)
    }

    /// Dials `peer` if it is a neighbour and has no link.
    fn link_to(&mut self, peer: PeerId, topology: &Topology<'_, A>, env: &mut Env<A>) {
        if topology.links.to(peer).is_some() || !topology.is_neighbour(peer) {
            return;
        }
        if let Some(target) = target_of(peer, topology.swim) {
            self.dial(target, topology, env);
        }
    }

    fn is_worth_dialling(&self, target: &Target<A>, topology: &Topology<'_, A>) -> bool {
        let Topology { swim, links, .. } = topology;
        match target {
            Target::Seed(seed) => self.seeds.is_worth_dialling(*seed, swim),
            Target::Peer(addr) => {
                *addr != swim.me().addr
                    && swim.peers().any(|state| {
                        state.addr == *addr
                            && state.life != Life::Left
                            && links.to(state.peer).is_none()
                    })
            }
        }
    }

    /// Schedules a retry with backoff, unless one is scheduled or the rotation covers the target.
    fn back_off(&mut self, target: Target<A>, swim: &Swim<A>, env: &mut Env<A>) {
        if is_scheduled(&target, env) {
            return;
        }

        let delay = match &target {
            Target::Seed(seed) => {
                let pause = self.next_backoff(target.clone(), Duration::from_secs(1), &mut env.rng);
                self.seeds.hasten_redial(*seed, pause, swim, env.now.mono)
            }
            Target::Peer(addr) if self.failed.is_dialled_in_rotation(addr, swim) => return,
            Target::Peer(_) if swim.is_mesh() => {
                self.next_backoff(target.clone(), self.redial, &mut env.rng)
            }
            Target::Peer(_) => SPARSE_DIAL_INTERVAL,
        };
        env.arm_after(Timer::Dial(target), delay);
    }

    fn next_backoff(&mut self, target: Target<A>, longest: Duration, rng: &mut Rng) -> Duration {
        let first = longest.min(INITIAL_BACKOFF);
        let backoff = self.backoffs.entry(target).or_insert_with(|| Backoff::new(first, longest));
        backoff.next_delay(rng.next_u64())
    }
}

/// Returns the target that reaches a known peer.
pub(super) fn target_of<A: Address>(peer: PeerId, swim: &Swim<A>) -> Option<Target<A>> {
    swim.addr_of(peer).cloned().map(Target::Peer)
}

fn is_scheduled<A: Address>(target: &Target<A>, env: &Env<A>) -> bool {
    env.timers.is_armed(Timer::Dial(target.clone()))
}

/// Returns whether to keep searching. Beyond a full mesh, searching would open too many links.
fn misses_others<A: Address>(swim: &Swim<A>) -> bool {
    let misses_one = || swim.peers().any(|state| state.life == Life::Dead);
    swim.is_alone()
        || (swim.is_mesh()
            && misses_one()
            && !pogo_core::mutant::is_mutated("only the lonely look for more"))
}
