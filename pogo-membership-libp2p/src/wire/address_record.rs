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
pub(crate) const MAX_ENTRIES: usize = 32;
const MAX_BYTES: usize = 256;

/// A signed list of one peer's addresses.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct AddressRecord {
    /// The peer that signed the record.
    pub(crate) peer: Identity,
    /// Orders a peer's records: Unix milliseconds or the previous version plus one, whichever is
    /// greater.
    pub(crate) version: u64,
    addresses: Vec<Vec<u8>>,
    signature: Vec<u8>,
}

impl AddressRecord {
    /// Creates and signs a record. Returns `None` if signing fails.
    pub(crate) fn new(
        key: &Keypair,
        peer: Identity,
        version: u64,
        addresses: &[Multiaddr],
    ) -> Option<Self> {
        // Peers treat a record that exceeds the limits as forged.
        let encoded = addresses.iter().map(Multiaddr::to_vec);
        let addresses =
            encoded.filter(|bytes| bytes.len() <= MAX_BYTES).take(MAX_ENTRIES).collect();

        let mut address_record = Self { peer, version, addresses, signature: Vec::new() };
        address_record.signature = key.sign(&address_record.signed()?).ok()?;
        Some(address_record)
    }

    /// Returns whether the record is within the size limits and has a valid signature.
    pub(crate) fn is_genuine(&self) -> bool {
        let is_bounded = self.addresses.len() <= MAX_ENTRIES
            && self.addresses.iter().all(|address| address.len() <= MAX_BYTES);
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
        let payload = (PURPOSE, self.peer, self.version, &self.addresses);
        postcard::to_vec(&payload).ok()
    }
}
