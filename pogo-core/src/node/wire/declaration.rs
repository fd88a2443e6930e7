//! The part of a spec record that names the list that declared the child (R33).

use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

use crate::{
    id::{BootId, SetName},
    record::Version,
};

/// The upper half of `author` in the tombstone of a list with a revision. It is below the tag of an update.
const PRUNE_TAG: u128 = 0xFFFF_FFFF_FFF0_0000 << 64;

/// Identifies the list that declared a child.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "kebab-case")]
pub struct Declaration {
    /// The child's set. Without one, the declaration only keeps a finished job from running again.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) set: Option<SetName>,
    /// The revision of the list that provided the spec. A manual replacement clears it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) revision: Option<u64>,
    /// Whether the record is a copy of an earlier version, whose instance keeps running.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_copy: bool,
}

/// Returns the version of a tombstone that a revision of `set` writes. A tombstone has no value,
/// so the version carries both.
pub(in crate::node) fn pruned_version(hlc: u64, set: &SetName, revision: u64) -> Version {
    let author = BootId::from_random(PRUNE_TAG | u128::from(revision));
    Version { hlc, author, hash: xxh3_64(set.as_str().as_bytes()) }
}

/// Returns the revision in a [`pruned_version`], or `None` for another tombstone.
pub(in crate::node) fn pruned_revision(tombstone: Version) -> Option<u64> {
    u64::try_from(tombstone.author.bits() ^ PRUNE_TAG).ok()
}
