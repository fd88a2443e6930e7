//! Turns streams into links: runs the handshake, exchanges address records and dispatches frames.

use std::{collections::BTreeSet, io, sync::Arc, time::Duration};

use libp2p::swarm::{ConnectionId, Stream};
use pogo_core::codec::Refusal;
use pogo_gossip::{
    driver::{
        compression::Compression,
        link::{Link, LinkEvent},
    },
    engine::{DialError, Input, LinkId, Target},
    message::Message,
};
use tokio::{io::split, time::timeout};
use tokio_util::compat::{Compat, FuturesAsyncReadCompatExt};

use super::{
    Node, Open, TaskEvent,
    address_book::MergeResult,
    bulk_meter::{Metered, Source},
    streams::{NoStream, Opened},
};
use crate::{
    LOG,
    address::is_quic,
    config::is_loopback,
    identity::Identity,
    wire::{
        Payload, Reader, Writer,
        address_record::AddressRecord,
        handshake::{HandshakeError, run_handshake},
    },
};

/// Time allowed for a connection to authenticate.
pub(super) const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);

/// Delay before closing a relayed link, so that both ends can switch to the direct one.
const RELAY_CLOSE_DELAY: Duration = Duration::from_secs(2);

/// The result of a handshake.
#[derive(Debug)]
pub(crate) struct HandshakeDone {
    peer: Identity,
    connection: ConnectionId,
    stream: Result<Box<Compat<Stream>>, HandshakeError>,
}

impl Node {
    /// Starts the handshake on a connection's new stream.
    pub(super) fn on_opened(&mut self, Opened { peer, connection, stream }: Opened) {
        let Ok(peer) = Identity::of_node(peer) else {
            return self.reject(connection, Refusal::Foreign, NoStream::Foreign.to_string());
        };

        let stream = match stream {
            Ok(stream) => stream,
            Err(error @ NoStream::Foreign) => {
                self.on_foreign(peer);
                return self.reject(connection, Refusal::Foreign, error.to_string());
            }
            Err(error @ NoStream::Broke) => {
                self.on_no_link(connection, DialError::Unreachable(error.to_string()));
                return;
            }
        };

        // The handshake also runs for a peer that is not admitted, so that the peer learns the reason.
        let admits = self.admits(peer);
        let me = self.me;
        let security = Arc::clone(&self.security);
        let arrivals = self.shared.arrivals.clone();

        self.spawn(async move {
            let mut stream = Box::new(stream.compat());
            let handshake = run_handshake(&mut *stream, &security, me, peer, admits);
            let timed_out = |_elapsed| Err(HandshakeError::Broke(io::ErrorKind::TimedOut.into()));
            let outcome = timeout(HANDSHAKE_TIMEOUT, handshake).await.unwrap_or_else(timed_out);

            let stream = outcome.map(|()| stream);
            let done = HandshakeDone { peer, connection, stream };
            // Sending fails only after the network has shut down.
            drop(arrivals.send(TaskEvent::HandshakeDone(done)));
        });
    }

    /// Counts and closes a rejected connection.
    fn reject(&mut self, connection: ConnectionId, refusal: Refusal, why: String) {
        self.shared.counters.note(|traffic| traffic.refused_streams.count(refusal));
        self.on_no_link(connection, DialError::Rejected(why));
        self.swarm.close_connection(connection);
    }

    pub(super) fn on_handshake_done(
        &mut self,
        HandshakeDone { peer, connection, stream }: HandshakeDone,
    ) {
        let address = self.connections.get(&connection).map(|remote| remote.addr.to_string());
        let address = address.unwrap_or_default();

        match stream {
            Ok(stream) => self.link(peer, connection, *stream),
            Err(HandshakeError::Refused(reject_reason)) => {
                let why = reject_reason.message_for_rejecter(peer);
                tracing::debug!(target: LOG, there = %address, %why, "rejected a connection");

                self.on_foreign(peer);
                self.reject(connection, reject_reason.refusal(), format!("{address}: {why}"));
            }
            Err(HandshakeError::Rejected(reject_reason)) => {
                self.on_foreign(peer);

                let why = format!("{address}: {}", reject_reason.message_for_rejected(self.me));
                self.on_no_link(connection, DialError::Rejected(why));
                self.swarm.close_connection(connection);
            }
            Err(HandshakeError::Foreign(refusal)) => {
                self.reject(connection, refusal, format!("{address}: {refusal}"));
            }
            Err(HandshakeError::Broke(error)) => {
                if error.kind() == io::ErrorKind::TimedOut {
                    self.shared.counters.note(|traffic| traffic.late_handshakes += 1);
                }

                let why = format!("{address}: the handshake failed: {error}");
                self.on_no_link(connection, DialError::Unreachable(why));
                self.swarm.close_connection(connection);
            }
        }
    }

