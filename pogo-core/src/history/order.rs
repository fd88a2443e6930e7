//! The ancestry of an entry, and the order of two entries.

use std::{borrow::Cow, fmt};

use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::Life;
use crate::id::{BootId, StateSequence};

/// The number of earlier branches that an entry remembers. An ancestor on an older branch counts as a fork, so it is
/// retained needlessly but never lost.
const REMEMBERED_BRANCHES: usize = 16;

/// Identifies a chain of entries that one process wrote, in which each entry descends from the previous one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub(crate) struct Branch(pub(super) u32);

impl Branch {
    /// The branch of every marker of a missing checkpoint.
    pub(super) const OF_MARKER: Self = Self(0);

    /// Derives a branch from its writer and numbers that the writer has not used together for this child.
    pub(crate) fn new(writer: BootId, numbers: &[u64]) -> Self {
        let writer = writer.bits().to_le_bytes();
        let hash = numbers.iter().fold(0, |hash, number| xxh3_64_with_seed(&writer, hash ^ number));
        Self(u32::try_from(hash >> 32).unwrap_or_default())
    }

    /// Parses the form that `Display` produces.
    pub(crate) fn parse(text: &str) -> Option<Self> {
        u32::from_str_radix(text, 16).ok().filter(|_| text.len() == 8).map(Self)
    }
}

impl fmt::Display for Branch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:08x}", self.0)
    }
}

/// How far a history has advanced. The fields are compared in order, and none decreases from an entry to its descendant.
#[derive(
    Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub(super) struct Position {
    /// The rank of the latest choice of an operator, or 0. A replacement raises it to at least the Unix time in seconds.
    pub(super) decisions: u32,
    /// The number of checkpoints. At most the last one is unacknowledged.
    pub(super) checkpoints: u64,
    /// The number of instances that have written or crashed. It ranks a successor's first checkpoint above the
    /// unacknowledged one of its predecessor.
    pub(super) term: u64,
    /// Increases with every entry. Releases and idle marks use it to announce an entry.
    pub(super) sequence: u64,
}

/// How an entry was written.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(super) enum Origin {
    Ordinary,
    /// An entry that only a quorum can acknowledge.
    Quorum,
    /// A record without trailers, which has a sequence number but no ancestry.
    Legacy,
}

/// The place of an entry in its child's history.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) struct History {
    pub(crate) life: Life,
    pub(super) position: Position,
    pub(crate) branch: Branch,
    pub(super) origin: Origin,
    /// The sequence number of the last ancestor on each other branch, oldest first.
    pub(super) ancestors: Vec<(Branch, u64)>,
    /// The sequence number of the last ancestor that had no ancestry itself, or 0.
    pub(super) last_legacy: u64,
    /// Whether the entry completes the child. It is stored in the entry's second trailer.
    #[serde(skip)]
    pub(crate) is_completion: bool,
}

impl History {
    /// Returns a history without ancestors.
    pub(super) const fn root(life: Life, position: Position, branch: Branch) -> Self {
        let origin = Origin::Ordinary;
        Self {
            life,
            position,
            branch,
            origin,
            ancestors: Vec::new(),
            last_legacy: 0,
            is_completion: false,
        }
    }

    /// Returns the history of an entry that directly follows this one.
    pub(super) fn descendant(&self, life: Life, position: Position, branch: Branch) -> Self {
        let mut next = Self { life, position, branch, origin: Origin::Ordinary, ..self.clone() };
        next.is_completion = false;
        next.life.after = life.after.max(self.life.after);

        if self.is_derived() {
            next.last_legacy = self.position.sequence;
            return next;
        }

        next.life.at = life.at.max(self.life.at);
        if branch != self.branch {
            next.ancestors.retain(|(ancestor, _)| *ancestor != branch);
            next.ancestors.push((self.branch, self.position.sequence));
            next.ancestors.drain(..next.ancestors.len().saturating_sub(REMEMBERED_BRANCHES));
        }
        next
    }

    pub(crate) const fn sequence(&self) -> StateSequence {
        StateSequence::new(self.position.sequence)
    }

    pub(crate) const fn checkpoints(&self) -> u64 {
        self.position.checkpoints
    }

    /// Returns whether an operator has chosen the state since `other` was current.
    pub(crate) const fn has_overruled(&self, other: &Self) -> bool {
        self.position.decisions > other.position.decisions
    }

