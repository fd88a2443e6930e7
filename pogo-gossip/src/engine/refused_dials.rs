//! Fast failure detection from refused connections.
//!
//! If a link closes and a redial is refused, either the process died or a firewall or proxy is
//! refusing for it. To distinguish the two, this peer asks the others. A witness replies `Ack` if
//! it is still connected to the target, and `Nack` if it is refused too. If all reply `Nack`, the
//! target is declared failed one round trip after its links closed, without a timeout. Otherwise
//! the SWIM failure detector decides.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use super::{LinkId, Target, links::Links, topology::Topology};
use crate::{
    LOG,
    peer::{Address, Life, PeerId},
    swim::{Body, Swim},
};

/// First probe number for witness requests, chosen not to collide with SWIM probe numbers.
const FIRST_WITNESS_PROBE: u64 = 1 << 63;

/// One effect of [`Refusals`].
#[derive(Debug, PartialEq, Eq)]
pub(super) enum RefusalOutput {
    /// Send a witness request or reply.
    Send(LinkId, Body),
    /// The peer may have lost the writes that it acknowledged.
    ForgetAcks(PeerId),
    /// No witness can reach the peer.
    DeclareFailed(PeerId),
}

/// Tracks peers that refuse connections. The caller drains [`Refusals::poll_output`] after each
/// call that takes the links or the topology.
#[derive(Debug, Default)]
pub(super) struct Refusals {
    /// Whether a refusal can prove a failure at all.
    is_enabled: bool,
    /// Peers whose link closed and has not been restored. A refused dial may prove that they
    /// failed.
    disconnected: BTreeSet<PeerId>,
    /// Peers that refused the last dial and have not connected since.
    refused: BTreeSet<PeerId>,
    /// Peers whose datagram source differs from their advertised address. They are probably behind
    /// a proxy, so a refusal proves nothing.
    proxied: BTreeSet<PeerId>,
    /// Peers that will be declared failed unless a witness can reach them.
    checks: BTreeMap<PeerId, WitnessCheck>,
    /// Witness requests waiting for the result of our own dial, by target.
    requesters: BTreeMap<PeerId, Vec<(LinkId, u64)>>,
    last: u64,
    outputs: VecDeque<RefusalOutput>,
}

#[derive(Debug)]
struct WitnessCheck {
    number: u64,
    /// Witnesses that have not replied yet.
    missing: BTreeSet<PeerId>,
}

impl Refusals {
    pub(super) fn new(is_enabled: bool) -> Self {
        Self { is_enabled, ..Self::default() }
    }

    pub(super) fn poll_output(&mut self) -> Option<RefusalOutput> {
        self.outputs.pop_front()
    }

    /// Checks the source address of a peer's datagram to detect a proxy.
    pub(super) fn note_source<A: Address>(&mut self, peer: PeerId, from: &A, swim: &Swim<A>) {
        match swim.peer(peer) {
            Some(_) if pogo_core::mutant::is_mutated("proxy refuses for its peer") => false,
            Some(held) if held.life < Life::Dead && held.addr != *from => self.proxied.insert(peer),
            Some(_) | None => self.proxied.remove(&peer),
        };
    }

    /// Records that the last link to `peer` has closed.
    pub(super) fn on_disconnected(&mut self, peer: PeerId) {
        self.disconnected.insert(peer);
    }

    /// Forgets the closed link of a peer that is no longer dialled.
    pub(super) fn forget_disconnection(&mut self, peer: PeerId) {
        self.disconnected.remove(&peer);
    }

    /// Marks a newly connected peer as alive and resends any witness requests to it.
    pub(super) fn on_connected<A: Address>(&mut self, peer: PeerId, links: &Links<A>) {
        self.disconnected.remove(&peer);
        self.clear_refusal(peer);

        let Some(link) = links.to(peer) else { return };
        let checks = self.checks.iter().filter(|(_, check)| check.missing.contains(&peer));
        self.outputs.extend(checks.map(|(target, check)| request(link, *target, check.number)));
    }

    /// Handles a failed dial of a live peer that has no link.
    pub(super) fn on_dial_failed<A: Address>(
        &mut self,
        peer: PeerId,
        is_refused: bool,
        topology: &Topology<'_, A>,
    ) {
        if is_refused && self.can_prove_failure(peer) {
            self.on_refused(peer, topology);
        } else {
            self.clear_refusal(peer);
        }
    }

