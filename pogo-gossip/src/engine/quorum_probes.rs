//! Probes all peers on behalf of sessions in quorum mode (R17).
//!
//! Every peer is probed over its link four times per detection window. A peer replies only if the
//! sender is in its membership view, so a reply proves that it has not declared the sender failed.

use std::collections::{BTreeMap, BTreeSet};

use pogo_core::{
    id::{BootId, Scope},
    time::Timestamp,
};

use super::{Engine, LinkId, Output, SessionId, timers::Timer};
use crate::{
    message::Message,
    peer::{Address, PeerId},
};

/// The sessions that need quorum probes, and the send times of recent rounds.
#[derive(Debug, Default)]
pub(super) struct QuorumProbes {
    wanted_by: BTreeSet<SessionId>,
    rounds: BTreeMap<u64, Timestamp>,
    last: u64,
    /// The peers that the last round has probed while they had a member.
    probed: BTreeSet<PeerId>,
}

impl QuorumProbes {
    /// Starts a round and returns its number. Forgets rounds sent before `keep`.
    fn begin(&mut self, now: Timestamp, keep: Timestamp) -> u64 {
        self.last += 1;
        self.rounds.retain(|_, asked| *asked >= keep);
        self.rounds.insert(self.last, now);
        self.last
    }
}

impl<A: Address> Engine<A> {
    pub(super) fn on_probe_all(&mut self, session: SessionId, on: bool) {
        if !on {
            self.contacts.wanted_by.remove(&session);
        } else if self.contacts.wanted_by.insert(session) {
            self.send_quorum_probes();
        }
    }

    pub(super) fn stop_quorum_probes(&mut self, session: SessionId) {
        self.contacts.wanted_by.remove(&session);
    }

    /// Probes every peer and schedules the next round.
    pub(super) fn send_quorum_probes(&mut self) {
        if self.contacts.wanted_by.is_empty() {
            return;
        }
        let (now, window) = (self.now.mono, self.config.timing.detection);
        let round = self.contacts.begin(now, now.earlier_by(window));
        let voters = self.alive().filter(|peer| !self.view.is_non_voter(*peer));
        let links: Vec<LinkId> = voters.filter_map(|peer| self.links.to(peer)).collect();
        self.contacts.probed = self
            .alive()
            .filter(|it| self.links.to(*it).is_some() && self.view.has_peer(*it))
            .collect();
        for link in links {
            self.send(link, Message::Ask(round));
        }
        self.note_contact(self.config.me, now);
        self.timers.arm(Timer::QuorumProbes, now + window / 4);
    }

    /// Answers a quorum probe if its sender is in the local view.
    pub(super) fn on_ask(&mut self, peer: PeerId, link: LinkId, round: u64) {
        if self.view.has_peer(peer) {
            self.send(link, Message::Counted(round));
            // A new member must count before the next round, because a rolling restart may remove another one by then.
            if !self.contacts.wanted_by.is_empty() && self.contacts.probed.insert(peer) {
                self.send(link, Message::Ask(self.contacts.last));
            }
        }
    }

    /// Handles a reply to a quorum probe.
    pub(super) fn on_counted(&mut self, peer: PeerId, round: u64) {
        if let Some(asked) = self.contacts.rounds.get(&round) {
            self.note_contact(peer, *asked);
        }
    }

    fn note_contact(&mut self, peer: PeerId, asked: Timestamp) {
        let sessions: Vec<(SessionId, Scope, BootId)> = self
            .contacts
            .wanted_by
            .iter()
            .filter_map(|id| {
                let session = self.sessions.get(*id)?;
                Some((*id, session.scope.clone(), session.boot))
            })
            .collect();
        for (session, scope, me) in sessions {
            let there = self.view.members(&scope).filter(|it| it.peer == peer);
            let boots: Vec<BootId> =
                there.map(|it| it.info.id.boot).filter(|boot| *boot != me).collect();
            for member in boots {
                self.emit(Output::Contact { session, member, asked });
            }
        }
    }
}