    /// Returns whether this entry is, or descends from, the entry `sequence` of `branch`.
    pub(super) fn reaches(&self, branch: Branch, sequence: u64) -> bool {
        let own = (self.branch, self.position.sequence);
        let mut tips = self.ancestors.iter().chain([&own]);
        tips.any(|&(known, last)| known == branch && last >= sequence)
    }

    /// Returns whether this entry is known to be `other` or its descendant.
    pub(crate) fn descends_from(&self, other: &Self) -> bool {
        self.reaches(other.branch, other.position.sequence)
    }

    /// Like [`descends_from`](Self::descends_from), but presumes the ancestry of records that have none.
    pub(crate) fn contains(&self, other: &Self) -> bool {
        // Every descendant of a checkpoint is a checkpoint.
        let is_possible = self.position.checkpoints > 0 || other.position.checkpoints == 0;
        is_possible && (self.presumably_contains(other) || self.descends_from(other))
    }

    /// Returns whether this entry replaces `other`. No entry replaces itself, and no two replace each other.
    pub(super) fn replaces(&self, other: &Self) -> bool {
        // An entry that was written after its own life had ended excludes that life, so two entries can exclude each other.
        if self.life.excludes(other.life) != other.life.excludes(self.life) {
            return self.life.excludes(other.life);
        }

        if self.contains(other) || other.contains(self) {
            return !other.contains(self);
        }
        if self.yields_to(other) || other.yields_to(self) {
            return other.is_completion;
        }

        if self.is_derived() || other.is_derived() {
            return self.rank_without_ancestry() > other.rank_without_ancestry();
        }
        (self.position, self.branch) > (other.position, other.branch)
    }

    /// Returns whether this is a completion that no quorum has ordered after the entries of other instances.
    fn is_unordered_completion(&self) -> bool {
        self.is_completion && self.origin != Origin::Quorum
    }

    /// Returns whether this is a completion that loses to the concurrent entry `other`, however short that branch is.
    fn yields_to(&self, other: &Self) -> bool {
        // An entry up to this number may be an ancestor on a forgotten branch. The marker of a missing checkpoint has 0.
        let oldest = self.ancestors.first().filter(|_| self.ancestors.len() >= REMEMBERED_BRANCHES);
        self.is_unordered_completion()
            && !other.is_completion
            && other.position.sequence > oldest.map_or(0, |&(_, sequence)| sequence)
            && other.position.decisions >= self.position.decisions
    }

    /// Returns this history as the first trailer stores it. A completion that yields has the lowest rank there, and its
    /// real position is in the second trailer. The version hashes these bytes, so all members must encode them alike.
    pub(super) fn for_first_trailer(&self) -> Cow<'_, Self> {
        if !self.is_unordered_completion() {
            return Cow::Borrowed(self);
        }
        let checkpoints = self.position.checkpoints.min(1);
        Cow::Owned(Self {
            position: Position { checkpoints, term: 0, ..self.position },
            ..self.clone()
        })
    }

    /// Returns whether this entry continues a branch that `completion` has not seen, and wins against it.
    pub(crate) fn survives(&self, completion: &Self) -> bool {
        !self.is_completion
            && !self.contains(completion)
            && self.replaces(&Self { is_completion: true, ..completion.clone() })
    }

    /// Returns whether both entries have a known common ancestor, and neither descends from the other.
    pub(super) fn is_sibling_of(&self, other: &Self) -> bool {
        let mut branches = self.ancestors.iter().map(|&(branch, _)| branch).chain([self.branch]);
        self.has_diverged_from(other)
            && other.has_diverged_from(self)
            && branches.any(|branch| branch != Branch::OF_MARKER && other.reaches(branch, 0))
    }

    /// Returns whether `loser` is a single write to a quorum, which this history has continued without. A successor reads
    /// from a quorum, so it would have found that write if it had been acknowledged.
    pub(crate) fn has_skipped_write(&self, loser: &Self) -> bool {
        let parent = loser.position.sequence.saturating_sub(1);
        let branch_point = loser.ancestors.last().filter(|(_, sequence)| *sequence == parent);
        let parent_branch = branch_point.map_or(loser.branch, |&(branch, _)| branch);

        loser.origin == Origin::Quorum
            && loser.position.decisions == self.position.decisions
            && (parent == 0 || self.reaches(parent_branch, parent))
    }

    /// Returns whether replacing `loser` with this entry discards changes of a child that was not stopped.
    pub(crate) fn has_diverged_from(&self, loser: &Self) -> bool {
        !self.contains(loser) && !self.life.excludes(loser.life)
    }
}
