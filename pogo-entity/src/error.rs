//! The results of handlers and calls.

use pogo_core::runtime::CallError;
use serde::{Deserialize, Serialize};

/// The result of a handler. If it is an error, none of the handler's changes are stored.
pub type Reply<T, E = Never> = Result<T, E>;

/// The error type of a handler that cannot fail.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Never {}

/// Why a request to an entity returned no reply. `E` is the handler's own error type.
///
/// Each variant describes one attempt. If an earlier attempt with the same key was [`Unknown`](Self::Unknown), only `Ok`
/// or [`Rejected`](Self::Rejected) settles its outcome.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum EntityError<E = Never> {
    /// The handler returned this error. Nothing has changed.
    #[error("the entity rejected the request: {0:?}")]
    Rejected(E),
    /// A read found no entity, because it was never written or has been deleted.
    #[error("the entity does not exist")]
    Missing,
    /// Nothing has changed. For example, the entity was unreachable, the handler panicked or the store is full.
    #[error("the request was not applied: {reason}")]
    #[non_exhaustive]
    NotApplied {
        /// The cause.
        reason: String,
        /// Whether the cause is temporary.
        is_retryable: bool,
    },
    /// The write may or may not have been applied. Only a write with a [key](crate::Call::key) is safe to repeat.
    #[error("the request may or may not have been applied: {reason}")]
    #[non_exhaustive]
    Unknown {
        /// The cause.
        reason: String,
    },
}

impl<E> EntityError<E> {
    /// Returns whether the write may have been applied despite this error.
    pub const fn may_have_applied(&self) -> bool {
        matches!(self, Self::Unknown { .. })
    }

    /// Returns whether another attempt may succeed. It is safe for a read and for a write with a key. For any other write,
    /// also check [`may_have_applied`](Self::may_have_applied).
    pub const fn is_retryable(&self) -> bool {
        matches!(self, Self::Unknown { .. } | Self::NotApplied { is_retryable: true, .. })
    }

    pub(crate) const fn invalid(reason: String) -> Self {
        Self::NotApplied { reason, is_retryable: false }
    }

    pub(crate) fn of_call(error: &CallError, is_write: bool) -> Self {
        let reason = error.to_string();
        if is_write && error.may_have_run() {
            Self::Unknown { reason }
        } else if !is_write && matches!(error, CallError::NotFound { .. }) {
            Self::Missing
        } else {
            Self::NotApplied { reason, is_retryable: error.is_retryable() }
        }
    }
}
