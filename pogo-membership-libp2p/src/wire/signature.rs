//! Signs and verifies owned records, so that other peers can forward them but not alter them.
//!
//! ```text
//! public key (32)  signature (64)  version (8)  digest (16) ...
//! ```
//!
//! Each digest covers one change. One signature covers a batch of digests and the resulting
//! version. A delta must also carry a signature for its target version. Otherwise a forwarder could
//! suppress updates by sending an empty delta to a version that the owner never reached.

use std::collections::BTreeSet;

use libp2p::identity::{Keypair, ed25519::PublicKey};
use pogo_gossip::{
    owned_records::{Delta, MemberChanges, RecordSignature, Signer, Written},
    peer::PeerId,
};
use sha2::{Digest, Sha256};

use crate::identity::Identity;

/// Domain separation label for record signatures. Part of the wire protocol.
const PURPOSE: &[u8] = b"pogo owned records 1";

const KEY: usize = 32;
const SIGNATURE: usize = 64;
const NUMBER: usize = 8;
const DIGEST: usize = 16;

type ChangeDigest = [u8; DIGEST];

/// Signs the records that this peer publishes.
#[derive(Debug)]
pub(crate) struct RecordSigner {
    pub(crate) keypair: Keypair,
    pub(crate) me: Identity,
}

impl Signer for RecordSigner {
    fn sign(&self, owner: PeerId, number: u64, changes: &[Written<'_>]) -> RecordSignature {
        let digests = changes.iter().flat_map(|change| digest_of(owner, change));
        let payload: Vec<u8> = number.to_le_bytes().into_iter().chain(digests).collect();

        // Ed25519 signing cannot fail, and an empty signature would fail verification anyway.
        let signature = self.keypair.sign(&signed(owner, &payload)).unwrap_or_default();
        RecordSignature::new(&[&self.me.key()[..], &signature, &payload].concat())
    }
}

fn signed(owner: PeerId, payload: &[u8]) -> Vec<u8> {
    [PURPOSE, &owner.bits().to_le_bytes(), payload].concat()
}

fn digest_of(owner: PeerId, change: &Written<'_>) -> ChangeDigest {
    let Written { scope, boot, key, number, value } = change;
    let payload = postcard::to_vec(&(owner, scope, boot, key, number, value));
    let hash = Sha256::digest(payload.unwrap_or_default());
    hash.first_chunk().copied().unwrap_or_default()
}

/// The version and change digests covered by a verified signature.
struct Verified {
    by: RecordSignature,
    number: u64,
    digests: BTreeSet<ChangeDigest>,
}

impl Verified {
    fn new(owner: PeerId, proof: &RecordSignature) -> Option<Self> {
        let (key, rest) = proof.bytes().split_first_chunk::<KEY>()?;
        let (signature, payload) = rest.split_first_chunk::<SIGNATURE>()?;
        let (number, digests) = payload.split_first_chunk::<NUMBER>()?;

        let is_owners_key = Identity::from_key(*key).is_ok_and(|signer| signer.has(owner));
        let is_signed = || {
            PublicKey::try_from_bytes(key)
                .is_ok_and(|key| key.verify(&signed(owner, payload), signature))
        };

        let (digests, []) = digests.as_chunks::<DIGEST>() else { return None };
        (is_owners_key && is_signed()).then(|| Self {
            by: proof.clone(),
            number: u64::from_le_bytes(*number),
            digests: digests.iter().copied().collect(),
        })
    }
}

/// Returns whether the owner signed the delta's target version and every change in it.
pub(crate) fn check(delta: &Delta) -> bool {
    let target = delta.proof.as_ref().and_then(|proof| Verified::new(delta.owner, proof));
    if target.as_ref().is_none_or(|verified| verified.number != delta.to) {
        return false;
    }

    // Changes that share a signature are usually adjacent, so keep the last one that was verified.
    let mut last = target;
    delta.members.iter().flat_map(MemberChanges::written).all(|(change, proof)| {
        let Some(proof) = proof else { return false };
        if !last.as_ref().is_some_and(|verified| verified.by.is(proof)) {
            last = Verified::new(delta.owner, proof);
        }

        last.as_ref()
            .is_some_and(|verified| verified.digests.contains(&digest_of(delta.owner, &change)))
    })
}
