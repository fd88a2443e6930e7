//! What the backend needs from a database: four atomic requests.

use std::fmt::Debug;

use async_trait::async_trait;
use pogo::backend::membership::MembershipError;

/// The backend's name, which is also its URL scheme.
pub(crate) const NAME: &str = "sqlite";

pub(crate) type Result<T, E = MembershipError> = std::result::Result<T, E>;

/// The number of a commit. Each scope counts from 1 without gaps.
pub(crate) type Revision = i64;

/// A value, and the commit that wrote it.
#[derive(Debug, Clone)]
pub(crate) struct Row {
    pub(crate) revision: Revision,
    pub(crate) value: Vec<u8>,
}

#[derive(Debug)]
pub(crate) struct Commit {
    /// The revision that each key must have, or `None` if it must be absent.
    pub(crate) checks: Vec<(String, Option<Revision>)>,
    /// The new values. `None` deletes a key.
    pub(crate) writes: Vec<(String, Option<Vec<u8>>)>,
    /// The entry to append to the log.
    pub(crate) entry: Vec<u8>,
}

/// A linearizable store, with a table and a log for each scope. Every request must have a timeout.
#[async_trait]
pub(crate) trait Store: Debug + Send + Sync + 'static {
    /// Returns the row of each key, in order.
    async fn get(&self, scope: &str, keys: Vec<String>) -> Result<Vec<Option<Row>>>;

    /// Returns the latest revision, and the rows under `prefix` at that revision, sorted by key.
    async fn list(&self, scope: &str, prefix: &str) -> Result<(Revision, Vec<(String, Row)>)>;

    /// Applies the commit and returns its revision, or returns `None` if a check fails. If the outcome is unknown, the error
    /// must be `Ambiguous`.
    async fn commit(&self, scope: &str, commit: Commit) -> Result<Option<Revision>>;

    /// Returns the log entries after a revision, in order. The store may discard old entries, but never the latest.
    async fn log(&self, scope: &str, after: Revision) -> Result<Vec<Row>>;
}

/// Returns the error for a request that has changed nothing.
pub(crate) fn unavailable(error: impl std::fmt::Display) -> MembershipError {
    MembershipError::Unavailable { backend: NAME, reason: error.to_string() }
}

/// Returns the error for a request that may have been applied.
pub(crate) fn ambiguous(error: impl std::fmt::Display) -> MembershipError {
    MembershipError::Ambiguous { backend: NAME, reason: error.to_string() }
}
