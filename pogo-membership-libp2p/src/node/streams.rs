//! Opens one Pogo stream per connection and limits unauthenticated connections.
//!
//! The side with the lower peer id opens the stream. That is unambiguous even if both sides
//! dialled, as in hole punching.

use std::{
    collections::{BTreeMap, VecDeque},
    net::IpAddr,
    sync::Arc,
    task::{Context, Poll},
};

use libp2p::{
    Multiaddr, PeerId, StreamProtocol,
    core::{Endpoint, transport::PortUse, upgrade::ReadyUpgrade},
    swarm::{
        ConnectionDenied, ConnectionHandler, ConnectionHandlerEvent, ConnectionId, FromSwarm,
        NetworkBehaviour, Stream, StreamUpgradeError, SubstreamProtocol, THandler, THandlerInEvent,
        THandlerOutEvent, ToSwarm,
        handler::{ConnectionEvent, FullyNegotiatedInbound, FullyNegotiatedOutbound},
    },
};
use pogo_gossip::driver::Counters;

use crate::address::is_relayed;

const PROTOCOL: StreamProtocol = StreamProtocol::new("/pogo/1");

/// Maximum number of unauthenticated connections per IP address. A real peer authenticates within
/// milliseconds.
pub(super) const MAX_UNAUTHENTICATED_PER_IP: usize = 64;

/// The libp2p behaviour that opens Pogo's stream on each connection.
#[derive(Debug)]
pub(super) struct Behaviour {
    me: PeerId,
    opened: VecDeque<Opened>,
    unauthenticated: BTreeMap<ConnectionId, IpAddr>,
    counters: Arc<Counters>,
}

/// The result of opening a connection's stream.
#[derive(Debug)]
pub(super) struct Opened {
    pub(super) peer: PeerId,
    pub(super) connection: ConnectionId,
    pub(super) stream: Result<Stream, NoStream>,
}

/// Error opening a connection's stream.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(super) enum NoStream {
    #[error("the remote libp2p node does not support Pogo's protocol")]
    Foreign,
    #[error("the connection failed during protocol negotiation")]
    Broke,
}

#[derive(Debug, thiserror::Error)]
#[error("too many unauthenticated connections from one address")]
struct Crowded;

impl Behaviour {
    pub(super) fn new(me: PeerId, counters: Arc<Counters>) -> Self {
        Self { me, opened: VecDeque::new(), unauthenticated: BTreeMap::new(), counters }
    }

    /// Marks a connection as authenticated.
    pub(super) fn trust(&mut self, connection: ConnectionId) {
        self.unauthenticated.remove(&connection);
    }

    fn handler(&self, peer: PeerId) -> Handler {
        Handler { opens: self.me < peer, made: None }
    }
}

impl NetworkBehaviour for Behaviour {
    type ConnectionHandler = Handler;
    type ToSwarm = Opened;

    fn handle_pending_inbound_connection(
        &mut self,
        connection: ConnectionId,
        _local: &Multiaddr,
        remote: &Multiaddr,
    ) -> Result<(), ConnectionDenied> {
        // Skip relayed connections, which all have the relay's address.
        let Some(ip) = remote.ip_addr().filter(|_| !is_relayed(remote)) else { return Ok(()) };

        let from_same_ip = self.unauthenticated.values().filter(|other| **other == ip).count();
        if from_same_ip >= MAX_UNAUTHENTICATED_PER_IP
            && !pogo_core::mutant::is_mutated("unauthenticated connections are not counted")
        {
            self.counters.note(|traffic| traffic.crowded_out += 1);
            return Err(ConnectionDenied::new(Crowded));
        }

        self.unauthenticated.insert(connection, ip);
        Ok(())
    }

    fn handle_established_inbound_connection(
        &mut self,
        _connection: ConnectionId,
        peer: PeerId,
        _local: &Multiaddr,
        _remote: &Multiaddr,
    ) -> Result<THandler<Self>, ConnectionDenied> {
        Ok(self.handler(peer))
    }

