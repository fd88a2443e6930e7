//! The forms of a spec record's [`Version`]. All releases compare versions field by field, so each form gets its place
//! in the order from its bits:
//!
//! | Form | `hlc` | `author` | Sorts |
//! |---|---|---|---|
//! | Initial child | 0 | The writer's boot id | Below every other write |
//! | Restored initial child | 0 | The highest value below an update | Above the initial records of any member |
//! | Start or stop | Time of the write | The writer's boot id | By time |
//! | Tombstone of a list | Time of the write | A tag and the revision; `hash` is that of the set, or marks a pause | By time |
//! | Update | That of its start | A tag, the time of the write, a hash of the boot id | After its start, before any later stop |
//!
//! Three derived versions sort directly above their base, and so lose to every later change by a client:
//!
//! | Derived version | Changes | Used for |
//! |---|---|---|
//! | Successor | A counter in `hash` | Going idle, waking up, a failure, a combined pause, a lost checkpoint |
//! | Pinned | `hash` is the maximum | A finished initial child, which is never collected |
//! | Copy | `author` plus one | Undoing the write of an older list |

use xxhash_rust::xxh3::xxh3_64;

use crate::{
    id::{BootId, SetName},
    record::{UPDATE_TAG, Version, writer_hash},
};

/// The upper half of `author` in the tombstone of a list with a revision. It is below the tag of an update.
const PRUNE_TAG: u128 = 0xFFFF_FFFF_FFF0_0000 << 64;

/// The upper bits of `hash` in the tombstone of a paused child. The lower bits are still those of the set.
const PAUSE_TAG: u64 = 0x7061_7573 << 32;
const SET_BITS: u64 = u32::MAX as u64;

/// What a version says about its write.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::node) enum Form {
    /// A start or a stop.
    Plain,
    /// A replacement, restart, pause or resume at this hybrid clock time.
    Update { at: u64 },
    /// The tombstone of a list.
    Pruned { revision: u64 },
}

impl Version {
    pub(in crate::node) fn form(self) -> Form {
        if self.is_update() {
            return Form::Update { at: self.written_at() };
        }
        let revision = u64::try_from(self.author.bits() ^ PRUNE_TAG);
        revision.map_or(Form::Plain, |revision| Form::Pruned { revision })
    }

    /// Returns the version of a tombstone that a revision of `set` writes. A tombstone has no value, so the version
    /// carries both.
    pub(super) fn pruned(hlc: u64, set: &SetName, revision: u64) -> Self {
        let author = BootId::from_random(PRUNE_TAG | u128::from(revision));
        Self { hlc, author, hash: xxh3_64(set.as_str().as_bytes()) }
    }

    /// Marks the tombstone of a list as that of a paused child, if `is_paused` is set (R32).
    pub(super) const fn with_pause(self, is_paused: bool) -> Self {
        if is_paused { Self { hash: PAUSE_TAG | (self.hash & SET_BITS), ..self } } else { self }
    }

    /// Returns whether the tombstone of a list has that mark.
    pub(super) const fn keeps_pause(self) -> bool {
        self.hash & !SET_BITS == PAUSE_TAG
    }

    /// Returns the revision of `set` that wrote this tombstone, if one did.
    pub(in crate::node) fn pruned_by(self, set: &SetName) -> Option<u64> {
        let Form::Pruned { revision } = self.form() else { return None };
        let expected = Self::pruned(self.hlc, set, revision).with_pause(self.keeps_pause());
        (self == expected).then_some(revision)
    }

    /// Converts the version of a new write into that of an initial child.
    pub(super) const fn initial(self) -> Self {
        Self { hlc: Self::INITIAL_HLC, ..self }
    }

    /// Converts the version of a new write into an update of `base`. Returns it unchanged if its time does not fit into
    /// 48 bits or is not later than that of `base`.
    pub(super) fn updating(self, base: Self) -> Self {
        let bits = UPDATE_TAG | u128::from(self.hlc) << 32 | writer_hash(self.author);
        let update = Self { hlc: base.hlc, author: BootId::from_random(bits), hash: self.hash };
        if update.written_at() == self.hlc && update > base { update } else { self }
    }

    /// Converts an update into the same update of the start that `base` belongs to.
    pub(super) const fn rebased(self, base: Self) -> Self {
        Self { hlc: base.hlc, ..self }
    }

