//! A Merkle tree over all records, with four levels, a fan-out of 16 and 65,536 leaves.
//!
//! A node's hash is the wrapping sum of its children, so a write adds one difference along one
//! path. Nodes are allocated lazily. Each leaf also points to the head of a linked list of its
//! records.

use pogo_core::record::{Stage, Stamp};
use rustc_hash::FxHashMap;
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use super::ScopedKey;

/// Levels of nodes: the root is at depth 0, and those at `LEVELS - 1` hold leaves.
pub(super) const LEVELS: u8 = 4;

/// The hashes of a node's 16 children.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "[[u8; 8]; 16]", into = "[[u8; 8]; 16]")]
pub struct Hashes(pub [u64; 16]);

/// Hashes are uniformly random, so fixed-width encoding is smaller than varints.
impl From<[[u8; 8]; 16]> for Hashes {
    fn from(wire: [[u8; 8]; 16]) -> Self {
        Self(wire.map(u64::from_le_bytes))
    }
}

impl From<Hashes> for [[u8; 8]; 16] {
    fn from(hashes: Hashes) -> Self {
        hashes.0.map(u64::to_le_bytes)
    }
}

impl Hashes {
    /// Returns the indices at which the two sets of hashes differ.
    pub(super) fn differing(self, other: Self) -> impl Iterator<Item = u16> {
        (0..16).zip(self.0).zip(other.0).filter(|((_, a), b)| a != b).map(|((place, _), _)| place)
    }
}

/// The hash of a key. It selects the record's leaf and seeds the record's hash.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct KeyHash(u64);

impl KeyHash {
    pub(super) fn of(key: &ScopedKey) -> Self {
        let scope = xxh3_64(key.scope.as_str().as_bytes());
        Self(xxh3_64_with_seed(key.key.as_str().as_bytes(), scope))
    }

    /// Returns the raw 64-bit hash.
    pub(super) const fn bits(self) -> u64 {
        self.0
    }

    pub(super) const fn leaf(self) -> u16 {
        (self.0 >> 48) as u16
    }

    /// Returns the combined hash of the key and `stamp`.
    pub(super) fn hash(self, stamp: &Stamp) -> u64 {
        let (stage, spent_by) = match stamp.stage {
            Stage::Live => (0, 0),
            Stage::Spent(boot) => (1, boot.bits()),
            Stage::Done => (2, 0),
        };
        let mut bytes = [stage; 49];
        bytes[..8].copy_from_slice(&stamp.version.hlc.to_le_bytes());
        bytes[8..24].copy_from_slice(&stamp.version.author.bits().to_le_bytes());
        bytes[24..32].copy_from_slice(&stamp.version.hash.to_le_bytes());
        bytes[33..].copy_from_slice(&u128::to_le_bytes(spent_by));
        xxh3_64_with_seed(&bytes, self.0)
    }
}

/// The Merkle tree, which also serves as the store's hash index.
#[derive(Debug, Default)]
pub(super) struct Tree {
    /// The upper levels. The lowest level would be large and sparse, so leaves are stored in a map.
    top: Node,
    leaves: FxHashMap<u16, Leaf>,
}

#[derive(Debug, Default)]
struct Node {
    sums: [u64; 16],
    below: Option<Box<[Option<Box<Self>>; 16]>>,
}

/// The index of a record in the store.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Row(u32);

impl Row {
    #[expect(clippy::cast_possible_truncation, reason = "2^32 records would take half a terabyte")]
    pub(super) const fn at(place: usize) -> Self {
        Self(place as u32)
    }

    pub(super) const fn place(self) -> usize {
        self.0 as usize
    }
}

/// A Merkle leaf, packed so that a map entry takes 16 bytes including its key.
#[derive(Debug, Clone, Copy, Default)]
#[repr(C, packed(4))]
struct Leaf {
    sum: u64,
    /// Head of the leaf's list of records.
    first: Row,
}

impl Tree {
    /// Returns the root hash.
    pub(super) fn root(&self) -> u64 {
        self.top.sums.iter().fold(0, |sum, part| sum.wrapping_add(*part))
    }

    /// Returns the index of the first record in `leaf`.
    pub(super) fn first(&self, leaf: u16) -> Option<usize> {
        Some(self.leaves.get(&leaf)?.first.place())
    }

    /// Adds `difference` to the hashes of `leaf` and its ancestors, and sets the leaf's first
    /// record. If `first` is `None`, the leaf's hash must have become 0.
    pub(super) fn add(&mut self, leaf: u16, difference: u64, first: Option<usize>) {
        if let Some(first) = first {
            let leaf = self.leaves.entry(leaf).or_default();
            *leaf = Leaf { sum: leaf.sum.wrapping_add(difference), first: Row::at(first) };
        } else {
            self.leaves.remove(&leaf);
        }
        let mut node = &mut self.top;
        for level in (1..LEVELS).rev() {
            let place = digit(leaf, level);
            if let Some(sum) = node.sums.get_mut(place) {
                *sum = sum.wrapping_add(difference);
            }
            if level == 1 {
                return;
            }
            let Some(below) = node.below.get_or_insert_default().get_mut(place) else { return };
            node = below.get_or_insert_default();
        }
    }

    /// Returns the child hashes of node `index` at `depth`.
    pub(super) fn below(&self, depth: u8, index: u16) -> Hashes {
        if depth + 1 == LEVELS {
            let mut sums = Hashes::default();
            for (place, sum) in (0..16).zip(&mut sums.0) {
                *sum = self.leaves.get(&(index << 4 | place)).map_or(0, |leaf| leaf.sum);
            }
            return sums;
        }
        let mut node = &self.top;
        for level in (0..depth).rev() {
            let below = node.below.as_ref().and_then(|it| it.get(digit(index, level))?.as_deref());
            let Some(below) = below else { return Hashes::default() };
            node = below;
        }
        Hashes(node.sums)
    }
}

/// The `level`-th hexadecimal digit of `number`, from the right.
fn digit(number: u16, level: u8) -> usize {
    usize::from(number >> (4 * level)) & 15
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_level_sums_up_to_the_root() {
        let mut tree = Tree::default();
        for leaf in [0, 1, 15, 16, 0x1234, 0x1235, 0xffff] {
            tree.add(leaf, u64::from(leaf).wrapping_mul(0x9e37_79b9_7f4a_7c15) | 1, Some(0));
        }
        for depth in 0..LEVELS {
            let sum = (0..1_u32 << (4 * depth))
                .flat_map(|index| tree.below(depth, u16::try_from(index).unwrap()).0)
                .fold(0_u64, u64::wrapping_add);
            assert_eq!(sum, tree.root(), "depth {depth}");
        }
        assert_ne!(tree.below(3, 0x123).0[4], 0);
        assert_eq!(tree.below(3, 0x124), Hashes::default());
    }

    #[test]
    fn removing_an_added_hash_empties_the_tree() {
        let mut tree = Tree::default();
        tree.add(7, 99, Some(0));
        tree.add(7, 99_u64.wrapping_neg(), None);
        assert_eq!(tree.root(), 0);
        assert_eq!((tree.below(0, 0), tree.below(3, 0)), Default::default());
        assert!(tree.leaves.is_empty());
    }
}
