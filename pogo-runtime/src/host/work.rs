//! The classes of due rows. Each has its own queue and its own share of the places, so that no class delays another (R46).

use std::time::Duration;

use pogo_core::time::WallTime;

use super::{
    Workload,
    row::{AT_ONCE, Notes, after},
};

// The store finds rows only by their due time, so each backlog is a due time long ago. Its rows therefore count as overdue.
const EFFECTS: WallTime = WallTime::from_millis(1);
const MESSAGE_RETRIES: WallTime = WallTime::from_millis(2);
const EFFECT_RETRIES: WallTime = WallTime::from_millis(3);

/// Why a row is due.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Work {
    /// An outbox that needs an attempt at once.
    Outbox,
    /// The same, if the outbox has no message.
    Effects,
    /// An outbox whose items have all failed.
    MessageRetries,
    /// The same, if the outbox has no message.
    EffectRetries,
    /// An alarm, a deletion or a postponed run.
    Timed,
}

impl Work {
    pub(super) const ALL: [Self; 5] =
        [Self::Outbox, Self::Effects, Self::MessageRetries, Self::EffectRetries, Self::Timed];

    pub(super) const fn of(notes: &Notes) -> Self {
        if !matches!(notes.workload, Workload::Outbox) || notes.pause.is_some() {
            return Self::Timed;
        }

        match (notes.outbox.retry, notes.outbox.has_only_effects) {
            (None, false) => Self::Outbox,
            (None, true) => Self::Effects,
            (Some(_), false) => Self::MessageRetries,
            (Some(_), true) => Self::EffectRetries,
        }
    }

    /// Returns the due time of the rows that wait for a place, if this class has a backlog.
    pub(super) const fn backlog(self) -> Option<WallTime> {
        match self {
            Self::Outbox | Self::Timed => None,
            Self::Effects => Some(EFFECTS),
            Self::MessageRetries => Some(MESSAGE_RETRIES),
            Self::EffectRetries => Some(EFFECT_RETRIES),
        }
    }

    /// Returns the first and the last due time that a pass reads. Timed rows are read up to `horizon`.
    pub(super) fn due_times(self, horizon: WallTime) -> (WallTime, WallTime) {
        if self == Self::Timed {
            return (after(EFFECT_RETRIES, Duration::from_millis(1)), horizon);
        }

        let due = self.backlog().unwrap_or(AT_ONCE);
        (due, due)
    }

    /// Returns the most places that this class may take of its kind's `places`. Senders leave a quarter of them.
    pub(super) const fn share_of(self, places: usize) -> usize {
        match self {
            Self::Outbox | Self::Effects => places / 4,
            Self::MessageRetries | Self::EffectRetries => places / 8,
            Self::Timed => places,
        }
    }
}
