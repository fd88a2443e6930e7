//! The engine: the sans-IO state machine of one peer.
//!
//! `handle` processes an input, `poll_output` returns the effects and `poll_timeout` returns the
//! next deadline, as in `pogo_core::node`. Submodules manage peer connections, the membership view,
//! sessions, joins, and pending reads and writes.

mod bootstrap;
mod clock_skew;
mod cluster_merge_warning;
mod dials;
mod failed_peers;
mod former_peers;
mod io;
mod join_progress;
mod keepalive;
mod links;
mod naming;
mod outputs;
mod pacing;
mod persistence;
mod quorum;
mod quorum_probes;
mod reads;
mod records;
mod refused_dials;
mod seeds;
mod sessions;
mod timers;
mod trust;
mod view;
mod writes;

use std::{collections::BTreeMap, net::SocketAddr, time::Duration};

use pogo_core::{
    membership::MembershipError,
    random::Rng,
    record::Record,
    time::{Now, Timestamp},
};

pub use io::{CallId, Config, DialError, Form, Input, LinkId, Output, SessionId, Target};
pub(crate) use outputs::Effect;
pub use trust::Trust;

use self::{
    bootstrap::Bootstrap,
    clock_skew::Skew,
    dials::Dials,
    failed_peers::FailedPeers,
    former_peers::FormerPeers,
    join_progress::JoinProgress,
    links::Links,
    outputs::Outputs,
    quorum_probes::QuorumProbes,
    reads::PendingReads,
    refused_dials::Refusals,
    seeds::Seeds,
    sessions::Sessions,
    timers::{Timer, Timers},
    view::View,
    writes::Writes,
};
use crate::{
    LOG,
    message::{Message, Signal},
    owned_records::OwnedStore,
    peer::{Address, Life, PeerId, Update},
    shared_records::{ScopedKey, SharedStore},
    swim::{Swim, SwimOutput, Via},
};

/// The state machine of one peer.
#[derive(Debug)]
pub struct Engine<A = SocketAddr> {
    config: Config<A>,
    now: Now,
    rng: Rng,
    timers: Timers<A>,
    swim: Swim<A>,
    owned: OwnedStore,
    shared: SharedStore,
    links: Links<A>,
    dials: Dials<A>,
    failed: FailedPeers,
    refusals: Refusals,
    seeds: Seeds,
    former: FormerPeers,
    bootstrap: Bootstrap,
    join_progress: JoinProgress,
    /// Whether shared records were loaded from disk.
    is_restored: bool,
    /// Whether this peer has a data directory that it cannot write to.
    is_disk_failing: bool,
    view: View<A>,
    sessions: Sessions,
    writes: Writes,
    reads: PendingReads,
    contacts: QuorumProbes,
    skew: Skew<A>,
    /// When each currently suspected peer was first suspected.
    suspected_since: BTreeMap<PeerId, Timestamp>,
    /// For each peer seen alive: its SWIM incarnation number, and the owned-record version that
    /// must be replicated before it enters the view.
    required: BTreeMap<PeerId, (u64, u64)>,
    outputs: Outputs<A>,
}

impl<A: Address> Engine<A> {
    /// Creates an engine that has not joined a cluster. `seed` randomizes probes and delays.
    pub fn new(config: Config<A>, seed: u64, now: Now) -> Self {
        let (me, addr) = (config.me, config.addr.clone());
        let mut timers = Timers::default();
        timers.arm(Timer::AntiEntropy, now.mono + config.timing.compare_interval);
        timers.arm(Timer::Collect, now.mono + records::COLLECT_INTERVAL);
        timers.arm(
            Timer::Keepalive,
            now.mono + config.timing.detection / keepalive::TICKS_PER_WINDOW,
        );
        let mut swim = Swim::new(config.timing.clone(), me, addr, seed, now.mono);
        swim.set_mesh(config.mesh);
        Self {
            swim,
            owned: OwnedStore::new(me).signed(config.trust.signer.clone()),
            shared: SharedStore::default(),
            links: Links::default(),
            dials: Dials::default(),
            failed: FailedPeers::default(),
            refusals: Refusals::default(),
            seeds: Seeds::default(),
            former: FormerPeers::default(),
            bootstrap: Bootstrap::default(),
            join_progress: JoinProgress::new(now.mono, Duration::ZERO),
            is_restored: false,
            is_disk_failing: false,
            view: View::new(me),
            sessions: Sessions::default(),
            writes: Writes::default(),
            reads: PendingReads::default(),
            contacts: QuorumProbes::default(),
            skew: Skew::new(now),
            suspected_since: BTreeMap::new(),
            required: BTreeMap::new(),
            outputs: Outputs::new(),
            rng: Rng::new(seed),
            config,
            now,
            timers,
        }
    }

