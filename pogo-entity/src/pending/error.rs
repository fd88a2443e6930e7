//! The error of the operations on pending items.

use std::fmt::Display;

use pogo_core::id::ChildId;

/// Why the items of an entity were not listed, or why one was not dropped or retried.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ItemError {
    /// The child does not exist, or has ended.
    #[error("child {id:?} not found")]
    #[non_exhaustive]
    NotFound {
        /// The child's id.
        id: ChildId,
    },
    /// The entity has no such item.
    #[error(
        "{id:?} has no item {item:?}: the id is wrong, or it was delivered, dropped or retried"
    )]
    #[non_exhaustive]
    NoItem {
        /// The entity's id.
        id: ChildId,
        /// The id that was requested.
        item: String,
    },
    /// The item cannot be dropped or retried now. Nothing has changed.
    #[error("the item of {id:?} is unchanged: {reason}")]
    #[non_exhaustive]
    Refused {
        /// The entity's id.
        id: ChildId,
        /// The cause.
        reason: String,
    },
    /// The entity cannot be reached, or its checkpoint cannot be read. Nothing has changed.
    #[error("the items of {id:?} are unavailable: {reason}")]
    #[non_exhaustive]
    Unavailable {
        /// The entity's id.
        id: ChildId,
        /// The cause.
        reason: String,
    },
    /// The item may or may not have been dropped or retried.
    #[error(
        "the item of {id:?} may have been dropped or retried: {reason}; it is safe to try again"
    )]
    #[non_exhaustive]
    Unknown {
        /// The entity's id.
        id: ChildId,
        /// The cause.
        reason: String,
    },
}

impl ItemError {
    pub(super) fn no_item(id: &ChildId, item: impl Display) -> Self {
        Self::NoItem { id: id.clone(), item: item.to_string() }
    }

    pub(super) fn refused(id: &ChildId, reason: impl Display) -> Self {
        Self::Refused { id: id.clone(), reason: reason.to_string() }
    }

    pub(super) fn unavailable(id: &ChildId, reason: impl Display) -> Self {
        Self::Unavailable { id: id.clone(), reason: reason.to_string() }
    }

    pub(super) fn unknown(id: &ChildId, reason: impl Display) -> Self {
        Self::Unknown { id: id.clone(), reason: reason.to_string() }
    }
}
