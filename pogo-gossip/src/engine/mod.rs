//! The engine: the sans-IO state machine of one peer.
//!
//! `handle` processes an input, `poll_output` returns the effects and `poll_timeout` returns the
//! next deadline, as in `pogo_core::node`. Submodules manage peer connections, the membership view,
//! sessions, joins, and pending reads and writes.

mod agenda;
mod contacts;
mod dials;
mod forming;
mod io;
mod kept;
mod links;
mod naming;
mod outputs;
mod questions;
mod quiet;
mod records;
mod refusals;
mod seeds;
mod sessions;
mod shown;
mod skew;
mod strangers;
mod trust;
mod writes;

use std::{collections::BTreeMap, net::SocketAddr};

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
    agenda::{Agenda, Timer},
    contacts::Contacts,
    dials::Dials,
    forming::Forming,
    links::Links,
    outputs::Outputs,
    questions::Questions,
    refusals::Refusals,
    seeds::Seeds,
    sessions::Sessions,
    shown::Shown,
    skew::Skew,
    writes::Writes,
};
use crate::{
    LOG,
    message::Message,
    owned::OwnedStore,
    peer::{Address, Life, PeerId, Update},
    shared::{ScopedKey, SharedStore},
    swim::{Swim, SwimOutput, Via},
};

/// The state machine of one peer.
#[derive(Debug)]
pub struct Engine<A = SocketAddr> {
    config: Config<A>,
    now: Now,
    rng: Rng,
    agenda: Agenda<A>,
    swim: Swim<A>,
    owned: OwnedStore,
    shared: SharedStore,
    links: Links<A>,
    dials: Dials<A>,
    refusals: Refusals,
    seeds: Seeds,
    forming: Forming,
    shown: Shown<A>,
    sessions: Sessions,
    writes: Writes,
    questions: Questions,
    contacts: Contacts,
    skew: Skew<A>,
    /// When each currently suspected peer was first suspected.
    doubted: BTreeMap<PeerId, Timestamp>,
    /// For each peer seen alive: its SWIM incarnation number, and the owned-record version that
    /// must be replicated before it enters the view.
    required: BTreeMap<PeerId, (u64, u64)>,
    outputs: Outputs<A>,
}