    /// Processes one input.
    pub fn handle(&mut self, now: Now, input: Input<A>) {
        self.now = now;
        match input {
            Input::Timeout => self.on_timeout(),
            Input::Datagram { from, packet } => {
                self.note_source(packet.from, &from);
                self.swim.packet(now.mono, Via::Datagram(from), packet);
            }
            Input::LinkUp { link, dialled } => self.on_link_up(link, dialled),
            Input::Received { link, message } => self.on_received(link, message),
            Input::LinkDown(link) => self.on_link_down(link),
            Input::DialFailed { target, error } => self.on_dial_failed(target, &error),
            Input::Moved(addr) => self.on_moved(addr),
            Input::Join { session, .. } if self.has_left() => {
                let error = MembershipError::SessionEnded;
                self.emit(Output::JoinFailed { session, error });
            }
            Input::Join { session, scope, name, boot, metadata, within } => {
                self.sessions.open(session, scope, name, boot, metadata);
                self.begin_bootstrap(within);
            }
            Input::Request { session, call, request } => self.on_request(session, call, request),
            Input::ProbeAll { session, on } => self.on_probe_all(session, on),
            Input::Drop(session) => self.on_drop(session),
        }
        self.settle();
        self.review_replaced_states();
    }

    /// Returns the next output. Drain all outputs after each input.
    pub fn poll_output(&mut self) -> Option<Output<A>> {
        self.outputs.pop()
    }

    /// Like `poll_output`, but returns a broadcast as a single effect.
    #[cfg(feature = "runtime")]
    pub(crate) fn poll_effect(&mut self) -> Option<Effect<A>> {
        self.outputs.pop_effect()
    }

    /// Returns the deadline for the next [`Input::Timeout`].
    pub fn poll_timeout(&self) -> Option<Timestamp> {
        self.timers.next().into_iter().chain(self.swim.poll_timeout()).min()
    }

    /// Returns whether the engine left the cluster with its last session. It cannot rejoin.
    pub fn has_left(&self) -> bool {
        self.swim.me().life == Life::Left
    }

    /// Returns the known state of all other peers, including failed ones.
    pub fn peers(&self) -> impl Iterator<Item = &Update<A>> {
        self.swim.peers()
    }

    /// Returns the local copy of a shared record, even if sessions have not been notified of it
    /// yet.
    pub fn record(&self, key: &ScopedKey) -> Option<&Record> {
        self.shared.get(key)
    }

    fn on_received(&mut self, link: LinkId, message: Message<A>) {
        self.links.heard(link);
        self.note_join_progress(link, &message);
        self.note_bulk_data(link, &message);
        if message.is_signal(Signal::Heartbeat) {
            if let Some(peer) = self.links.peer(link) {
                self.swim.heartbeat(self.now.mono, peer);
            }
        } else if !message.is_partial_frame() && !self.handle_witness_packet(link, &message) {
            self.on_message(link, message);
        }
    }

    fn on_timeout(&mut self) {
        self.swim.timeout(self.now.mono);
        while let Some(timer) = self.timers.pop_due(self.now.mono) {
            self.on_timer(timer);
        }
    }

    fn on_timer(&mut self, timer: Timer<A>) {
        match timer {
            Timer::Dial(target) => self.dial(target),
            Timer::Rotation => self.dial_next_failed_peer(),
            Timer::AntiEntropy => {
                self.compare();
                self.compare_soon_for_lack_of_links();
            }
            Timer::QuorumProbes => self.send_quorum_probes(),
            Timer::Collect => self.collect(),
            // These only wake the engine; `settle` does the work after every input.
            Timer::Bootstrap | Timer::FormerPeers | Timer::Naming(_) => {}
            Timer::Write(write) => self.check_write(write),
            Timer::Leave => self.force_leave(),
            Timer::PendingRead(question) => self.time_out_read(question),
            Timer::ExpirePeer(peer) => {
                self.on_long_gone(peer);
                self.slow_down_dials(peer);
            }
            Timer::Seeds => self.rediscover(),
            Timer::Clocks => self.on_clocks(),
            Timer::Keepalive => self.check_idle_links(),
        }
    }

    /// Processes the consequences of an input until the state stops changing.
    fn settle(&mut self) {
        loop {
            while let Some(output) = self.swim.poll_output() {
                self.on_swim(output);
            }
            if self.recheck_writes() {
                continue;
            }
            self.advance_bootstrap();
            if !self.advance_joins() {
                return;
            }
        }
    }

