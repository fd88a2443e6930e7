//! Peer identities, addresses and liveness states.

use std::{
    fmt::{self, Debug, Display},
    net::SocketAddr,
};

use serde::{Deserialize, Serialize, de::DeserializeOwned};

/// Identifies one run of an engine. It consists of 128 random bits and is never reused.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct PeerId(u128);

impl PeerId {
    /// Creates an id from random bits supplied by the caller.
    pub const fn from_random(bits: u128) -> Self {
        Self(bits)
    }

    /// Returns the raw 128-bit value.
    pub const fn bits(self) -> u128 {
        self.0
    }
}

impl Debug for PeerId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "peer:{:08x}", self.0 >> 96)
    }
}

/// A network address that peers advertise and transports dial.
///
/// An address belongs to one peer at a time, so a new peer there implies that the previous one is
/// dead. If a peer's datagrams come from a different address, a refused dial does not prove that it
/// failed.
pub trait Address:
    Clone + Ord + Debug + Display + Serialize + DeserializeOwned + Send + Sync + 'static
{
    /// Returns an upper bound on the encoded size. Several addresses must fit in one datagram.
    fn wire_bytes(&self) -> usize;
}

impl Address for SocketAddr {
    fn wire_bytes(&self) -> usize {
        match self {
            Self::V4(_) => 8,
            Self::V6(_) => 20,
        }
    }
}

/// A peer's liveness state. At the same SWIM incarnation number, later variants override earlier
/// ones.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Life {
    /// The peer responds to probes.
    Alive,
    /// The peer missed a probe and will be declared failed unless it refutes the suspicion.
    Suspect,
    /// The peer has been declared failed.
    Dead,
    /// The peer left gracefully. It never returns under the same id.
    Left,
}

/// A gossiped update about one peer (SWIM, section 4.2).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Update<A = SocketAddr> {
    /// The peer that the update describes.
    pub peer: PeerId,
    /// The peer's advertised address, for both datagrams and streams.
    pub addr: A,
    /// The SWIM incarnation number. Only the peer itself increments it, to refute a suspicion or
    /// failure.
    pub refutation: u64,
    /// The version of the peer's owned records when it last joined or refuted. Older replicas are
    /// stale.
    pub owned: u64,
    /// The peer's liveness state.
    pub life: Life,
}
