//! The life of a child, which lasts until the child is stopped or finishes.
//!
//! A start does not identify a life. Two isolated members can both create a child, and their states then belong to the
//! same life. A life is therefore identified by the stop that precedes it.
//!
//! If records can diverge, the completion of a child with state does not end its life. Its entry replaces only its ancestors.

use serde::{Deserialize, Serialize};

use crate::record::Version;

/// The position of a spec record in the order of R2. Going idle, waking and finishing do not change it.
#[derive(
    Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub(crate) struct SpecPosition(
    /// The clock value of the start or stop.
    pub(super) u64,
    /// The clock value of the latest update, if there is one, and otherwise the same value.
    pub(super) u64,
);

impl SpecPosition {
    pub(crate) fn of(version: Version) -> Self {
        Self(version.hlc, version.written_at())
    }
}

/// Places a spec version, or an entry that was written under it, in a life.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) struct Life {
    /// The record that ended the previous life, if one is known.
    pub(crate) after: Option<SpecPosition>,
    /// The spec version.
    pub(crate) at: SpecPosition,
}

impl Life {
    /// Returns whether the spec version at `position` belongs to an earlier life.
    pub(crate) fn has_outlived(self, position: SpecPosition) -> bool {
        Some(position) <= self.after
    }

    /// Returns this life after a stop of its spec version.
    pub(crate) const fn ended(self) -> Self {
        Self { after: Some(self.at), ..self }
    }

    /// Returns whether `other` is an earlier life.
    pub(crate) fn excludes(self, other: Self) -> bool {
        self.has_outlived(other.at)
    }

    /// Returns whether no start lies between `earlier` and this version, so that no stop can either.
    pub(super) const fn continues(self, earlier: Self) -> bool {
        let SpecPosition(start, _) = self.at;
        let SpecPosition(earlier_start, _) = earlier.at;
        earlier_start >= start
    }

    /// Returns the lowest clock value for the stamps of this life. It exceeds that of the previous life's deletion.
    pub(super) fn first_clock(self) -> u64 {
        self.after.map_or(0, |SpecPosition(stop, update)| stop.max(update).saturating_add(1))
    }
}