    fn on_swim(&mut self, output: SwimOutput<A>) {
        match output {
            SwimOutput::Datagram { to, packet } => self.emit(Output::Datagram { to, packet }),
            SwimOutput::Link { to, packet } => {
                if let Some(link) = self.links.to(to) {
                    self.send(link, Message::Swim(packet));
                }
            }
            SwimOutput::Changed { update, before } => self.on_peer_state(&update, before),
        }
    }

    /// Handles a peer state change reported by the failure detector.
    fn on_peer_state(&mut self, update: &Update<A>, before: Option<Life>) {
        let peer = update.peer;
        tracing::debug!(
            target: LOG,
            ?peer,
            addr = %update.addr,
            life = ?update.life,
            ?before,
            "peer state changed"
        );
        self.measure_suspicion(update, before);
        match update.life {
            Life::Alive | Life::Suspect if update.addr == self.config.addr => {
                // This peer now owns the address, so its previous owner is dead.
                self.require(update);
                self.swim.proof_of_death(self.now.mono, peer);
            }
            Life::Alive | Life::Suspect => {
                self.timers.disarm(Timer::ExpirePeer(peer));
                self.failed.remove(peer);
                self.require(update);
                self.add_to_view_if_synced(peer);
                let has_moved = self.close_links_elsewhere(update);
                if has_moved || before.is_none_or(|life| life >= Life::Dead) {
                    self.connect_to_new_peer(peer);
                }
            }
            Life::Dead => {
                self.remove_from_view(peer);
                self.stop_waiting_for(peer);
                self.timers.arm(Timer::ExpirePeer(peer), self.now.mono + view::RECORD_RETENTION);
                self.track_failure(peer, before);
                self.redial_failed_peer(peer);
                self.redial_seeds_of(peer);
            }
            Life::Left => {
                self.remove_from_view(peer);
                self.stop_waiting_for(peer);
                self.disconnect(peer);
                self.owned.drop_owner(peer);
                self.redial_seeds_of(peer);
                self.timers.arm(Timer::ExpirePeer(peer), self.now.mono + view::RECORD_RETENTION);
            }
        }
    }

    /// Measures the time from first suspecting a peer to declaring it failed.
    fn measure_suspicion(&mut self, update: &Update<A>, before: Option<Life>) {
        if update.life == Life::Suspect {
            self.suspected_since.entry(update.peer).or_insert(self.now.mono);
            return;
        }
        let since = self.suspected_since.remove(&update.peer).unwrap_or(self.now.mono);
        if update.life == Life::Dead && before.is_some_and(|life| life < Life::Dead) {
            self.emit(Output::Detected { after: self.now.mono.since(since) });
        }
    }

    /// Stops waiting for responses from a peer that failed or left.
    fn stop_waiting_for(&mut self, peer: PeerId) {
        self.forget_refusals_of(peer);
        self.forget_writes_of(peer);
        self.forget_reads_from(peer);
    }

    fn is_alive(&self, peer: PeerId) -> bool {
        self.swim.peer(peer).is_some_and(|it| it.life < Life::Dead)
    }

    fn alive(&self) -> impl Iterator<Item = PeerId> {
        self.swim.peers().filter(|it| it.life < Life::Dead).map(|it| it.peer)
    }

    /// Returns whether the cluster is small enough for a full mesh of links.
    fn is_mesh(&self) -> bool {
        self.swim.living() < self.config.mesh
    }

    fn emit(&mut self, output: Output<A>) {
        self.outputs.push(Effect::One(output));
    }

    fn send(&mut self, link: LinkId, message: Message<A>) {
        self.links.on_sent(link, &message);
        self.emit(Output::Send { link, message });
    }

    fn send_to_all(&mut self, links: Vec<LinkId>, message: Message<A>) {
        debug_assert!(
            !matches!(message, Message::PutAck(_)),
            "a broadcast acknowledgement would bypass the wait for fsync (R3)"
        );
        for link in &links {
            self.links.on_sent(*link, &message);
        }
        if !links.is_empty() {
            self.outputs.push(Effect::ToAll(links, message));
        }
    }

    /// Returns the links for a broadcast: one per subscribed peer that matches `include`.
    fn broadcast_links(&self, include: impl Fn(PeerId, LinkId) -> bool) -> Vec<LinkId> {
        let subscribed = self.links.all_subscribed().into_iter();
        subscribed.filter_map(|(peer, link)| include(peer, link).then_some(link)).collect()
    }
}

#[cfg(test)]
mod tests;
