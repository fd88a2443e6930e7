//! Address records, signed by their peer so that any other peer can forward them.

use libp2p::{
    Multiaddr,
    identity::{Keypair, ed25519::PublicKey},
};
use serde::{Deserialize, Serialize};

use crate::identity::Identity;

/// Domain separation label for address record signatures. Part of the wire protocol.
const PURPOSE: &[u8] = b"pogo place 1";

/// Maximum number of addresses per record, and maximum size of each in bytes.
pub(crate) const MOST: usize = 32;
const LONGEST: usize = 256;

/// A signed list of one peer's addresses.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Place {
    /// The peer that signed the record.
    pub(crate) peer: Identity,
    /// Orders a peer's records: Unix milliseconds or the previous version plus one, whichever is
    /// greater.
    pub(crate) version: u64,
    addresses: Vec<Vec<u8>>,
    signature: Vec<u8>,
}

impl Place {
    /// Creates and signs a record. Returns `None` if signing fails.
    pub(crate) fn new(
        key: &Keypair,
        peer: Identity,
        version: u64,
        addresses: &[Multiaddr],
    ) -> Option<Self> {
        let addresses = addresses.iter().map(Multiaddr::to_vec);
        let addresses = addresses.filter(|it| it.len() <= LONGEST).take(MOST).collect();
        let mut place = Self { peer, version, addresses, signature: Vec::new() };
        place.signature = key.sign(&place.signed()?).ok()?;
        Some(place)
    }

    /// Returns whether the record is within the size limits and has a valid signature.
    pub(crate) fn is_genuine(&self) -> bool {
        let is_bounded = self.addresses.len() <= MOST
            && self.addresses.iter().all(|address| address.len() <= LONGEST);
        is_bounded
            && self.signed().is_some_and(|signed| {
                PublicKey::try_from_bytes(&self.peer.key())
                    .is_ok_and(|key| key.verify(&signed, &self.signature))
            })
    }

    /// Returns the addresses, skipping any that cannot be parsed.
    pub(crate) fn addresses(&self) -> impl Iterator<Item = Multiaddr> {
        self.addresses.iter().filter_map(|bytes| Multiaddr::try_from(bytes.clone()).ok())
    }

    fn signed(&self) -> Option<Vec<u8>> {
        let said = (PURPOSE, self.peer, self.version, &self.addresses);
        postcard::to_allocvec(&said).ok()
    }
}