impl<A: Address> Engine<A> {
    /// Creates an engine that has not joined a cluster. `seed` randomizes probes and delays.
    pub fn new(config: Config<A>, seed: u64, now: Now) -> Self {
        let (me, addr) = (config.me, config.addr.clone());
        let mut agenda = Agenda::default();
        agenda.arm(Timer::Compare, now.mono + config.timing.compare_interval);
        agenda.arm(Timer::Collect, now.mono + records::COLLECT_INTERVAL);
        agenda.arm(Timer::Quiet, now.mono + config.timing.detection / quiet::WINDOW);
        let mut swim = Swim::new(config.timing.clone(), me, addr, seed, now.mono);
        swim.set_mesh(config.mesh);
        Self {
            swim,
            owned: OwnedStore::new(me).signed(config.trust.signer.clone()),
            shared: SharedStore::default(),
            links: Links::default(),
            dials: Dials::default(),
            refusals: Refusals::default(),
            seeds: Seeds::default(),
            forming: Forming::default(),
            shown: Shown::new(me),
            sessions: Sessions::default(),
            writes: Writes::default(),
            questions: Questions::default(),
            contacts: Contacts::default(),
            skew: Skew::new(now),
            doubted: BTreeMap::new(),
            required: BTreeMap::new(),
            outputs: Outputs::new(),
            rng: Rng::new(seed),
            config,
            now,
            agenda,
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
            Input::Received { link, message } => {
                self.links.heard(link);
                if !self.is_testimony(link, &message) {
                    self.on_message(link, message);
                }
            }
            Input::LinkDown(link) => self.on_link_down(link),
            Input::DialFailed { target, error } => self.on_dial_failed(target, &error),
            Input::Moved(addr) => self.on_moved(addr),
            Input::Join { session, .. } if self.has_left() => {
                let error = MembershipError::SessionEnded;
                self.emit(Output::JoinFailed { session, error });
            }
            Input::Join { session, scope, name, boot, metadata, within } => {
                self.sessions.open(session, scope, name, boot, metadata);
                self.begin_forming(within);
            }
            Input::Request { session, call, request } => self.on_request(session, call, request),
            Input::ProbeAll { session, on } => self.on_probe_all(session, on),
            Input::Drop(session) => self.on_drop(session),
        }
        self.settle();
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
        self.agenda.next().into_iter().chain(self.swim.poll_timeout()).min()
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

    fn on_timeout(&mut self) {
        self.swim.timeout(self.now.mono);
        while let Some(timer) = self.agenda.pop_due(self.now.mono) {
            self.on_timer(timer);
        }
    }

    fn on_timer(&mut self, timer: Timer<A>) {
        match timer {
            Timer::Dial(target) => self.dial(target),
            Timer::Compare => {
                self.compare();
                self.compare_soon_for_lack_of_links();
            }
            Timer::Contacts => self.ask_all(),
            Timer::Collect => self.collect(),
            // These only wake the engine; `settle` does the work after every input.
            Timer::Forming | Timer::Naming(_) => {}
            Timer::Write(write) => self.check_write(write),
            Timer::Leave => self.leave_at_last(),
            Timer::Question(question) => self.give_up_question(question),
            Timer::Bury(peer) => {
                self.on_long_gone(peer);
                self.seldom_dial(peer);
            }
            Timer::Seeds => self.look_for_more(),
            Timer::Clocks => self.on_clocks(),
            Timer::Quiet => self.on_quiet(),
        }
    }

    /// Processes the consequences of an input until the state stops changing.
    fn settle(&mut self) {
        loop {
            while let Some(output) = self.swim.poll_output() {
                self.on_swim(output);
            }
            if self.check_eased_writes() {
                continue;
            }
            self.advance_forming();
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
            SwimOutput::Changed { update, before } => self.on_life(&update, before),
        }
    }

    /// Handles a peer state change reported by the failure detector.
    fn on_life(&mut self, update: &Update<A>, before: Option<Life>) {
        let peer = update.peer;
        tracing::debug!(
            target: LOG,
            ?peer,
            addr = %update.addr,
            life = ?update.life,
            ?before,
            "peer state changed"
        );
        self.time_doubts(update, before);
        match update.life {
            Life::Alive | Life::Suspect if update.addr == self.config.addr => {
                // This peer now owns the address, so its previous owner is dead.
                self.require(update);
                self.swim.proof_of_death(self.now.mono, peer);
            }
            Life::Alive | Life::Suspect => {
                self.agenda.disarm(Timer::Bury(peer));
                self.require(update);
                self.show_if_known(peer);
                let has_moved = self.close_links_elsewhere(update);
                if has_moved || before.is_none_or(|life| life >= Life::Dead) {
                    self.meet(peer);
                }
            }
            Life::Dead => {
                self.hide(peer);
                self.no_answer_from(peer);
                self.agenda.arm(Timer::Bury(peer), self.now.mono + shown::GRACE);
                self.look_for(peer);
                self.look_for_seeds_of(peer);
            }
            Life::Left => {
                self.hide(peer);
                self.no_answer_from(peer);
                self.part_from(peer);
                self.look_for_seeds_of(peer);
                self.agenda.arm(Timer::Bury(peer), self.now.mono + shown::GRACE);
            }
        }
    }

    /// Measures the time from first suspecting a peer to declaring it failed.
    fn time_doubts(&mut self, update: &Update<A>, before: Option<Life>) {
        if update.life == Life::Suspect {
            self.doubted.entry(update.peer).or_insert(self.now.mono);
            return;
        }
        let since = self.doubted.remove(&update.peer).unwrap_or(self.now.mono);
        if update.life == Life::Dead && before.is_some_and(|life| life < Life::Dead) {
            self.emit(Output::Detected { after: self.now.mono.since(since) });
        }
    }

    /// Stops waiting for responses from a peer that failed or left.
    fn no_answer_from(&mut self, peer: PeerId) {
        self.no_testimony_from(peer);
        self.forget_writes_of(peer);
        self.forget_questions_to(peer);
    }

    fn is_alive(&self, peer: PeerId) -> bool {
        self.swim.peer(peer).is_some_and(|it| it.life < Life::Dead)
    }

    fn alive(&self) -> impl Iterator<Item = PeerId> {
        self.swim.peers().filter(|it| it.life < Life::Dead).map(|it| it.peer)
    }

    /// Returns whether the cluster is small enough for a full mesh of links.
    fn is_mesh(&self) -> bool {
        self.alive().count() < self.config.mesh
    }

    fn emit(&mut self, output: Output<A>) {
        self.outputs.push(Effect::One(output));
    }

    fn send(&mut self, link: LinkId, message: Message<A>) {
        self.links.speak(link, &message);
        self.emit(Output::Send { link, message });
    }

    fn send_to_all(&mut self, links: Vec<LinkId>, message: Message<A>) {
        debug_assert!(
            !matches!(message, Message::PutAck(_)),
            "a broadcast acknowledgement would bypass the wait for fsync (R3)"
        );
        for link in &links {
            self.links.speak(*link, &message);
        }
        if !links.is_empty() {
            self.outputs.push(Effect::ToAll(links, message));
        }
    }

    /// Returns the links for a broadcast: one per subscribed peer that matches `is_meant`.
    fn audience(&self, is_meant: impl Fn(PeerId, LinkId) -> bool) -> Vec<LinkId> {
        let told = self.links.all_told().into_iter();
        told.filter_map(|(peer, link)| is_meant(peer, link).then_some(link)).collect()
    }
}

#[cfg(test)]
mod tests;