    /// Converts the version of a new write into the successor of `base`. The result depends only on `base` and the
    /// value, so members that make the same change write the same record.
    pub(super) fn succeeding(self, base: Self) -> Self {
        // The upper bits of the hash count the writes, and the rest identify the value.
        const VALUE_BITS: u64 = (1 << 16) - 1;
        let hash = (base.hash | VALUE_BITS).saturating_add(1 + (self.hash & VALUE_BITS));
        if hash == u64::MAX { self.updating(base) } else { Self { hash, ..base } }
    }

    /// Returns the successor of this version that has `value`, or `None` if the counter is exhausted.
    pub(in crate::node) fn successor(self, value: &[u8]) -> Option<Self> {
        Some(Self::of(self.hlc, self.author, Some(value)).succeeding(self)).filter(|it| *it > self)
    }

    /// Returns the version of a copy with `value` that outranks this version and all its successors.
    pub(super) fn copy_above(self, value: &[u8]) -> Option<Self> {
        let author = BootId::from_random(self.author.bits().checked_add(1)?);
        Some(Self::of(self.hlc, author, Some(value)))
    }

    /// Returns the version that keeps this write's finished record from being garbage-collected.
    pub(in crate::node) const fn pinned(self) -> Self {
        Self { hash: u64::MAX, ..self }
    }

    /// Returns whether both versions come from one change by a client, and differ at most as successors.
    pub(in crate::node) fn is_same_change(self, other: Self) -> bool {
        self.pinned() == other.pinned()
    }

    /// Returns the version under which a snapshot restores this one. Only an initial child is raised.
    pub(in crate::node) const fn restored(self) -> Self {
        if self.is_initial() && !self.is_update() {
            Self { author: BootId::from_random(UPDATE_TAG - 1), ..self }
        } else {
            self
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn version(hlc: u64, author: u128) -> Version {
        Version::of(hlc, BootId::from_random(author), Some(b"v"))
    }

    #[test]
    fn updates_sort_by_time_between_their_start_and_the_next_write() {
        let start = version(100, UPDATE_TAG - 1);
        let first = version(200, 2).updating(start);
        let second = version(300, 1).updating(start);
        assert!(start < first && first < second && second < version(101, 0));
        assert_eq!((start.written_at(), second.written_at()), (100, 300));
        assert!(first.is_by(BootId::from_random(2)) && !first.is_by(BootId::from_random(1)));
        assert!(version(1 << 48, 1).updating(second) > second);
    }

    #[test]
    fn successors_sort_below_updates_and_do_not_depend_on_their_writer() {
        let start = version(100, 1);
        let next = version(900, 2).succeeding(start);
        assert!(start < next && next < version(101, 1).updating(start));
        assert_eq!(next, version(500, 3).succeeding(start));
        let exhausted = version(900, 2).succeeding(start.pinned());
        assert!(exhausted > start.pinned() && !exhausted.is_declared());
    }

    #[test]
    fn write_that_cannot_be_an_update_keeps_its_plain_version() {
        let update = version(200, 2).updating(version(100, 1));
        for write in [version(150, 2), version(200, 2), version((1 << 48) + 300, 2)] {
            assert_eq!(write.updating(update), write);
        }
    }

    #[test]
    fn successor_is_higher_and_belongs_to_the_same_change() {
        let base = Version { hash: 0xFFFF, ..version(100, 1) };
        let next = Version { hash: 0, ..base }.succeeding(base);
        assert!(next > base && next.is_same_change(base));
        assert!(!version(100, 2).is_same_change(base));
    }

    #[test]
    fn tombstone_of_a_list_names_its_set_and_revision() {
        let [set, other] = ["a", "b"].map(|it| it.parse().unwrap());
        let tombstone = Version::pruned(100, &set, 7);
        assert_eq!((tombstone.pruned_by(&set), tombstone.pruned_by(&other)), (Some(7), None));
        assert_eq!(version(100, 7).form(), Form::Plain);
    }

    #[test]
    fn restore_raises_only_an_initial_child_and_keeps_it_below_updates() {
        let initial = version(100, 1).initial();
        let restored = initial.restored();
        let update = version(200, 0).updating(initial);
        assert!(version(100, UPDATE_TAG - 2).initial() < restored && !restored.is_update());
        assert_eq!((update.restored(), version(100, 1).restored()), (update, version(100, 1)));
    }
}
