//! Ending the session of another member before its lease expires (R43).

/// The key of the owned record in which members challenge each other before an expulsion. The node never receives it.
pub const CHALLENGE_RECORD: &str = "x";

/// The current [`CHALLENGE_RECORD`] of each other member that has one.
#[cfg(feature = "runtime")]
pub type ChallengeRecords =
    tokio::sync::watch::Receiver<std::collections::BTreeMap<crate::id::MemberId, bytes::Bytes>>;

/// The sessions whose process seems to have stopped, although the store still lists them.
#[cfg(feature = "runtime")]
#[doc(hidden)]
pub type Suspects =
    tokio::sync::watch::Receiver<std::collections::BTreeMap<crate::id::MemberId, Symptom>>;

/// What a watcher has observed of a suspect.
#[cfg(feature = "runtime")]
#[doc(hidden)]
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Symptom {
    /// It has closed its connections, and refuses new ones.
    Closed,
    /// Its connection is open, but it has stopped answering.
    Silent,
}

/// The reason why no peer could prove the death of this member's process, if there is one.
#[cfg(feature = "runtime")]
#[doc(hidden)]
pub type MissingProof = tokio::sync::watch::Receiver<Option<&'static str>>;

/// The outcome of [`Presence::expel`](super::Presence::expel).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum ExpelOutcome {
    /// This request has ended the session.
    Expelled,
    /// The session had already ended. Nothing was changed.
    Absent,
    /// The session holds a claim. Nothing was changed.
    HoldsClaim,
    /// The member has renewed its hold through the store. Nothing was changed.
    Renewed,
}
