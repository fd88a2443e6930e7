//! What is recorded about one turn of an entity.

use std::time::Duration;

/// Identifies a handler within its kind, so that no label comes from a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct HandlerIndex(pub(super) usize);

impl HandlerIndex {
    /// Any name for which the kind has no handler.
    pub const UNKNOWN: Self = Self(0);
    /// The alarm handler.
    pub const ALARM: Self = Self(1);
    /// The labels of those two.
    pub(super) const BUILT_IN: [&str; 2] = ["(unknown)", "alarm"];

    /// Returns the index of the handler at `position` in the kind's own list.
    pub const fn listed(position: usize) -> Self {
        Self(Self::BUILT_IN.len() + position)
    }

    /// Returns the label for each index.
    pub(super) fn names(
        listed: impl Iterator<Item = &'static str>,
    ) -> impl Iterator<Item = &'static str> {
        Self::BUILT_IN.into_iter().chain(listed)
    }
}

/// How long a handler has occupied its entity.
#[derive(Debug, Clone, Copy)]
pub struct TurnTime {
    /// The handler.
    pub handler: HandlerIndex,
    /// The time, without the wait for the store.
    pub took: Duration,
}

/// The final outcome of a turn.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum TurnOutcome {
    /// The write is stored, or the read is answered.
    Ok,
    /// The handler returned its own error.
    Rejected,
    /// The handler panicked.
    Panicked,
    /// The handler was cancelled.
    TimedOut,
    /// A value exceeded its size limit.
    TooLarge,
    /// The entity could not remember another key.
    KeysFull,
    /// The outbox had no room.
    OutboxFull,
    /// The state did not fit beside the records of the checkpoint.
    CheckpointFull,
    /// The backend refused the write.
    StoreRefused,
    /// A value could not be converted, or a key was used for a different request.
    Invalid,
    /// The member has no such handler.
    UnknownHandler,
    /// The instance could not confirm that it is current, or cancelled an interrupted write.
    Unavailable,
    /// The alarm handler returned an error.
    Failed,
    /// The write may have been stored. This variant must stay the last.
    Unknown,
}

impl TurnOutcome {
    /// The label of each variant, in their order.
    pub const LABELS: [&str; Self::Unknown as usize + 1] = [
        "ok",
        "rejected",
        "panicked",
        "timed-out",
        "too-large",
        "keys-full",
        "outbox-full",
        "checkpoint-full",
        "store-refused",
        "invalid",
        "unknown-handler",
        "unavailable",
        "failed",
        "unknown",
    ];

    pub(super) const fn is_error(self) -> bool {
        !matches!(self, Self::Ok | Self::Rejected)
    }
}
