//! The engine: the sans-IO state machine of one peer.
//!
//! `handle` processes an input, `poll_output` returns the effects and `poll_timeout` returns the
//! next deadline, as in `pogo_core::node`.
//!
//! The state is divided into parts, one per field of [`Engine`]. Each part owns its data and never
//! sees the engine. It takes the facts that it needs as read-only arguments, such as the
//! `Topology`. It sets its timers and emits its outputs through an `Env`, and returns or queues
//! whatever concerns another part.
//!
//! Only this module, `handlers` and `persistence` have methods of `Engine`. They pass each input to
//! the parts, and apply the results in order.

mod bootstrap;
mod clock_skew;
mod cluster_merge_warning;
mod dialling;
mod dumps;
mod env;
#[cfg(test)]
mod fixture;
mod handlers;
mod holds;
mod io;
mod links;
mod outputs;
mod persistence;
mod quorum;
mod quorum_probes;
mod reads;
mod refused_dials;
mod screening;
mod sessions;
mod suspicion_times;
mod timers;
mod topology;
mod trust;
mod view;
mod voters;
mod writes;

use std::{net::SocketAddr, time::Duration};

use pogo_core::{
    membership::MembershipError,
    record::Record,
    time::{Now, Timestamp},
};

pub use io::{CallId, Config, DialError, Form, Input, LinkId, Output, SessionId, Target};
#[cfg(any(test, feature = "runtime"))]
pub(crate) use outputs::Effect;
pub use trust::Trust;

pub use crate::voter_list::DiskId;

use self::{
    bootstrap::Bootstrap, clock_skew::Skew, cluster_merge_warning::MergeWarning, dialling::Dialler,
    dumps::Dumps, env::Env, holds::Holds, links::Links, quorum_probes::QuorumProbes, reads::Reads,
    refused_dials::Refusals, screening::Screening, sessions::Sessions,
    suspicion_times::SuspicionTimes, timers::Timer, topology::Topology, view::View, voters::Voters,
    writes::Writes,
};
use crate::{
    owned_records::OwnedStore,
    peer::{Address, Life, Update},
    shared_records::{ScopedKey, SharedStore},
    swim::{Swim, Via},
};

/// The `tracing` target of a join's progress, which applications can show without other gossip logs.
const JOIN_LOG: &str = "pogo::gossip::join";

/// The state machine of one peer.
#[derive(Debug)]
pub struct Engine<A = SocketAddr> {
    config: Config<A>,
    /// The detection window that this peer would have without `failover`.
    preset_window: Duration,
    /// Whether the operator has lifted the protections of stored state.
    accepts_loss: bool,
    /// Whether the shared records are stored in a data directory.
    has_disk: bool,
    env: Env<A>,
    swim: Swim<A>,
    owned: OwnedStore,
    shared: SharedStore,
    links: Links<A>,
    view: View,
    dialler: Dialler<A>,
    refusals: Refusals,
    bootstrap: Bootstrap,
    sessions: Sessions,
    writes: Writes,
    reads: Reads,
    dumps: Dumps,
    holds: Holds,
    quorum_probes: QuorumProbes,
    voters: Voters,
    screening: Screening<A>,
    skew: Skew<A>,
    merge_warning: MergeWarning<A>,
    suspicion_times: SuspicionTimes,
}

impl<A: Address> Engine<A> {
    /// Creates an engine that has not joined a cluster. `seed` randomizes probes and delays.
    pub fn new(config: Config<A>, seed: u64, now: Now) -> Self {
        let window = config.timing.detection;
        Self::with_preset_window(config, window, seed, now)
    }

    /// Like [`new`](Self::new), if `failover` has shortened the detection window. Requests and joins may involve much data,
    /// so their timeouts still follow from `preset_window`.
    pub fn with_preset_window(
        config: Config<A>,
        preset_window: Duration,
        seed: u64,
        now: Now,
    ) -> Self {
        let Config { backend, me, form, ref timing, .. } = config;

        let mut env = Env::new(now, seed);
        env.arm_after(Timer::AntiEntropy, timing.compare_interval);
        env.arm_after(Timer::Collect, handlers::COLLECT_INTERVAL);
        env.arm_after(Timer::Keepalive, timing.detection / links::TICKS_PER_WINDOW);

        let mut swim = Swim::new(timing.clone(), me, config.addr.clone(), seed, now.mono);
        swim.set_mesh(config.mesh);

        Self {
            env,
            swim,
            owned: OwnedStore::new(me).signed(config.trust.signer.clone()),
            shared: SharedStore::default(),
            links: Links::default(),
            view: View::new(me),
            dialler: Dialler::new(config.seeds, timing),
            refusals: Refusals::new(timing.refusal_is_death),
            bootstrap: Bootstrap::new(backend, form, preset_window, now.mono),
            sessions: Sessions::default(),
            writes: Writes::new(backend, preset_window),
            reads: Reads::new(backend, preset_window),
            dumps: Dumps::default(),
            holds: Holds::new(timing.detection),
            quorum_probes: QuorumProbes::default(),
            voters: Voters::default(),
            screening: Screening::new(),
            skew: Skew::new(now),
            merge_warning: MergeWarning::new(),
            suspicion_times: SuspicionTimes::default(),
            config,
            preset_window,
            accepts_loss: false,
            has_disk: false,
        }
    }

