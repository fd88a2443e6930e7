//! The part of a spec record that names the list that declared the child (R33).

use serde::{Deserialize, Serialize};

use crate::id::SetName;

/// Identifies the list that declared a child.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "kebab-case")]
pub struct Declaration {
    /// The child's set. Without one, the declaration only keeps a finished job from running again.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub set: Option<SetName>,
    /// The revision of the list that provided the spec. A manual replacement clears it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub revision: Option<u64>,
    /// Whether the record is a copy of an earlier version, whose instance keeps running.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_copy: bool,
}
