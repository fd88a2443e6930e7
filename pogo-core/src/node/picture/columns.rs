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
    troubled: Vec<bool>,
    /// Number of rows flagged in `troubled`, which is usually zero.
    troubles: usize,
}

impl Columns {
    /// Appends a row for a child that has no spec yet.
    pub(super) fn push(&mut self, key: ChildKey) {
        self.keys.push(key);
        self.scores.push(UNWANTED);
        self.owners.push(NOBODY);
        self.reporters.push(NOBODY);
        self.troubled.push(false);
    }

    pub(super) fn key(&self, place: usize) -> ChildKey {
        self.keys.get(place).unwrap_or(ChildKey::from_raw(0))
    }

    pub(super) fn score(&self, place: usize) -> RoughScore {
        self.scores.get(place).copied().unwrap_or(UNWANTED)
    }

    /// Removes a row by moving the last row into its position.
    pub(super) fn swap_remove(&mut self, place: usize) {
        self.keys.swap_remove(place);
        self.scores.swap_remove(place);
        self.owners.swap_remove(place);
        self.reporters.swap_remove(place);
        self.troubles -= usize::from(self.troubled.swap_remove(place));
    }

    pub(super) fn set_owner(&mut self, place: usize, owner: Option<BootId>, score: RoughScore) {
        set(&mut self.owners, place, owner.map_or(NOBODY, hash));
        set(&mut self.scores, place, score);
    }

    pub(super) fn set_reporters(&mut self, place: usize, reporters: impl Iterator<Item = BootId>) {
        set(
            &mut self.reporters,
            place,
            reporters.map(hash).reduce(|_, _| SEVERAL).unwrap_or(NOBODY),
        );
    }

    pub(super) fn set_troubled(&mut self, place: usize, is_troubled: bool) {
        let Some(entry) = self.troubled.get_mut(place) else { return };
        self.troubles += usize::from(is_troubled);
        self.troubles -= usize::from(std::mem::replace(entry, is_troubled));
    }

    pub(super) fn owned_by(&self, owner: BootId) -> impl Iterator<Item = usize> {
        let owner = hash(owner);
        places_of(&self.owners, move |it| it == owner)
    }

    pub(super) fn reported_by(&self, member: BootId) -> impl Iterator<Item = usize> {
        let member = hash(member);
        places_of(&self.reporters, move |it| it == member || it == SEVERAL)
    }

    pub(super) fn troubled(&self) -> impl Iterator<Item = usize> {
        places_of(&self.troubled, |it| it).take(self.troubles)
    }

    /// Returns the rows that a new member might win, if its weight is at most `times` that of any
    /// owner.
    pub(super) fn contested(&self, newcomer: MemberKey, times: u16) -> Vec<usize> {
        Lanes::default().contested(newcomer, times, &self.keys, &self.scores)
    }
}

fn set<T>(column: &mut [T], place: usize, value: T) {
    if let Some(entry) = column.get_mut(place) {
        *entry = value;
    }
}

fn places_of<T: Copy>(
    column: &[T],
    is_meant: impl Fn(T) -> bool + Copy,
) -> impl Iterator<Item = usize> {
    // The branch-free fold lets the compiler vectorize each block.
    let has_it = move |block: &[T]| block.iter().fold(false, |has, it| has | is_meant(*it));
    let blocks = column.chunks(BLOCK).enumerate().filter(move |(_, block)| has_it(block));
    let entries = blocks.flat_map(|(number, block)| (number * BLOCK..).zip(block));
    entries.filter_map(move |(place, it)| is_meant(*it).then_some(place))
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
        fn all_who_are_troubled_are_found_whoever_came_and_went(steps: Vec<(usize, Option<bool>)>) {
            let mut columns = Columns::default();
            for (place, is_troubled) in steps {
                columns.push(ChildKey::from_raw(0));
                let place = place % columns.keys.len();
                match is_troubled {
                    Some(is_troubled) => columns.set_troubled(place, is_troubled),
                    None => columns.swap_remove(place),
                }
                let all = (0..columns.keys.len()).filter(|place| columns.troubled[*place]);
                assert_eq!(columns.troubles, all.clone().count());
                assert!(columns.troubled().eq(all));
            }
        }
    }
}
