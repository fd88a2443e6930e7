//! The engine's configuration, inputs and outputs.

use std::{net::SocketAddr, time::Duration};

use pogo_core::{
    id::{BootId, MemberId, Scope},
    membership::{Event, MemberMetadata, MembershipError, NameChoice},
    node::{Answer, MembershipRequest},
    time::Timestamp,
};

use super::Trust;
use crate::{message::Message, peer::PeerId, swim::Packet, timing::Timing};

/// Settings of an engine.
#[derive(Debug, Clone)]
pub struct Config<A = SocketAddr> {
    /// Backend name used in errors.
    pub backend: &'static str,
    /// Id of the local peer.
    pub me: PeerId,
    /// Advertised address, for both datagrams and streams.
    pub addr: A,
    /// Number of configured seeds. [`Target::Seed`] indexes them from 0.
    pub seeds: usize,
    /// Whether this peer may form a cluster alone.
    pub form: Form,
    /// Protocol intervals and timeouts.
    pub timing: Timing,
    /// Largest cluster, including this peer, that uses a full mesh of links. Must be unlimited if
    /// the transport has no datagrams independent of links.
    pub mesh: usize,
    /// Record signing and reserved member names.
    pub trust: Trust<A>,
}

/// Policy for a peer that cannot reach any seed (R12).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Form {
    /// Form a single-member cluster after the join timeout, if the data directory has records or a loss is accepted.
    /// Otherwise wait until every seed has answered.
    Alone,
    /// Keep waiting for a seed.
    Never,
}

/// Identifies a connection between two peers. Assigned by the transport and never reused.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct LinkId(pub u64);

/// Identifies a local member's session. Assigned by the transport and never reused.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct SessionId(pub u64);

/// Identifies a session request. Each request gets exactly one response.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct CallId(pub u64);

/// The destination of a connection attempt.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Target<A = SocketAddr> {
    /// An index into the configured seeds. The host name is resolved again for each dial. Higher
    /// indexes refer to the addresses of former peers.
    Seed(usize),
    /// A peer's address.
    Peer(A),
}

/// The reason a connection attempt produced no link.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum DialError {
    /// The connection was refused. For a peer address, datagrams must have been refused too. This
    /// proves a failure if the link just closed and no other peer can reach the target.
    #[error("connection refused")]
    Refused,
    /// Every address that the seed resolves to is already connected.
    #[error("already connected to every address of this seed")]
    Met,
    /// The remote process uses a different key, cluster name or protocol version.
    #[error("{0}")]
    Rejected(String),
    /// A timeout, routing error or DNS error. The peer may still be alive.
    #[error("{0}")]
    Unreachable(String),
}

/// An input to the engine. Every input is valid in every state.
#[derive(Debug, Clone)]
pub enum Input<A = SocketAddr> {
    /// The deadline returned by `poll_timeout` has passed.
    Timeout,
    /// A datagram was received.
    Datagram {
        /// Source address.
        from: A,
        /// Decoded contents.
        packet: Packet<A>,
    },
    /// An outbound or inbound connection was established.
    LinkUp {
        /// The new link.
        link: LinkId,
        /// The dialled target, or `None` for an inbound connection.
        dialled: Option<Target<A>>,
    },
    /// A message was received on a link.
    Received {
        /// The receiving link.
        link: LinkId,
        /// The message.
        message: Message<A>,
    },
    /// A link closed or failed. No more inputs follow for it.
    LinkDown(LinkId),
    /// A connection attempt failed.
    DialFailed {
        /// The dialled target.
        target: Target<A>,
        /// The cause of the failure.
        error: DialError,
    },
    /// The kernel of this peer has proved that its process has ended (R53).
    ProvedDead(PeerId),
    /// This peer's advertised address changed. Links from the old address no longer work.
    Moved(A),
    /// A supervisor joins; answered by [`Output::Joined`] or [`Output::JoinFailed`].
    Join {
        /// Id of the new session.
        session: SessionId,
        /// The supervisor's namespace.
        scope: Scope,
        /// The requested member name.
        name: NameChoice,
        /// The supervisor's boot id.
        boot: BootId,
        /// Member attributes used for placement.
        metadata: MemberMetadata,
        /// How long to search for peers before forming a cluster alone.
        within: Duration,
    },
    /// A request from a session; answered by [`Output::Answer`].
    Request {
        /// The requesting session.
        session: SessionId,
        /// Id that the response will carry.
        call: CallId,
        /// The operation to perform.
        request: MembershipRequest,
    },
    /// Enables or disables quorum probes of all peers for a session (R17). Enabling them sends a round at once.
    ProbeAll {
        /// The requesting session.
        session: SessionId,
        /// Whether to send probes.
        on: bool,
    },
    /// A session was dropped. Its member counts as crashed unless it has already left.
    Drop(SessionId),
}

/// An action that the driver must perform for the engine.
#[derive(Debug, Clone)]
pub enum Output<A = SocketAddr> {
    /// Send a datagram; it may be lost.
    Datagram {
        /// Destination address.
        to: A,
        /// The packet to send.
        packet: Packet<A>,
    },
    /// Open a connection; answered by [`Input::LinkUp`] or [`Input::DialFailed`].
    Dial(Target<A>),
    /// Send a message. The link must close if the message cannot be queued.
    Send {
        /// The link to send on.
        link: LinkId,
        /// The message to send.
        message: Message<A>,
    },
    /// Close a link after a time-limited flush. No more inputs follow for it.
    Close(LinkId),
    /// A session joined the cluster.
    Joined {
        /// The session that joined.
        session: SessionId,
        /// The member id assigned to it.
        me: MemberId,
    },
    /// A join failed, and its session was removed.
    JoinFailed {
        /// The session that tried to join.
        session: SessionId,
        /// The cause of the failure.
        error: MembershipError,
    },
    /// Deliver a membership event to a session.
    Event {
        /// The receiving session.
        session: SessionId,
        /// The event to deliver.
        event: Event,
    },
    /// A member answered a quorum probe.
    Contact {
        /// The session that enabled probing.
        session: SessionId,
        /// The member that answered.
        member: BootId,
        /// When the probe was sent.
        asked: Timestamp,
    },
    /// A previously live peer was declared failed.
    Detected {
        /// How long the peer was suspected. Zero if its exit was detected directly.
        after: Duration,
    },
    /// The response to a session request.
    Answer {
        /// Id of the request.
        call: CallId,
        /// The result of the request.
        answer: Answer,
    },
}
