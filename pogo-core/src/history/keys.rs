//! The keys of state records and of retained forks.

use super::Branch;
use crate::{id::ChildId, record::Key};

pub(crate) fn state_key(id: &ChildId) -> Key {
    Key::joined("state/", id.as_str())
}

/// Returns whether `key` is that of a child's state record.
pub fn is_state_key(key: &Key) -> bool {
    key.as_str().starts_with("state/")
}

pub(crate) fn fork_key(id: &ChildId, branch: Branch) -> Key {
    Key::joined(&format!("fork/{branch}/"), id.as_str())
}

/// Returns the key of the claim that protects the record `key`, if that is a child's state.
pub fn claim_of_state(key: &Key) -> Option<Key> {
    key.as_str().strip_prefix("state/").map(Key::new)
}

/// Returns the child whose state record has this key.
pub(super) fn child_of_state(key: &Key) -> Option<ChildId> {
    key.as_str().strip_prefix("state/")?.parse().ok()
}