    /// Handles witness requests and replies. Returns `true` if the packet was consumed. SWIM sends
    /// `PingReq` only by datagram, but it must still see replies for their piggybacked updates.
    ///
    /// `dial` tries to reach the target of a request, and returns whether a dial is pending.
    pub(super) fn on_packet<A: Address>(
        &mut self,
        link: LinkId,
        body: Body,
        topology: &Topology<'_, A>,
        dial: impl FnOnce(Target<A>) -> bool,
    ) -> bool {
        let Some(from) = topology.links.peer(link) else { return false };
        match body {
            Body::PingReq { target, probe } if target != topology.view.me() => {
                // The requester was refused too.
                if let Some(check) = self.checks.get_mut(&target) {
                    check.missing.remove(&from);
                }
                self.on_request(link, target, probe, topology, dial);
                return true;
            }
            Body::Ack { of, probe } if probe >= FIRST_WITNESS_PROBE => {
                if self.checks.get(&of).is_some_and(|check| check.number == probe) {
                    tracing::debug!(
                        target: LOG,
                        peer = ?of,
                        heard_by = ?from,
                        "a peer refuses our connections, but another peer can reach it"
                    );
                    self.checks.remove(&of);
                }
            }
            Body::Nack { probe } if probe >= FIRST_WITNESS_PROBE => {
                if let Some(check) = self.checks.values_mut().find(|check| check.number == probe) {
                    check.missing.remove(&from);
                }
                self.conclude();
            }
            Body::Ping { .. }
            | Body::PingReq { .. }
            | Body::Ack { .. }
            | Body::Nack { .. }
            | Body::Gossip => {}
        }
        false
    }

    /// Clears the refusal state of a peer that failed or left.
    pub(super) fn forget(&mut self, peer: PeerId) {
        self.refused.remove(&peer);
        self.proxied.remove(&peer);
        self.checks.remove(&peer);
        self.answer_requesters(peer, false);
        self.remove_witness(peer);
    }

    /// Returns whether a refused connection to `peer` can prove that it failed.
    pub(super) fn can_prove_failure(&self, peer: PeerId) -> bool {
        self.is_enabled && !self.proxied.contains(&peer)
    }

    /// Records that `peer` has not refused the last dial, so that it may be alive.
    fn clear_refusal(&mut self, peer: PeerId) {
        self.refused.remove(&peer);
        self.checks.remove(&peer);
        self.answer_requesters(peer, true);
    }

    /// Handles a refused dial by asking witnesses, at most once per closed link.
    fn on_refused<A: Address>(&mut self, peer: PeerId, topology: &Topology<'_, A>) {
        let Topology { swim, links, .. } = topology;
        self.refused.insert(peer);

        // Peers that asked us were refused too, so there is no need to ask them.
        let requesters = self.answer_requesters(peer, false).into_iter();
        let requesters: BTreeSet<PeerId> =
            requesters.filter_map(|(link, _)| links.peer(link)).collect();

        if self.disconnected.remove(&peer) {
            self.outputs.push_back(RefusalOutput::ForgetAcks(peer));

            let is_mesh = swim.is_mesh();
            let may_know = |witness: &PeerId| {
                *witness != peer
                    && !pogo_core::mutant::is_mutated("nobody is asked about a refusal")
                    && !requesters.contains(witness)
                    && !self.refused.contains(witness)
                    && (is_mesh || links.to(*witness).is_some())
            };
            let missing: BTreeSet<PeerId> = swim.live_peers().filter(may_know).collect();

            let number = FIRST_WITNESS_PROBE | self.last;
            self.last += 1;
            let witnesses = missing.iter().filter_map(|witness| links.to(*witness));
            self.outputs.extend(witnesses.map(|link| request(link, peer, number)));
            self.checks.insert(peer, WitnessCheck { number, missing });
        }

        self.remove_witness(peer);
    }

