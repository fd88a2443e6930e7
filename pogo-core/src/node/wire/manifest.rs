//! The record `set/<name>`: the revision of a set's newest list, and a digest of each of its children.

use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

use crate::{id::ChildId, spec::ChildSpec};

type Digest = [u8; 8];

/// A summary of one list. It protects unchanged children without a write to each of them.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Manifest {
    /// The revision of the list.
    pub revision: u64,
    /// Whether the children that the list lacks should stop.
    pub prunes: bool,
    /// The digests of each child's id and spec, sorted.
    pub(in crate::node) entries: Vec<(Digest, Digest)>,
}

impl Manifest {
    pub(in crate::node) fn has_id(&self, id: &ChildId) -> bool {
        self.entries.binary_search_by_key(&id_digest(id), |(id, _)| *id).is_ok()
    }

    pub(in crate::node) fn has_spec(&self, spec: &ChildSpec) -> bool {
        self.entries.binary_search(&entry(spec)).is_ok()
    }
}

pub(in crate::node) fn id_digest(id: &ChildId) -> Digest {
    xxh3_64(id.as_str().as_bytes()).to_le_bytes()
}

/// Returns the digests of a spec. Defaults are omitted, so a new optional field changes no digest.
pub(in crate::node) fn entry(spec: &ChildSpec) -> (Digest, Digest) {
    let json = serde_json::to_vec(&spec.without_defaults()).unwrap_or_default();
    (id_digest(&spec.id), xxh3_64(&json).to_le_bytes())
}
