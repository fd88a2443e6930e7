//! Peer identities based on public keys.

use std::{fmt, str::FromStr};

use libp2p::identity::Keypair;
use pogo_gossip::peer::{Address, PeerId};
use serde::{Deserialize, Deserializer, Serialize, Serializer, de::Error as _};

/// Prefix of a libp2p peer id that embeds an Ed25519 key: identity multihash of 36 bytes, key type
/// Ed25519, key length 32.
const HEAD: [u8; 6] = [0x00, 0x24, 0x08, 0x01, 0x12, 0x20];

/// Mask for the per-run random bits of an engine id. The other bits come from the public key.
const START: u128 = (1 << 48) - 1;

/// A peer's Ed25519 public key, which identifies it. Its text form is the libp2p peer id,
/// `12D3Koo...`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Identity(libp2p::PeerId);

/// Error converting a string or key into an [`Identity`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum NoIdentity {
    /// The string is not a valid peer id.
    #[error("is not a valid peer id: `pogo peer-id` prints a member's id (12D3Koo...)")]
    Malformed,
    /// The key type is not Ed25519.
    #[error("is not an Ed25519 peer id; Pogo supports only Ed25519 keys")]
    OtherKey,
}

impl Identity {
    /// Returns the identity of a key pair.
    ///
    /// # Errors
    /// Returns [`NoIdentity::OtherKey`] if the key is not Ed25519.
    pub fn of(key: &Keypair) -> Result<Self, NoIdentity> {
        Self::of_node(key.public().to_peer_id())
    }

    /// Converts a libp2p peer id, which must embed an Ed25519 key.
    pub(crate) fn of_node(node: libp2p::PeerId) -> Result<Self, NoIdentity> {
        if node.to_bytes().starts_with(&HEAD) { Ok(Self(node)) } else { Err(NoIdentity::OtherKey) }
    }

    /// Returns the libp2p peer id.
    pub(crate) const fn node(self) -> libp2p::PeerId {
        self.0
    }

    pub(crate) fn from_key(key: [u8; 32]) -> Result<Self, NoIdentity> {
        let node = libp2p::PeerId::from_bytes(&[&HEAD[..], &key].concat());
        node.map(Self).map_err(|_error| NoIdentity::Malformed)
    }

    /// Returns the raw public key.
    pub(crate) fn key(self) -> [u8; 32] {
        let bytes = self.0.to_bytes();
        // Both constructors guarantee that the id ends with a 32-byte key.
        bytes.last_chunk().copied().unwrap_or_default()
    }

    /// Returns the engine id for one run. It embeds part of the key, so that other peers cannot
    /// claim it.
    pub(crate) fn engine(self, start: u128) -> PeerId {
        PeerId::from_random(self.mark() | start & START)
    }

    /// Returns whether the engine id belongs to this identity.
    pub(crate) fn has(self, engine: PeerId) -> bool {
        engine.bits() & !START == self.mark()
    }

    /// Returns the first 80 bits of the public key.
    fn mark(self) -> u128 {
        let first = self.key().first_chunk().copied().unwrap_or_default();
        u128::from_be_bytes(first) & !START
    }
}

impl fmt::Display for Identity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&self.0, f)
    }
}

impl FromStr for Identity {
    type Err = NoIdentity;

    fn from_str(text: &str) -> Result<Self, NoIdentity> {
        let node = text.trim().parse().map_err(|_error| NoIdentity::Malformed)?;
        Self::of_node(node)
    }
}

impl Address for Identity {
    fn wire_bytes(&self) -> usize {
        32
    }
}

impl Serialize for Identity {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.key().serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for Identity {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Self::from_key(<[u8; 32]>::deserialize(deserializer)?).map_err(D::Error::custom)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn identity() -> Identity {
        Identity::of(&Keypair::generate_ed25519()).unwrap()
    }

    #[test]
    fn identity_round_trips_as_text_and_bytes() {
        let one = identity();
        assert!(one.to_string().starts_with("12D3Koo"), "{one}");
        assert_eq!(one.to_string().parse(), Ok(one));
        let bytes = postcard::to_vec(&one).unwrap();
        assert_eq!((bytes.len(), postcard::from_bytes(&bytes)), (one.wire_bytes(), Ok(one)));
    }

    #[test]
    fn engine_ids_are_distinct_and_bound_to_their_key() {
        let one = identity();
        let other = identity();
        let starts = [one.engine(1), one.engine(u128::MAX)];
        assert_ne!(starts[0], starts[1]);
        for start in starts {
            assert!(one.has(start) && !other.has(start));
        }
    }

    #[test]
    fn invalid_peer_id_is_rejected_with_the_reason() {
        for (text, error) in [
            ("", NoIdentity::Malformed),
            ("node-1", NoIdentity::Malformed),
            ("QmYyQSo1c1Ym7orWxLYvCrM2EmxFTANf8wXmmE7DWjhx5N", NoIdentity::OtherKey),
        ] {
            assert_eq!(text.parse::<Identity>(), Err(error), "{text}");
        }
    }
}
