//! Shared records and their last-writer-wins order.
//!
//! A merge keeps the record with the higher [`Stamp`]. It is commutative and idempotent, so members
//! converge even if records are reordered or duplicated (invariants S4, S5).

use std::{fmt, sync::Arc};

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

use crate::{id::BootId, id_string::Text, time::WallTime};

/// The key of a record within its scope.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Key(Text);

impl Key {
    /// Creates a key.
    pub fn new(text: impl Into<Arc<str>>) -> Self {
        Self(Text::from(text.into()))
    }

    pub(crate) fn joined(family: &str, name: &str) -> Self {
        Self(Text::joined(family, name))
    }

    /// Returns the key as a string.
    #[inline]
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl fmt::Display for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl fmt::Debug for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(&self.0, f)
    }
}

/// Identifies one write of a record. Versions are compared field by field, and the highest wins.
///
/// The version of a spec record also encodes the kind of write. An *update* (replace or restart) keeps the `hlc` of the
/// child's start, and has its own time in `author`. All updates therefore sort after that start and before any later
/// stop, so a stop wins against concurrent updates without compare-and-set.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Version {
    /// Hybrid logical clock in milliseconds. See also [`written_at`](Self::written_at).
    pub hlc: u64,
    /// Breaks ties between equal clocks. Use [`is_by`](Self::is_by) to identify the writer.
    pub author: BootId,
    /// XXH3 of the value; a tombstone hashes as the empty value. The largest number instead marks
    /// the [permanent](Record::is_permanent) record of a finished child.
    pub hash: u64,
}

/// The leading 48 bits of an update's `author`.
pub(crate) const UPDATE_TAG: u128 = u128::MAX << 80;

impl Version {
    /// The clock value of initial children. It is lower than that of any other write.
    pub(crate) const INITIAL_HLC: u64 = 0;

    /// Returns the version of `value`, written by `author` at the time `hlc`.
    pub fn of(hlc: u64, author: BootId, value: Option<&[u8]>) -> Self {
        Self { hlc, author, hash: xxh3_64(value.unwrap_or_default()) }
    }

    /// Returns whether this is the version of a tombstone that carries nothing in its hash.
    pub(crate) fn is_of_tombstone(self) -> bool {
        self == Self::of(self.hlc, self.author, None)
    }

    /// Returns whether a replace or restart wrote this version.
    pub const fn is_update(self) -> bool {
        self.author.bits() >= UPDATE_TAG
    }

    /// Returns whether this is the version of an initial child, or of an update to one.
    pub(crate) const fn is_initial(self) -> bool {
        self.hlc == Self::INITIAL_HLC
    }

    /// Returns whether a finished child of this version is known to be on a list of initial children.
    pub(crate) const fn is_declared(self) -> bool {
        self.is_initial() || self.hash == u64::MAX
    }

    /// Returns the hybrid clock time of the write in milliseconds, or 0 for an initial child.
    pub fn written_at(self) -> u64 {
        let untagged = self.author.bits().checked_sub(UPDATE_TAG);
        untagged.and_then(|bits| u64::try_from(bits >> 32).ok()).unwrap_or(self.hlc)
    }

    /// Returns whether the process `boot` wrote this version. For an update, this compares 32-bit hashes.
    pub fn is_by(self, boot: BootId) -> bool {
        self.author == boot
            || (self.is_update() && self.author.bits() & u128::from(u32::MAX) == writer_hash(boot))
    }
}

pub(crate) fn writer_hash(boot: BootId) -> u128 {
    u128::from(xxh3_64(&boot.bits().to_le_bytes()) >> 32)
}

impl fmt::Debug for Version {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.is_update() {
            return write!(f, "{}/updated@{}/{:04x}", self.hlc, self.written_at(), self.hash >> 48);
        }
        write!(f, "{}/{:08x}/{:04x}", self.hlc, self.author.bits() >> 96, self.hash >> 48)
    }
}

/// The progress of one version of a spec. A later stage wins within a version, and a newer version
/// wins at any stage.
#[derive(
    Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub enum Stage {
    /// The record as it was first written.
    #[default]
    Live,
    /// The given process has reserved a temporary child's single start.
    Spent(BootId),
    /// The child completed. A tombstone at this stage is [permanent](Record::is_permanent).
    Done,
}

/// The last-writer-wins ordering key of a record.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Stamp {
    /// The write that created the record.
    pub version: Version,
    /// The progress within that version.
    pub stage: Stage,
}

/// A shared record: a value or a tombstone, with its ordering key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Record {
    /// The ordering key. The highest stamp wins a merge.
    pub stamp: Stamp,
    /// The value; `None` is a tombstone.
    pub value: Option<Bytes>,
}

impl Record {
    /// Returns whether `self` wins a merge with `other`.
    pub fn supersedes(&self, other: &Self) -> bool {
        self.stamp > other.stamp
    }

    /// Returns whether this records that an initial child was stopped or has completed. A backend must not
    /// garbage-collect such a record, or the next member to start would create the child again.
    pub fn is_permanent(&self) -> bool {
        self.stamp.stage == Stage::Done
            && (self.value.is_none() || self.stamp.version.is_declared())
    }
}

/// A hybrid logical clock. It never falls behind an observed value, so writes are ordered causally
/// even if the wall clock jumps.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Hlc(u64);

impl Hlc {
    /// Advances the clock for a local write and returns its value in milliseconds.
    pub fn tick(&mut self, wall: WallTime) -> u64 {
        self.0 = wall.as_millis().max(self.0.saturating_add(1));
        self.0
    }

    /// Advances the clock to at least `hlc`.
    pub fn observe(&mut self, hlc: u64) {
        self.0 = self.0.max(hlc);
    }

    /// Returns the highest value issued or observed.
    pub const fn last(self) -> u64 {
        self.0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn stamp(hlc: u64, author: u128, stage: Stage) -> Stamp {
        Stamp { version: Version::of(hlc, BootId::from_random(author), Some(b"v")), stage }
    }

    #[test]
    fn later_stage_of_a_write_wins_but_never_over_a_newer_write() {
        let boot = BootId::from_random(7);
        assert!(stamp(1, 1, Stage::Spent(boot)) > stamp(1, 1, Stage::Live));
        assert!(stamp(1, 1, Stage::Done) > stamp(1, 1, Stage::Spent(boot)));
        assert!(stamp(2, 1, Stage::Live) > stamp(1, 1, Stage::Done));
        assert!(stamp(1, 2, Stage::Live) > stamp(1, 1, Stage::Done));
    }

    #[test]
    fn clock_never_goes_back_when_wall_time_does() {
        let mut clock = Hlc::default();
        assert_eq!(clock.tick(WallTime::from_millis(100)), 100);
        assert_eq!(clock.tick(WallTime::from_millis(50)), 101);
        clock.observe(500);
        assert_eq!(clock.tick(WallTime::from_millis(200)), 501);
    }
}