    /// Answers a witness request. Dials `target` first if there is no link to it.
    fn on_request<A: Address>(
        &mut self,
        link: LinkId,
        target: PeerId,
        probe: u64,
        topology: &Topology<'_, A>,
        dial: impl FnOnce(Target<A>) -> bool,
    ) {
        let living = topology.swim.peer(target).filter(|state| state.life < Life::Dead);
        let is_reachable = match living {
            Some(_) if topology.links.to(target).is_some() => true,
            Some(living) if !self.refused.contains(&target) => {
                if dial(Target::Peer(living.addr.clone())) {
                    return self.requesters.entry(target).or_default().push((link, probe));
                }
                true
            }
            Some(_) | None => false,
        };

        self.outputs.push_back(reply(link, target, probe, is_reachable));
        self.conclude();
    }

    /// Answers the pending witness requests about `peer` and returns them.
    fn answer_requesters(&mut self, peer: PeerId, is_reachable: bool) -> Vec<(LinkId, u64)> {
        let requests = self.requesters.remove(&peer).unwrap_or_default();
        for (link, probe) in &requests {
            self.outputs.push_back(reply(*link, peer, *probe, is_reachable));
        }
        requests
    }

    /// Stops waiting for `peer` as a witness.
    fn remove_witness(&mut self, peer: PeerId) {
        for check in self.checks.values_mut() {
            check.missing.remove(&peer);
        }
        self.conclude();
    }

    /// Declares failed every peer that no witness can reach.
    fn conclude(&mut self) {
        self.checks.retain(|peer, check| {
            let is_proven = check.missing.is_empty();
            self.outputs.extend(is_proven.then_some(RefusalOutput::DeclareFailed(*peer)));
            !is_proven
        });
    }
}

const fn request(link: LinkId, target: PeerId, probe: u64) -> RefusalOutput {
    RefusalOutput::Send(link, Body::PingReq { target, probe })
}

const fn reply(link: LinkId, target: PeerId, probe: u64, is_reachable: bool) -> RefusalOutput {
    let body = if is_reachable { Body::Ack { of: target, probe } } else { Body::Nack { probe } };
    RefusalOutput::Send(link, body)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::engine::fixture::{Peers, addr, link, peer};

    const PROBE: u64 = FIRST_WITNESS_PROBE;

    fn outputs(refusals: &mut Refusals) -> Vec<RefusalOutput> {
        std::iter::from_fn(|| refusals.poll_output()).collect()
    }

    /// Returns the state after the link to peer 2 has closed. Peer 3 is a witness.
    fn disconnected() -> (Refusals, Peers) {
        let mut peers = Peers::linked(&[2, 3]);
        peers.unlink(2);
        let mut refusals = Refusals::new(true);
        refusals.on_disconnected(peer(2));
        (refusals, peers)
    }

    #[test]
    fn refusal_proves_failure_only_if_the_witness_is_refused_too() {
        for (body, expected) in [
            (Body::Nack { probe: PROBE }, vec![RefusalOutput::DeclareFailed(peer(2))]),
            (Body::Ack { of: peer(2), probe: PROBE }, vec![]),
        ] {
            let (mut refusals, peers) = disconnected();
            refusals.on_dial_failed(peer(2), true, &peers.topology());
            assert_eq!(
                outputs(&mut refusals),
                [RefusalOutput::ForgetAcks(peer(2)), request(link(3), peer(2), PROBE)]
            );
            assert!(!refusals.on_packet(link(3), body, &peers.topology(), |_| false));
            assert_eq!(outputs(&mut refusals), expected);
        }
    }

    #[test]
    fn refusal_of_a_proxied_peer_is_ignored() {
        let (mut refusals, peers) = disconnected();
        refusals.note_source(peer(2), &addr(9), &peers.swim);
        refusals.on_dial_failed(peer(2), true, &peers.topology());
        assert_eq!(outputs(&mut refusals), []);
    }

    #[test]
    fn witness_replies_after_its_own_dial_and_does_not_ask_the_requester() {
        let (mut refusals, peers) = disconnected();
        let body = Body::PingReq { target: peer(2), probe: PROBE };
        let dial = |target| target == Target::Peer(addr(2));
        assert!(refusals.on_packet(link(3), body, &peers.topology(), dial));
        assert_eq!(outputs(&mut refusals), []);
        refusals.on_dial_failed(peer(2), true, &peers.topology());
        assert_eq!(
            outputs(&mut refusals),
            [
                reply(link(3), peer(2), PROBE, false),
                RefusalOutput::ForgetAcks(peer(2)),
                RefusalOutput::DeclareFailed(peer(2)),
            ]
        );
    }
}
