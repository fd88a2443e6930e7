//! Errors of a backend.

use crate::id::{IdError, MemberName};

/// The reason why a backend request failed.
#[derive(Debug, Clone, thiserror::Error)]
#[non_exhaustive]
pub enum MembershipError {
    /// The backend is unreachable. The request was not applied and can be retried.
    #[error("{backend} is unavailable: {reason}")]
    Unavailable {
        /// The backend's name.
        backend: &'static str,
        /// The underlying error.
        reason: String,
    },
    /// No response arrived, so the outcome is unknown. All requests are idempotent and can be
    /// retried.
    #[error("{backend} did not respond: {reason}")]
    Ambiguous {
        /// The backend's name.
        backend: &'static str,
        /// The underlying error.
        reason: String,
    },
    /// Authentication or authorization failed. Nothing was changed.
    #[error("{backend} denied access: {reason}")]
    Denied {
        /// The backend's name.
        backend: &'static str,
        /// The underlying error, without secrets.
        reason: String,
    },
    /// The backend is misconfigured. Nothing was changed, and the request is not retried.
    #[error("{backend} is misconfigured: {reason}")]
    Misconfigured {
        /// The backend's name.
        backend: &'static str,
        /// The problem and how to correct it.
        reason: String,
    },
    /// A record is above the backend's limit. Nothing was changed; never retried.
    #[error("record of {len} bytes is above the limit of {max} bytes")]
    TooLarge {
        /// The size of the record in bytes.
        len: usize,
        /// The limit in bytes.
        max: usize,
    },
    /// A live member already uses this name. Nothing was changed.
    #[error("member name {name:?} is already in use: set another `name` for this member")]
    NameTaken {
        /// The requested member name.
        name: MemberName,
    },
    /// This member's wall clock is too far ahead of the cluster's. Nothing was changed.
    #[error("wall clock is {ahead_ms} ms ahead of the cluster's: correct the clock and restart")]
    ClockAhead {
        /// The clock offset in milliseconds.
        ahead_ms: u64,
    },
    /// The session has ended; join again.
    #[error("the session has ended")]
    SessionEnded,
    /// The backend does not support the operation.
    #[error("{backend} does not support {what}")]
    Unsupported {
        /// The backend's name.
        backend: &'static str,
        /// The unsupported operation.
        what: &'static str,
    },
    /// A generated member name is invalid, for example too long with its suffix. Nothing was
    /// changed.
    #[error(transparent)]
    Name(#[from] IdError),
    /// This process belongs to a lost cluster, which a restore has replaced. It cannot rejoin until it is restarted.
    /// Nothing was changed.
    #[error(
        "a snapshot was restored into a new cluster while this member was disconnected, and this member's records would undo \
         the restore: restart this member"
    )]
    ClusterReplaced,
}

impl MembershipError {
    /// Returns whether the same request may succeed later.
    pub const fn is_retryable(&self) -> bool {
        matches!(self, Self::Unavailable { .. } | Self::Ambiguous { .. } | Self::SessionEnded)
    }
}