    fn handle_established_outbound_connection(
        &mut self,
        _connection: ConnectionId,
        peer: PeerId,
        _addr: &Multiaddr,
        _role: Endpoint,
        _port: PortUse,
    ) -> Result<THandler<Self>, ConnectionDenied> {
        Ok(self.handler(peer))
    }

    fn on_swarm_event(&mut self, event: FromSwarm<'_>) {
        if let FromSwarm::ConnectionClosed(closed) = event {
            self.unauthenticated.remove(&closed.connection_id);
        } else if let FromSwarm::ListenFailure(failed) = event {
            self.unauthenticated.remove(&failed.connection_id);
        }
    }

    fn on_connection_handler_event(
        &mut self,
        peer: PeerId,
        connection: ConnectionId,
        stream: THandlerOutEvent<Self>,
    ) {
        self.opened.push_back(Opened { peer, connection, stream });
    }

    fn poll(
        &mut self,
        _cx: &mut Context<'_>,
    ) -> Poll<ToSwarm<Self::ToSwarm, THandlerInEvent<Self>>> {
        // No waker is needed: only the swarm adds events, and it polls afterwards.
        self.opened
            .pop_front()
            .map_or(Poll::Pending, |opened| Poll::Ready(ToSwarm::GenerateEvent(opened)))
    }
}

/// Opens the stream of one connection, or takes the one that the other end opens.
#[derive(Debug)]
pub(super) struct Handler {
    /// Whether this side still has to open the stream.
    opens: bool,
    made: Option<Result<Stream, NoStream>>,
}

impl Handler {
    fn protocol() -> SubstreamProtocol<ReadyUpgrade<StreamProtocol>> {
        SubstreamProtocol::new(ReadyUpgrade::new(PROTOCOL), ())
    }
}

impl ConnectionHandler for Handler {
    type FromBehaviour = !;
    type ToBehaviour = Result<Stream, NoStream>;
    type InboundProtocol = ReadyUpgrade<StreamProtocol>;
    type OutboundProtocol = ReadyUpgrade<StreamProtocol>;
    type InboundOpenInfo = ();
    type OutboundOpenInfo = ();

    fn listen_protocol(&self) -> SubstreamProtocol<Self::InboundProtocol> {
        Self::protocol()
    }

    fn poll(
        &mut self,
        _cx: &mut Context<'_>,
    ) -> Poll<ConnectionHandlerEvent<Self::OutboundProtocol, (), Self::ToBehaviour>> {
        if let Some(made) = self.made.take() {
            return Poll::Ready(ConnectionHandlerEvent::NotifyBehaviour(made));
        }

        if std::mem::take(&mut self.opens) {
            let protocol = Self::protocol();
            return Poll::Ready(ConnectionHandlerEvent::OutboundSubstreamRequest { protocol });
        }

        // No waker is needed: the handler is polled after every connection event.
        Poll::Pending
    }

    fn on_behaviour_event(&mut self, event: !) {
        match event {}
    }

    fn on_connection_event(
        &mut self,
        event: ConnectionEvent<'_, Self::InboundProtocol, Self::OutboundProtocol>,
    ) {
        if let ConnectionEvent::FullyNegotiatedInbound(FullyNegotiatedInbound {
            protocol, ..
        })
        | ConnectionEvent::FullyNegotiatedOutbound(FullyNegotiatedOutbound {
            protocol, ..
        }) = event
        {
            self.made = Some(Ok(protocol));
        } else if let ConnectionEvent::DialUpgradeError(failed) = event {
            self.made = Some(Err(match failed.error {
                StreamUpgradeError::NegotiationFailed => NoStream::Foreign,
                StreamUpgradeError::Timeout
                | StreamUpgradeError::Apply(_)
                | StreamUpgradeError::Io(_) => NoStream::Broke,
            }));
        }
    }
}
