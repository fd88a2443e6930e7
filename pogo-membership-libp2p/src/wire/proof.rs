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
    owned::{Delta, MemberChanges, RecordSignature, Signer, Written},
    peer::PeerId,
};
use sha2::{Digest, Sha256};

use crate::identity::Identity;

/// Domain separation label for record signatures. Part of the wire protocol.
const PURPOSE: &[u8] = b"pogo owned records 1";

const KEY: usize = 32;
const SIGNATURE: usize = 64;
const NUMBER: usize = 8;
const MARK: usize = 16;

type Mark = [u8; MARK];

/// Signs the records that this peer publishes.
#[derive(Debug)]
pub(crate) struct Pen {
    pub(crate) keypair: Keypair,
    pub(crate) me: Identity,
}

impl Signer for Pen {
    fn sign(&self, owner: PeerId, number: u64, changes: &[Written<'_>]) -> RecordSignature {
        let marks = changes.iter().flat_map(|change| mark(owner, change));
        let said: Vec<u8> = number.to_le_bytes().into_iter().chain(marks).collect();
        // Ed25519 signing cannot fail, and an empty signature would fail verification anyway.
        let signature = self.keypair.sign(&signed(owner, &said)).unwrap_or_default();
        RecordSignature::new(&[&self.me.key()[..], &signature, &said].concat())
    }
}

fn signed(owner: PeerId, said: &[u8]) -> Vec<u8> {
    [PURPOSE, &owner.bits().to_le_bytes(), said].concat()
}

fn mark(owner: PeerId, change: &Written<'_>) -> Mark {
    let Written { scope, boot, key, number, value } = change;
    let said = postcard::to_allocvec(&(owner, scope, boot, key, number, value));
    let hash = Sha256::digest(said.unwrap_or_default());
    hash.first_chunk().copied().unwrap_or_default()
}

/// The version and change digests covered by a verified signature.
struct Proved {
    by: RecordSignature,
    number: u64,
    marks: BTreeSet<Mark>,
}

impl Proved {
    fn new(owner: PeerId, proof: &RecordSignature) -> Option<Self> {
        let (key, rest) = proof.bytes().split_first_chunk::<KEY>()?;
        let (signature, said) = rest.split_first_chunk::<SIGNATURE>()?;
        let (number, marks) = said.split_first_chunk::<NUMBER>()?;
        let is_owners = Identity::from_key(*key).is_ok_and(|it| it.has(owner));
        let is_signed = || {
            PublicKey::try_from_bytes(key)
                .is_ok_and(|key| key.verify(&signed(owner, said), signature))
        };
        let (marks, []) = marks.as_chunks::<MARK>() else { return None };
        (is_owners && is_signed()).then(|| Self {
            by: proof.clone(),
            number: u64::from_le_bytes(*number),
            marks: marks.iter().copied().collect(),
        })
    }
}

/// Returns whether the owner signed the delta's target version and every change in it.
pub(crate) fn check(delta: &Delta) -> bool {
    let reached = delta.proof.as_ref().and_then(|proof| Proved::new(delta.owner, proof));
    if reached.as_ref().is_none_or(|it| it.number != delta.to) {
        return false;
    }
    let mut known = reached;
    delta.members.iter().flat_map(MemberChanges::written).all(|(change, proof)| {
        let Some(proof) = proof else { return false };
        if !known.as_ref().is_some_and(|it| it.by.is(proof)) {
            known = Proved::new(delta.owner, proof);
        }
        known.as_ref().is_some_and(|it| it.marks.contains(&mark(delta.owner, &change)))
    })
}
