//! Columnar copies of the child fields that a membership change must scan. For a million children,
//! a scan reads a few megabytes instead of a hundred.

use crate::{
    id::BootId,
    placement::{ChildKey, Keys, Lanes, MemberKey, RoughScore},
};

/// Number of values tested together in a scan.
const BLOCK: usize = 64;
/// Reserved hash values for no member and for several members.
const NOBODY: u16 = 0;
const SEVERAL: u16 = 1;
/// Sentinel scores. Every new member reaches `UNOWNED`, and almost none reaches `UNWANTED`.
pub(super) const UNOWNED: RoughScore = RoughScore::of(0);
pub(super) const UNWANTED: RoughScore = RoughScore::of(u32::MAX);

/// One entry per child, indexed by table row. Searches may return false positives.
#[derive(Debug, Clone, Default)]
pub(super) struct Columns {
    keys: Keys<ChildKey>,
    /// The owner's placement score, which a new member must reach to take over.
    scores: Vec<RoughScore>,
    /// A hash of the owner.
    owners: Vec<u16>,
    /// A hash of the remote member that reports the child.
    reporters: Vec<u16>,
    /// Whether the child may be pending or have member crashes attributed to it.
    flagged: Vec<bool>,
    /// Number of rows flagged in `flagged`, which is usually zero.
    flagged_count: usize,
}

impl Columns {
    /// Appends a row for a child that has no spec yet.
    pub(super) fn push(&mut self, key: ChildKey) {
        self.keys.push(key);
        self.scores.push(UNWANTED);
        self.owners.push(NOBODY);
        self.reporters.push(NOBODY);
        self.flagged.push(false);
    }

    pub(super) fn key(&self, row: usize) -> ChildKey {
        self.keys.get(row).unwrap_or(ChildKey::from_raw(0))
    }

    pub(super) fn score(&self, row: usize) -> RoughScore {
        self.scores.get(row).copied().unwrap_or(UNWANTED)
    }

    /// Removes a row by moving the last row into its position.
    pub(super) fn swap_remove(&mut self, row: usize) {
        self.keys.swap_remove(row);
        self.scores.swap_remove(row);
        self.owners.swap_remove(row);
        self.reporters.swap_remove(row);
        self.flagged_count -= usize::from(self.flagged.swap_remove(row));
    }

    pub(super) fn set_owner(&mut self, row: usize, owner: Option<BootId>, score: RoughScore) {
        set(&mut self.owners, row, owner.map_or(NOBODY, hash));
        set(&mut self.scores, row, score);
    }

    pub(super) fn set_reporters(&mut self, row: usize, reporters: impl Iterator<Item = BootId>) {
        set(&mut self.reporters, row, reporters.map(hash).reduce(|_, _| SEVERAL).unwrap_or(NOBODY));
    }

    pub(super) fn set_flagged(&mut self, row: usize, is_flagged: bool) {
        let Some(entry) = self.flagged.get_mut(row) else { return };
        self.flagged_count += usize::from(is_flagged);
        self.flagged_count -= usize::from(std::mem::replace(entry, is_flagged));
    }

    pub(super) fn owned_by(&self, owner: BootId) -> impl Iterator<Item = usize> {
        let owner = hash(owner);
        matching_rows(&self.owners, move |it| it == owner)
    }

    pub(super) fn reported_by(&self, member: BootId) -> impl Iterator<Item = usize> {
        let member = hash(member);
        matching_rows(&self.reporters, move |it| it == member || it == SEVERAL)
    }

    pub(super) fn flagged(&self) -> impl Iterator<Item = usize> {
        matching_rows(&self.flagged, |it| it).take(self.flagged_count)
    }

    /// Returns the rows that a new member might win, if its weight is at most `times` that of any
    /// owner.
    pub(super) fn contested(&self, newcomer: MemberKey, times: u16) -> Vec<usize> {
        Lanes::default().contested(newcomer, times, &self.keys, &self.scores)
    }
}

fn set<T>(column: &mut [T], row: usize, value: T) {
    if let Some(entry) = column.get_mut(row) {
        *entry = value;
    }
}

fn matching_rows<T: Copy>(
    column: &[T],
    predicate: impl Fn(T) -> bool + Copy,
) -> impl Iterator<Item = usize> {
    // The branch-free fold lets the compiler vectorize each block.
    let has_it = move |block: &[T]| block.iter().fold(false, |has, it| has | predicate(*it));
    let blocks = column.chunks(BLOCK).enumerate().filter(move |(_, block)| has_it(block));
    let entries = blocks.flat_map(|(number, block)| (number * BLOCK..).zip(block));
    entries.filter_map(move |(row, it)| predicate(*it).then_some(row))
}

#[expect(clippy::cast_possible_truncation, reason = "any of its random bits will do")]
fn hash(boot: BootId) -> u16 {
    (boot.bits().wrapping_add(boot.bits() >> 64) as u16).max(SEVERAL + 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    proptest::proptest! {
        #[test]
        fn flagged_rows_are_found_after_insertions_and_removals(steps: Vec<(usize, Option<bool>)>) {
            let mut columns = Columns::default();
            for (row, is_flagged) in steps {
                columns.push(ChildKey::from_raw(0));
                let row = row % columns.keys.len();
                match is_flagged {
                    Some(is_flagged) => columns.set_flagged(row, is_flagged),
                    None => columns.swap_remove(row),
                }
                let all = (0..columns.keys.len()).filter(|row| columns.flagged[*row]);
                assert_eq!(columns.flagged_count, all.clone().count());
                assert!(columns.flagged().eq(all));
            }
        }
    }
}
