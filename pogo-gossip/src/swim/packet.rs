//! SWIM packet types.

use std::net::SocketAddr;

use serde::{Deserialize, Serialize};

use crate::peer::{PeerId, Update};

/// A failure detector message, sent as a datagram or over a link as a fallback.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Packet<A = SocketAddr> {
    /// The sender.
    pub from: PeerId,
    /// The request or reply.
    pub body: Body,
    /// Piggybacked peer updates, as many as fit.
    pub updates: Vec<Update<A>>,
}

/// The request or reply in a SWIM packet.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Body {
    /// A direct probe. Only `to` replies, because a new peer may have taken over its address.
    Ping {
        /// The peer being probed.
        to: PeerId,
        /// Probe number, echoed in the reply.
        probe: u64,
    },
    /// The reply to a `Ping`, or the relayed reply to a `PingReq`.
    Ack {
        /// The peer that was probed.
        of: PeerId,
        /// The number of the probe being answered.
        probe: u64,
    },
    /// An indirect probe: asks the receiver to ping `target` and relay the reply.
    PingReq {
        /// The peer to probe.
        target: PeerId,
        /// Probe number, echoed in the reply.
        probe: u64,
    },
    /// In reply to `PingReq`: the helper is alive, but the target timed out (Lifeguard). In reply
    /// to `Ping`: the prober is unknown and should introduce itself.
    Nack {
        /// The number of the probe being answered.
        probe: u64,
    },
    /// Carries only peer updates.
    Gossip,
}
