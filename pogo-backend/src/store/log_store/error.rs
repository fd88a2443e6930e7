//! The errors of a store, classified by how a session must handle them.

use std::time::Duration;

use pogo_core::membership::MembershipError;

use crate::store::Disconnect;

/// Whether a request is a read or a write.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Intent {
    Read,
    Write,
}

/// What an error implies for its request and its connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ErrorKind {
    /// The outcome is unknown, and the connection is unusable.
    Broken,
    /// Like `Broken`, but a smaller request may succeed.
    TimedOut,
    /// The request was not applied, and the connection is unusable.
    Unusable,
    /// The request was not applied, and the connection still works.
    Refused,
    /// Like `Refused`, because the store has no space.
    Full,
    /// Another client made a conflicting change first.
    Conflict,
    /// The session has ended, because the store generation changed or the member was removed.
    Gone,
}

/// A failed request.
#[derive(Debug, Clone)]
pub struct StoreError {
    pub kind: ErrorKind,
    /// The error to report if the request was a read.
    pub error: MembershipError,
}

impl StoreError {
    pub const GONE: Self = Self { kind: ErrorKind::Gone, error: MembershipError::SessionEnded };

    /// Creates a retryable error.
    pub fn new(backend: &'static str, kind: ErrorKind, reason: impl Into<String>) -> Self {
        Self { kind, error: MembershipError::Unavailable { backend, reason: reason.into() } }
    }

    pub fn timed_out(backend: &'static str, within: Duration) -> Self {
        Self::new(backend, ErrorKind::TimedOut, format!("no response within {within:?}"))
    }

    pub fn denied(backend: &'static str, reason: String) -> Self {
        Self { kind: ErrorKind::Unusable, error: MembershipError::Denied { backend, reason } }
    }

    pub fn misconfigured(backend: &'static str, reason: String) -> Self {
        let error = MembershipError::Misconfigured { backend, reason };
        Self { kind: ErrorKind::Unusable, error }
    }

    /// Returns the error to report. A write without a response may still have been applied.
    pub fn into_error(self, intent: Intent) -> MembershipError {
        if intent == Intent::Write
            && matches!(self.kind, ErrorKind::Broken | ErrorKind::TimedOut)
            && let MembershipError::Unavailable { backend, reason } = self.error
        {
            return MembershipError::Ambiguous { backend, reason };
        }
        self.error
    }

    /// Converts a failure to replicate a write. The primary has applied the write, but a failover can lose it.
    pub fn after_write(self, backend: &'static str) -> MembershipError {
        if let MembershipError::Unavailable { reason, .. } = self.error {
            return MembershipError::Ambiguous { backend, reason };
        }
        MembershipError::Ambiguous { backend, reason: self.error.to_string() }
    }

    /// Returns the error of a read, with the name of the server.
    pub fn at(self, server: &impl std::fmt::Display) -> MembershipError {
        if let MembershipError::Unavailable { backend, reason } = self.error {
            return MembershipError::Unavailable { backend, reason: format!("{server}: {reason}") };
        }
        self.error
    }

    /// Returns the reason for abandoning the connection.
    pub(super) fn disconnect_reason(self) -> Disconnect {
        if self.kind == ErrorKind::Gone {
            Disconnect::Ended
        } else {
            Disconnect::Broken(self.error)
        }
    }
}

pub(super) fn read_error(failure: StoreError) -> MembershipError {
    failure.error
}

pub(super) fn unavailable(backend: &'static str, reason: &str) -> MembershipError {
    MembershipError::Unavailable { backend, reason: reason.to_owned() }
}
