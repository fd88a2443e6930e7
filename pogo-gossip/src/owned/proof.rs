//! Proofs of who wrote a record, for those who have it from a third peer.
//!
//! Who has a link to a peer has its records from itself. Two who cannot have one hear of each other
//! through others, which they need not believe: a backend that knows its peers by their keys signs
//! what they publish, and checks that. Here proofs are only kept and passed on.

use std::{
    fmt::{self, Debug},
    sync::Arc,
};

use bytes::Bytes;
use pogo_core::{
    id::{BootId, Scope},
    record::Key,
};

use super::MemberChanges;
use crate::peer::PeerId;

/// So many changes have one proof at most: it is passed on for as long as one of them lasts.
pub(super) const PROVED_TOGETHER: usize = 256;

/// Proves that a peer made certain changes; what it says is up to the [`Signer`].
#[derive(Clone, PartialEq, Eq)]
pub struct Proof(
    // One word, not two: every record has room for one.
    Arc<Bytes>,
);

impl Proof {
    /// A proof that says this.
    pub fn new(bytes: &[u8]) -> Self {
        Self(Arc::new(Bytes::copy_from_slice(bytes)))
    }

    /// What it says.
    pub fn bytes(&self) -> &[u8] {
        &self.0
    }

    /// Whether both are one and the same in memory: changes that were proved together share theirs.
    pub fn is(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }
}

impl Debug for Proof {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Proof({} bytes)", self.0.len())
    }
}

/// One change, as it is proved.
#[derive(Debug, Clone, Copy)]
pub struct Written<'a> {
    /// The namespace of the member that it belongs to.
    pub scope: &'a Scope,
    /// That member.
    pub boot: BootId,
    /// Which record of it.
    pub key: Option<&'a Key>,
    /// The number of the change.
    pub number: u64,
    /// The record now, or that it was removed.
    pub value: Option<&'a [u8]>,
}

/// Proves what this peer publishes.
pub trait Signer: Debug + Send + Sync {
    /// A proof of all of these changes, with which `owner` comes to `number`.
    fn sign(&self, owner: PeerId, number: u64, changes: &[Written<'_>]) -> Proof;
}

impl MemberChanges {
    /// Its changes as they are proved, each with its proof.
    pub fn written(&self) -> impl Iterator<Item = (Written<'_>, Option<&Proof>)> {
        self.changes.iter().map(|change| {
            let written = Written {
                scope: &self.scope,
                boot: self.boot,
                key: change.key.as_ref(),
                number: change.number,
                value: change.value.as_deref(),
            };
            (written, change.proof.as_ref())
        })
    }
}
