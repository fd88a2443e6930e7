//! Probes all peers on behalf of sessions in quorum mode (R17).
//!
//! Every peer is probed over its link four times per detection window. A peer replies only if the
//! sender is in its membership view, so a reply proves that it has not declared the sender failed.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use pogo_core::time::Timestamp;

use super::{
    LinkId, Output, SessionId, env::Env, sessions::Sessions, timers::Timer, topology::Topology,
    view::View,
};
use crate::peer::{Address, PeerId};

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
    pub(super) fn enable(&mut self, session: SessionId) {
        self.wanted_by.insert(session);
    }

    pub(super) fn disable(&mut self, session: SessionId) {
        self.wanted_by.remove(&session);
    }

    /// Starts a round and schedules the next, if a session needs them. Returns its number and the
    /// links to probe. Forgets rounds that are older than the detection `window`.
    pub(super) fn begin_round<A: Address>(
        &mut self,
        window: Duration,
        topology: &Topology<'_, A>,
        env: &mut Env<A>,
    ) -> Option<(u64, Vec<LinkId>)> {
        if self.wanted_by.is_empty() {
            return None;
        }

        let Topology { swim, links, view } = topology;
        let now = env.now.mono;
        self.last += 1;
        self.rounds.retain(|_, asked| *asked >= now.earlier_by(window));
        self.rounds.insert(self.last, now);

        let is_probed = |peer: &PeerId| links.to(*peer).is_some() && view.has_peer(*peer);
        self.probed = swim.live_peers().filter(is_probed).collect();
        env.arm_after(Timer::QuorumProbes, window / 4);

        let voters = swim
            .live_peers()
            .filter(|peer| !view.is_non_voter(*peer) || view.hosts_applicant(*peer));
        Some((self.last, voters.filter_map(|peer| links.to(peer)).collect()))
    }

    /// Adds a visible peer to the last round, and returns that round if it had missed the peer. A
    /// new member must count before the next round, because a rolling restart may remove another
    /// one by then.
    pub(super) fn add_to_last_round(&mut self, peer: PeerId) -> Option<u64> {
        (!self.wanted_by.is_empty() && self.probed.insert(peer)).then_some(self.last)
    }

    /// Reports the members on `peer`, which has answered `round`, to the sessions that need probes.
    pub(super) fn on_reply<A: Address>(
        &self,
        peer: PeerId,
        round: u64,
        sessions: &Sessions,
        view: &View,
        env: &mut Env<A>,
    ) {
        let Some(&asked) = self.rounds.get(&round) else { return };
        for &id in &self.wanted_by {
            let Some(session) = sessions.get(id) else { continue };
            let there = view.members(session.scope()).filter(|member| member.peer == peer);
            let boots = there.map(|member| member.info.id.boot);
            for member in boots.filter(|boot| *boot != session.boot()) {
                env.emit(Output::Contact { session: id, member, asked });
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::engine::fixture::{DETECTION, Peers, advance, boot, env, link, open, outputs, peer};

    #[test]
    fn reply_counts_from_the_start_of_its_round_until_that_is_forgotten() {
        let peers = Peers::linked(&[2]);
        let mut env = env();
        let mut sessions = Sessions::default();
        let mut probes = QuorumProbes::default();
        assert_eq!(probes.begin_round(DETECTION, &peers.topology(), &mut env), None);
        probes.enable(open(&mut sessions, 1));
        let sent = env.now.mono;
        let round = probes.begin_round(DETECTION, &peers.topology(), &mut env);
        assert_eq!(round, Some((1, vec![link(2)])));

        advance(&mut env, DETECTION * 2);
        probes.on_reply(peer(2), 1, &sessions, &peers.view, &mut env);
        assert!(matches!(
            outputs(&mut env)[..],
            [Output::Contact { member, asked, .. }] if member == boot(2) && asked == sent
        ));
        probes.begin_round(DETECTION, &peers.topology(), &mut env);
        probes.on_reply(peer(2), 1, &sessions, &peers.view, &mut env);
        assert!(outputs(&mut env).is_empty());
    }
}
