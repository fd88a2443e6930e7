//! Signatures that authenticate owned records relayed by a third peer.
//!
//! Peers without a direct link receive each other's records through intermediaries that they need
//! not trust. A backend with per-peer keys creates and verifies the signatures. The engine only
//! stores and forwards them.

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

/// Maximum number of changes per signature, which is forwarded as long as any of them is current.
pub(super) const CHANGES_PER_SIGNATURE: usize = 256;

/// An opaque signature over a set of changes. The [`Signer`] defines its format.
#[derive(Clone, PartialEq, Eq)]
pub struct RecordSignature(
    // A thin pointer, because every record reserves space for one.
    Arc<Bytes>,
);

impl RecordSignature {
    /// Creates a signature from its encoded bytes.
    pub fn new(bytes: &[u8]) -> Self {
        Self(Arc::new(Bytes::copy_from_slice(bytes)))
    }

    /// Returns the encoded bytes.
    pub fn bytes(&self) -> &[u8] {
        &self.0
    }

    /// Returns whether both share one allocation, as they do for changes that were signed together.
    pub fn is(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }
}

impl Debug for RecordSignature {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "RecordSignature({} bytes)", self.0.len())
    }
}

/// The fields of a change that a signature covers.
#[derive(Debug, Clone, Copy)]
pub struct Written<'a> {
    /// The owning member's namespace.
    pub scope: &'a Scope,
    /// The owning member's boot id.
    pub boot: BootId,
    /// The record key, or `None` for the membership record.
    pub key: Option<&'a Key>,
    /// The version of the change.
    pub number: u64,
    /// The new value, or `None` for a removal.
    pub value: Option<&'a [u8]>,
}

/// Signs the records that this peer publishes.
pub trait Signer: Debug + Send + Sync {
    /// Signs `changes`, which advance `owner` to version `number`.
    fn sign(&self, owner: PeerId, number: u64, changes: &[Written<'_>]) -> RecordSignature;
}

impl MemberChanges {
    /// Returns the signed fields of each change, with its signature.
    pub fn written(&self) -> impl Iterator<Item = (Written<'_>, Option<&RecordSignature>)> {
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
