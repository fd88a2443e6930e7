//! Turns streams into links: runs the handshake, exchanges address records and dispatches frames.

use std::{collections::BTreeSet, io, sync::Arc, time::Duration};

use libp2p::swarm::{ConnectionId, Stream};
use pogo_gossip::{
    codec::Refusal,
    driver::link::{Link, LinkEvent},
    engine::{DialError, Input, LinkId, Target},
    message::Message,
};
use tokio::{io::split, time::timeout};
use tokio_util::compat::{Compat, FuturesAsyncReadCompatExt};

use super::{
    Arrival, Node, Open,
    book::Told,
    streams::{NoStream, Opened},
};
use crate::{
    LOG,
    identity::Identity,
    wire::{
        Reader, Said, Writer,
        hello::{Parted, greet},
        place::Place,
    },
};

/// Time allowed for a connection to authenticate.
pub(super) const GREETING: Duration = Duration::from_secs(5);

/// Delay before closing a relayed link, so that both ends can switch to the direct one.
const HAND_OVER: Duration = Duration::from_secs(2);

/// The result of a handshake.
#[derive(Debug)]
pub(crate) struct Greeted {
    peer: Identity,
    connection: ConnectionId,
    stream: Result<Box<Compat<Stream>>, Parted>,
}

impl Node {
    /// Starts the handshake on a connection's new stream.
    pub(super) fn on_opened(&mut self, Opened { peer, connection, stream }: Opened) {
        let Ok(peer) = Identity::of_node(peer) else {
            return self.part(connection, Refusal::Foreign, NoStream::Foreign.to_string());
        };
        let stream = match stream {
            Ok(stream) => stream,
            Err(error @ NoStream::Foreign) => {
                self.on_foreign(peer);
                return self.part(connection, Refusal::Foreign, error.to_string());
            }
            Err(error @ NoStream::Broke) => {
                self.on_no_link(connection, DialError::Unreachable(error.to_string()));
                return;
            }
        };
        let admits = self.admits(peer);
        let (me, realm) = (self.me, Arc::clone(&self.realm));
        let arrivals = self.shared.arrivals.clone();
        self.spawn(async move {
            let mut stream = Box::new(stream.compat());
            let greeting = greet(&mut *stream, &realm, (me, peer), admits);
            let late = |_elapsed| Err(Parted::Broke(io::ErrorKind::TimedOut.into()));
            let greeted = timeout(GREETING, greeting).await.unwrap_or_else(late);
            let stream = greeted.map(|()| stream);
            // Sending fails only after the network has shut down.
            drop(arrivals.send(Arrival::Greeted(Greeted { peer, connection, stream })));
        });
    }

    /// Counts and closes a rejected connection.
    fn part(&mut self, connection: ConnectionId, refusal: Refusal, why: String) {
        self.shared.counters.note(|it| it.refused_streams.count(refusal));
        self.on_no_link(connection, DialError::Rejected(why));
        self.swarm.close_connection(connection);
    }

    pub(super) fn on_greeted(&mut self, Greeted { peer, connection, stream }: Greeted) {
        let there = self.connections.get(&connection).map(|it| it.addr.to_string());
        let there = there.unwrap_or_default();
        match stream {
            Ok(stream) => self.link(peer, connection, *stream),
            Err(Parted::Refused(objection)) => {
                let why = objection.told_of(peer);
                tracing::debug!(target: LOG, %there, %why, "rejected a connection");
                self.on_foreign(peer);
                self.part(connection, objection.refusal(), format!("{there}: {why}"));
            }
            Err(Parted::Rejected(objection)) => {
                self.on_foreign(peer);
                let why = format!("{there}: {}", objection.told_to(self.me));
                self.on_no_link(connection, DialError::Rejected(why));
                self.swarm.close_connection(connection);
            }
            Err(Parted::Foreign(refusal)) => {
                self.part(connection, refusal, format!("{there}: {refusal}"));
            }
            Err(Parted::Broke(error)) => {
                if error.kind() == io::ErrorKind::TimedOut {
                    self.shared.counters.note(|it| it.late_handshakes += 1);
                }
                let why = format!("{there}: the handshake failed: {error}");
                self.on_no_link(connection, DialError::Unreachable(why));
                self.swarm.close_connection(connection);
            }
        }
    }

