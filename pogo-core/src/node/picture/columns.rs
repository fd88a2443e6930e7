//! What a change of the members asks of every child, in dense rows beside the children: a pass over a million reads
//! megabytes, where one over the children themselves would read a gigabyte.

use crate::{
    id::BootId,
    placement::{ChildKey, Lanes, MemberKey},
};

/// Values that are passed over together.
const BLOCK: usize = 64;

/// One entry for each child, at the child's place in its table. Each search may name more than it looks for.
#[derive(Debug, Clone, Default)]
pub(super) struct Columns {
    keys: Vec<ChildKey>,
    /// The score that a newcomer has to reach.
    scores: Vec<u32>,
    /// A hash of the owner.
    owners: Vec<u32>,
    /// Whether it may wait for a holder, or have strikes.
    troubled: Vec<bool>,
}

impl Columns {
    /// Adds a child that is not wanted.
    pub(super) fn push(&mut self, key: ChildKey) {
        self.keys.push(key);
        self.scores.push(u32::MAX);
        self.owners.push(0);
        self.troubled.push(false);
    }

    /// The last child takes the place of this one.
    pub(super) fn swap_remove(&mut self, place: usize) {
        self.keys.swap_remove(place);
        self.scores.swap_remove(place);
        self.owners.swap_remove(place);
        self.troubled.swap_remove(place);
    }

    pub(super) fn set_owner(&mut self, place: usize, owner: Option<BootId>, score: u32) {
        set(&mut self.owners, place, owner.map_or(0, hash));
        set(&mut self.scores, place, score);
    }

    pub(super) fn set_troubled(&mut self, place: usize, is_troubled: bool) {
        set(&mut self.troubled, place, is_troubled);
    }

    pub(super) fn owned_by(&self, owner: BootId) -> impl Iterator<Item = usize> {
        places_of(&self.owners, hash(owner))
    }

    pub(super) fn troubled(&self) -> impl Iterator<Item = usize> {
        places_of(&self.troubled, true)
    }

    /// Those that a newcomer may take which weighs at most `times` as much as any owner.
    pub(super) fn contested(&self, newcomer: MemberKey, times: u16) -> Vec<usize> {
        Lanes::default().contested(newcomer, times, &self.keys, &self.scores)
    }
}

fn set<T>(column: &mut [T], place: usize, value: T) {
    if let Some(entry) = column.get_mut(place) {
        *entry = value;
    }
}

fn places_of<T: Copy + Eq>(column: &[T], value: T) -> impl Iterator<Item = usize> {
    #[expect(
        clippy::needless_bitwise_bool,
        reason = "without a branch a block takes a few instructions"
    )]
    let has_it = move |block: &[T]| block.iter().fold(false, |has, it| has | (*it == value));
    let blocks = column.chunks(BLOCK).enumerate().filter(move |(_, block)| has_it(block));
    let entries = blocks.flat_map(|(number, block)| (number * BLOCK..).zip(block));
    entries.filter_map(move |(place, it)| (*it == value).then_some(place))
}

#[expect(clippy::cast_possible_truncation, reason = "any of its random bits will do")]
const fn hash(boot: BootId) -> u32 {
    boot.bits().wrapping_add(boot.bits() >> 64) as u32
}