    /// Processes one input.
    pub fn handle(&mut self, now: Now, input: Input<A>) {
        self.env.now = now;

        match input {
            Input::Timeout => self.on_timeout(),
            Input::Datagram { from, packet } => {
                if self.screen_datagram(packet.from, &from) {
                    self.refusals.note_source(packet.from, &from, &self.swim);
                    self.swim.packet(now.mono, Via::Datagram(from), packet);
                }
            }
            Input::LinkUp { link, dialled } => self.on_link_up(link, dialled),
            Input::Received { link, message } => self.on_received(link, message),
            Input::LinkDown(link) => self.on_link_down(link),
            Input::DialFailed { target, error } => self.on_dial_failed(target, &error),
            Input::ProvedDead(peer) => self.on_proved_dead(peer),
            Input::Moved(addr) => self.on_moved(addr),
            Input::Join { session, .. } if self.has_left() => {
                let error = MembershipError::SessionEnded;
                self.env.emit(Output::JoinFailed { session, error });
            }
            Input::Join { session, scope, name, boot, metadata, within } => {
                self.sessions.open(session, scope, name, boot, metadata);
                self.review_storage();
                self.add_seeker(session, within);
                self.begin_bootstrap(within);
            }
            Input::Request { session, call, request } => self.on_request(session, call, request),
            Input::ProbeAll { session, on: true } => {
                self.quorum_probes.enable(session);
                self.send_quorum_probes();
            }
            Input::ProbeAll { session, on: false } => self.quorum_probes.disable(session),
            Input::Drop(session) => self.on_drop(session),
        }

        self.settle();
        self.review_replaced_states();
    }

    /// Returns the next output. Drain all outputs after each input.
    pub fn poll_output(&mut self) -> Option<Output<A>> {
        self.env.outputs.pop()
    }

    /// Like `poll_output`, but returns a broadcast as a single effect.
    #[cfg(feature = "runtime")]
    pub(crate) fn poll_effect(&mut self) -> Option<Effect<A>> {
        self.env.outputs.pop_effect()
    }

    /// Returns the deadline for the next [`Input::Timeout`].
    pub fn poll_timeout(&self) -> Option<Timestamp> {
        self.env.timers.next().into_iter().chain(self.swim.poll_timeout()).min()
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

    /// Returns the number of peers in the view.
    #[cfg(feature = "runtime")]
    pub(crate) fn view_size(&self) -> usize {
        self.view.peer_count()
    }

    /// Returns whether no peer at `addr` is alive or suspected.
    #[cfg(feature = "runtime")]
    pub(crate) fn has_no_live_peer_at(&self, addr: &A) -> bool {
        !self.swim.has_live_peer_at(addr)
    }

    fn on_timeout(&mut self) {
        self.swim.timeout(self.env.now.mono);
        while let Some(timer) = self.env.timers.pop_due(self.env.now.mono) {
            self.on_timer(timer);
        }
    }

    fn on_timer(&mut self, timer: Timer<A>) {
        let topology = Topology::new(&self.swim, &self.links, &self.view);
        match timer {
            Timer::Dial(target) => self.dialler.dial(target, &topology, &mut self.env),
            Timer::Rotation => self.dialler.dial_next_failed_peer(&topology, &mut self.env),
            Timer::AntiEntropy => {
                self.compare();
                self.compare_soon_for_lack_of_links();
            }
            Timer::QuorumProbes => self.send_quorum_probes(),
            Timer::Collect => self.collect(),
            // These only wake the engine; `settle` does the work after every input.
            Timer::Bootstrap | Timer::FormerPeers | Timer::Naming(_) => {}
            Timer::Write(write) => self.check_write(write),
            Timer::Leave => {
                let overdue = self.writes.take_all_leaves();
                self.complete_leaves(overdue);
            }
            Timer::PendingRead(id) => {
                self.reads.on_timeout(id, &topology, &self.shared, &mut self.env);
            }
            Timer::Dump(number) => self.fail_dump(number),
            Timer::Hold => self.holds.end_all(&mut self.links, &mut self.env),
            Timer::ExpirePeer(peer) => self.expire_peer(peer),
            Timer::Seeds => {
                let is_active = !self.bootstrap.is_idle() && !self.has_left();
                self.dialler.rediscover(is_active, &self.swim, &mut self.env);
            }
            Timer::Voters => self.on_voters_due(),
            Timer::Clocks => self.finish_clock_sample(),
            Timer::Keepalive => self.check_idle_links(),
        }
    }

    /// Processes the consequences of an input until the state stops changing.
    fn settle(&mut self) {
        loop {
            while let Some(output) = self.swim.poll_output() {
                self.on_swim(output);
            }
            if self.review_voters() || self.recheck_writes() {
                continue;
            }

            self.advance_bootstrap();
            if !self.advance_joins() {
                return;
            }
        }
    }

    /// Returns the topology for a query. A caller that also changes a part borrows the three fields
    /// itself.
    const fn topology(&self) -> Topology<'_, A> {
        Topology::new(&self.swim, &self.links, &self.view)
    }
}

#[cfg(test)]
mod tests;
