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
/// A spec record has one of three forms:
///
/// | Written by | `hlc` | `author` |
/// |---|---|---|
/// | A start or stop | Time of the write | The writer's boot id |
/// | A member's list of initial children | 0 | The writer's boot id |
/// | An *update* (replace or restart) | Unchanged | 48 set bits, the time of the write (48 bits), a hash of the boot id (32 bits) |
///
/// All updates of a child therefore sort after its start, in time order, and before any later stop. A stop wins
/// against concurrent updates without compare-and-set. Older releases compare versions in the same way, so they
/// converge on the same record.
///
/// When a child becomes idle, wakes up or ends with a failure, only `hash` is raised. A tombstone that a declared set writes
/// has the revision in `author` and the set in `hash`.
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
const UPDATE_TAG: u128 = u128::MAX << 80;

impl Version {
    /// The clock value of initial children. It is lower than that of any other write.
    pub(crate) const INITIAL_HLC: u64 = 0;

    /// Returns the version of `value`, written by `author` at the time `hlc`.
    pub fn of(hlc: u64, author: BootId, value: Option<&[u8]>) -> Self {
        Self { hlc, author, hash: xxh3_64(value.unwrap_or_default()) }
    }

    /// Converts the version of a new write into an update of `base`. Returns it unchanged if its time
    /// does not fit into 48 bits or is not later than that of `base`.
    pub(crate) fn updating(self, base: Self) -> Self {
        let bits = UPDATE_TAG | u128::from(self.hlc) << 32 | writer_hash(self.author);
        let update = Self { hlc: base.hlc, author: BootId::from_random(bits), hash: self.hash };
        if update.written_at() == self.hlc && update > base { update } else { self }
    }

    /// Converts the version of a new write into the direct successor of `base`, which loses to every
    /// start, update and stop that follows `base`. The result depends only on `base` and the value,
    /// so members that make the same change write the same record.
    pub(crate) fn succeeding(self, base: Self) -> Self {
        // The upper bits of the hash count the writes, and the rest identify the value.
        const VALUE_BITS: u64 = (1 << 16) - 1;
        let hash = (base.hash | VALUE_BITS).saturating_add(1 + (self.hash & VALUE_BITS));
        if hash == u64::MAX { self.updating(base) } else { Self { hash, ..base } }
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

    /// Returns the version that keeps this write's finished record from being garbage-collected.
    /// It sorts after this version and before every other later write.
    pub(crate) const fn pinned(self) -> Self {
        Self { hash: u64::MAX, ..self }
    }

    /// Returns whether a finished child of this version is known to be on a list of initial children.
    pub(crate) const fn is_declared(self) -> bool {
        self.is_initial() || self.hash == u64::MAX
    }

    /// Returns the version under which a snapshot restores this one. An initial child is raised
    /// above the initial records that the target's members write. Other versions are unchanged.
    #[cfg(feature = "runtime")]
    pub(crate) const fn restored(self) -> Self {
        if self.is_initial() && !self.is_update() {
            Self { author: BootId::from_random(UPDATE_TAG - 1), ..self }
        } else {
            self
        }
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

fn writer_hash(boot: BootId) -> u128 {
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
    fn updates_sort_by_time_between_their_start_and_the_next_write() {
        let version = |hlc, author| stamp(hlc, author, Stage::Live).version;
        let start = version(100, UPDATE_TAG - 1);
        let (first, second) = (version(200, 2).updating(start), version(300, 1).updating(start));
        assert!(start < first && first < second && second < version(101, 0));
        assert_eq!((start.written_at(), second.written_at()), (100, 300));
        assert!(first.is_by(BootId::from_random(2)) && !first.is_by(BootId::from_random(1)));
        assert!(version(1 << 48, 1).updating(second) > second);
    }

    #[test]
    fn successors_sort_below_updates_and_do_not_depend_on_their_writer() {
        let version = |hlc, author| stamp(hlc, author, Stage::Live).version;
        let start = version(100, 1);
        let next = version(900, 2).succeeding(start);
        assert!(start < next && next < version(101, 1).updating(start));
        assert_eq!(next, version(500, 3).succeeding(start));
        let exhausted = version(900, 2).succeeding(start.pinned());
        assert!(exhausted > start.pinned() && !exhausted.is_declared());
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