    fn link(&mut self, peer: Identity, connection: ConnectionId, stream: Compat<Stream>) {
        let Some(there) = self.connections.get_mut(&connection) else { return };
        there.is_new = false;
        let is_relayed = there.is_relayed;
        self.swarm.behaviour_mut().streams.trust(connection);
        let id = self.new_link();
        let codec = (Writer, Reader { peer });
        let (link, reader, writer) = Link::open(id, split(stream), codec, &self.shared);
        while self.streams.try_join_next().is_some() {}
        self.streams.spawn(reader);
        self.streams.spawn(writer);
        self.links.insert(id, Open { link, peer, connection, is_relayed });
        self.by_peer.entry(peer).or_default().insert((is_relayed, id));
        self.count_links();
        let dialled = self.calls.answer(connection, peer);
        self.inputs.push_back(Input::LinkUp { link: id, dialled });
        self.say_places(id);
        let relayed = self.by_peer.get(&peer).into_iter().flatten().filter(|(relayed, _)| *relayed);
        let relayed: Vec<LinkId> = relayed.map(|(_, link)| *link).collect();
        if relayed.len() < self.by_peer.get(&peer).map_or(0, BTreeSet::len) {
            for link in relayed {
                self.later(HAND_OVER, Arrival::Replaced(link));
            }
        }
    }

    fn new_link(&mut self) -> LinkId {
        self.next_link += 1;
        LinkId(self.next_link)
    }

    /// Gives the engine a loopback link, from which it learns that it dialled itself.
    pub(super) fn meet_oneself(&mut self, target: Target<Identity>) {
        let link = self.new_link();
        self.mirrors.insert(link);
        self.inputs.push_back(Input::LinkUp { link, dialled: Some(target) });
    }

    /// Closes a relayed link if a direct link to the same peer exists.
    pub(super) fn on_replaced(&mut self, link: LinkId) {
        let Some(peer) = self.links.get(&link).map(|it| it.peer) else { return };
        let has_direct = self.by_peer.get(&peer).into_iter().flatten().any(|(relayed, _)| !relayed);
        if has_direct {
            self.broke(link);
        }
    }

    pub(super) fn on_overdue(&mut self, connection: ConnectionId) {
        if self.connections.get(&connection).is_some_and(|it| it.is_new) {
            self.shared.counters.note(|it| it.late_handshakes += 1);
            self.swarm.close_connection(connection);
        }
    }

    pub(super) fn on_link(&mut self, news: LinkEvent<Said>) {
        match news {
            LinkEvent::Messages(delivery) => {
                let link = delivery.link;
                for said in delivery.messages {
                    // An earlier frame may have caused the link to close.
                    let Some(from) = self.links.get(&link).map(|it| it.peer) else { break };
                    self.on_said(link, from, said);
                }
                drop(delivery.permit);
            }
            LinkEvent::Closed(link) => {
                if let Some(connection) = self.closing.remove(&link) {
                    self.swarm.close_connection(connection);
                }
                self.broke(link);
            }
        }
    }

    fn on_said(&mut self, link: LinkId, from: Identity, said: Said) {
        match said {
            // Ignore relayed deltas if their owner is connected, since it sends them complete and
            // in order.
            Said::Message(Message::Owned(delta))
                if !from.has(delta.owner) && self.by_peer.keys().any(|it| it.has(delta.owner)) => {}
            Said::Message(message) => self.inputs.push_back(Input::Received { link, message }),
            Said::Datagram(packet) => {
                self.shared.counters.note(|it| it.datagrams_received += 1);
                self.inputs.push_back(Input::Datagram { from, packet });
            }
            Said::Places(places) => self.on_places(link, places),
        }
    }

    fn on_places(&mut self, link: LinkId, places: Vec<Place>) {
        let mut news = Vec::new();
        for place in places {
            if place.peer == self.me {
                self.outdo(&place);
                continue;
            }
            match self.book.learn(place.clone()) {
                Told::News => news.push(place),
                Told::Known => {}
                Told::Forged => {
                    tracing::warn!(target: LOG, link = link.0, "disconnecting a peer that sent a forged address record");
                    self.shared.counters.note(|it| it.refused_streams.count(Refusal::Seal));
                    return self.broke(link);
                }
            }
        }
        self.pass_on(&news, Some(link));
    }
}