    fn link(&mut self, peer: Identity, connection: ConnectionId, stream: Compat<Stream>) {
        let Some(remote) = self.connections.get_mut(&connection) else { return };
        remote.is_new = false;
        let is_relayed = remote.is_relayed;
        let compression = Compression::new(!is_relayed && is_loopback(&remote.addr));

        // TCP is metered at the socket. QUIC streams do not block each other, so only this one matters.
        let source = is_quic(&remote.addr).then_some(Source { peer, since: remote.since });
        let stream =
            Metered::new(stream.into_inner(), source, self.shared.arrivals.clone()).compat();
        self.swarm.behaviour_mut().streams.trust(connection);

        let id = self.new_link();
        let codec = (Writer, Reader { peer });
        let (link, reader, writer) = Link::open(id, split(stream), codec, &self.shared);
        while self.streams.try_join_next().is_some() {}
        self.streams.spawn(reader);
        self.streams.spawn(writer);

        let open = Open { link, compression, has_sent_hello: false, peer, connection, is_relayed };
        self.links.insert(id, open);
        self.by_peer.entry(peer).or_default().insert((is_relayed, id));
        self.count_links();

        let dialled = self.dials.answer(connection, peer);
        self.inputs.push_back(Input::LinkUp { link: id, dialled });

        self.send_address_book(id, peer);
        self.on_relay_authenticated(connection);
        if is_relayed {
            self.keep_relayed_link_alive(id);
        }

        let relayed = self.by_peer.get(&peer).into_iter().flatten().filter(|(relayed, _)| *relayed);
        let relayed: Vec<LinkId> = relayed.map(|(_, link)| *link).collect();
        let has_direct = relayed.len() < self.by_peer.get(&peer).map_or(0, BTreeSet::len);
        if has_direct {
            for link in relayed {
                self.schedule(RELAY_CLOSE_DELAY, TaskEvent::Replaced(link));
            }
        }
    }

    fn new_link(&mut self) -> LinkId {
        self.next_link += 1;
        LinkId(self.next_link)
    }

    /// Gives the engine a loopback link, from which it learns that it dialled itself.
    pub(super) fn open_loopback_link(&mut self, target: Target<Identity>) {
        let link = self.new_link();
        self.loopback_links.insert(link);
        self.inputs.push_back(Input::LinkUp { link, dialled: Some(target) });
    }

    /// Closes a relayed link if a direct link to the same peer exists.
    pub(super) fn on_replaced(&mut self, link: LinkId) {
        let Some(peer) = self.links.get(&link).map(|open| open.peer) else { return };

        let has_direct = self.by_peer.get(&peer).into_iter().flatten().any(|(relayed, _)| !relayed);
        if has_direct {
            self.on_link_failed(link);
        }
    }

    pub(super) fn on_overdue(&mut self, connection: ConnectionId) {
        if self.connections.get(&connection).is_some_and(|remote| remote.is_new) {
            self.shared.counters.note(|traffic| traffic.late_handshakes += 1);
            self.swarm.close_connection(connection);
        }
    }

    pub(super) fn on_link(&mut self, event: LinkEvent<Payload>) {
        match event {
            LinkEvent::Messages(delivery) => {
                let link = delivery.link;
                for payload in delivery.messages {
                    // An earlier frame may have caused the link to close.
                    let Some(from) = self.links.get(&link).map(|open| open.peer) else { break };
                    self.on_payload(link, from, payload);
                }

                drop(delivery.permit);
            }
            LinkEvent::Closed(link) => {
                if let Some(connection) = self.closing.remove(&link) {
                    self.swarm.close_connection(connection);
                }
                self.on_link_failed(link);
            }
        }
    }

    fn on_payload(&mut self, link: LinkId, from: Identity, payload: Payload) {
        match payload {
            // Ignore relayed deltas if their owner is connected, since it sends them complete and
            // in order.
            Payload::Message(Message::Owned(delta))
                if !from.has(delta.owner)
                    && self.by_peer.keys().any(|peer| peer.has(delta.owner)) => {}

            Payload::Message(message) => {
                self.inputs.push_back(Input::Received { link, message });
            }
            Payload::Datagram(packet) => {
                self.shared.counters.note(|traffic| traffic.datagrams_received += 1);
                self.inputs.push_back(Input::Datagram { from, packet });
            }
            Payload::Places(records) => self.on_address_records(link, records),
        }
    }

    fn on_address_records(&mut self, link: LinkId, records: Vec<AddressRecord>) {
        let mut new_records = Vec::new();
        for address_record in records {
            if address_record.peer == self.me {
                self.supersede_record(&address_record);
                continue;
            }

            match self.book.learn(address_record.clone()) {
                MergeResult::New => new_records.push(address_record),
                MergeResult::Known => {}
                MergeResult::Forged => {
                    tracing::warn!(target: LOG, link = link.0, "disconnecting a peer that sent a forged address record");
                    self.shared
                        .counters
                        .note(|traffic| traffic.refused_streams.count(Refusal::Seal));
                    return self.on_link_failed(link);
                }
            }
        }

        self.forward_records(&new_records, Some(link));
    }
}
