//! The stored list of voters, and the rules by which it changes (R42). This module has no time, messages or I/O.
//!
//! A list has up to `2 * size - 1` *seats*. The *holder* of a seat is a name together with a disk, so a member that has lost
//! its disk no longer holds its seat. A member that wants to vote, and holds no seat with its data, is a *candidate*.
//!
//! A candidate is admitted in three steps ([`admission`]):
//!
//! 1. It *claims* a seat, by raising that seat's term.
//! 2. It writes the list to each of its *sources*, and then copies that source's records.
//! 3. When the copy is on its disk, it marks the seat as having data.
//!
//! Every peer sends its list on a link before any later acknowledgement, and counts only the holders in its own list. The sources
//! overlap with every quorum in a voter other than the former holder. If that voter acknowledged a write before step 2, the
//! copy has the write. Otherwise the writer has seen the claim, and does not count the former holder.
//!
//! A holder's disk under another name may be an outdated clone, so its member takes the same steps.
//!
//! Lists merge seat by seat, so concurrent changes need no consensus.

mod admission;
#[cfg(test)]
mod tests;

use std::{cmp::Reverse, collections::BTreeSet, num::NonZeroU32};

use pogo_core::{id::MemberName, record::Key};
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

pub(crate) use self::admission::{Claim, Cluster, Source, Step, Wait};

/// The prefix of the keys of seals. It is part of the stored format, although seals are unrelated to deploys.
pub(crate) const SEAL_PREFIX: &str = "deploy/seal/";

/// The first revision of a holder that has claimed the seat of its own disk. The stored format has no field for that fact.
const RENAMED: u64 = 1 << 32;

/// Identifies one unbroken copy of the records: a data directory, or the memory of a process that has none.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct DiskId {
    /// A random number, which changes when the directory is new or damaged.
    pub number: u64,
    /// Whether a member that ignored the list has used the directory. Such a member has voted with these records.
    pub is_inherited: bool,
}

/// What a member with `quorum=N` publishes if it wants to vote.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) struct Candidacy {
    pub(crate) disk: DiskId,
    /// The quorum size in the member's URL.
    pub(crate) size: NonZeroU32,
    /// Whether the member accepts a loss of data, and its join timeout has passed without a list.
    pub(crate) has_waited: bool,
}

/// A live member that wants to vote.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) struct Applicant {
    pub(crate) name: MemberName,
    /// `None` if the member ignores the list, and votes at once. Its URL lacks `quorum=N`.
    pub(crate) candidacy: Option<Candidacy>,
}

impl Applicant {
    /// Returns whether the member counts towards a quorum.
    pub(crate) fn votes(&self, list: Option<&VoterList>) -> bool {
        let Some(candidacy) = self.candidacy else { return true };
        let Some(list) = list else { return candidacy.disk.is_inherited };
        list.holders().any(|it| it.has_data && it.is(self))
    }

    fn disk(&self) -> Option<u64> {
        self.candidacy.map(|it| it.disk.number)
    }
}

/// The member in a seat. Within one term, the greater value wins a merge.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub(crate) struct Holder {
    /// The number of its disk, or `None` if the member ignored the list when it was listed.
    disk: Option<u64>,
    has_data: bool,
    /// Counts the changes of the fields below, from 0 or from [`RENAMED`].
    revision: u64,
    pub(crate) name: MemberName,
    pub(crate) has_left: bool,
    /// The quorum size in the member's URL.
    pub(crate) size: NonZeroU32,
    /// The former holders of the seat, until this one has the data.
    predecessors: BTreeSet<MemberName>,
}

impl Holder {
    fn new(member: &Applicant, size: NonZeroU32) -> Self {
        Self {
            disk: member.disk(),
            has_data: member.candidacy.is_none(),
            revision: 0,
            name: member.name.clone(),
            has_left: false,
            size: member.candidacy.map_or(size, |it| it.size),
            predecessors: BTreeSet::new(),
        }
    }

    fn is(&self, member: &Applicant) -> bool {
        let is_same_disk =
            |disk: DiskId| self.disk.map_or(disk.is_inherited, |it| it == disk.number);
        self.name == member.name && member.candidacy.is_none_or(|it| is_same_disk(it.disk))
    }

    /// Returns whether both holders have voted with the same records.
    fn is_same_voter(&self, other: &Self) -> bool {
        let disks = self.disk.zip(other.disk);
        let is_same =
            disks.map_or_else(|| self.name == other.name, |(mine, theirs)| mine == theirs);
        is_same && self.has_data && other.has_data
    }

    fn shares_disk_with(&self, member: &Applicant) -> bool {
        self.disk.is_some() && self.disk == member.disk()
    }

    /// Returns whether the holder's disk has voted in this seat, under any name.
    const fn has_disk_voted(&self) -> bool {
        self.has_data || self.revision >= RENAMED
    }
}

/// One vote. The greater value wins a merge.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
struct Seat {
    /// Increases with each change of the holder. A founder that has nothing to catch up on has the term 0.
    term: u64,
    holder: Option<Holder>,
}

/// Distinguishes lists that were founded independently.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
struct Origin {
    unix_millis: u64,
    founder: u64,
}

/// The voters of one scope.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) struct VoterList {
    origin: Origin,
    /// Counts the changes of `size`.
    resizes: u64,
    /// The number of voters in a quorum.
    pub(crate) size: NonZeroU32,
    seats: Vec<Seat>,
}

impl VoterList {
    pub(crate) fn holders(&self) -> impl Iterator<Item = &Holder> {
        self.seats.iter().filter_map(|it| it.holder.as_ref())
    }

    /// Iterates over the names of the holders, and of the former holders that a candidate may wait for.
    pub(crate) fn names(&self) -> impl Iterator<Item = &MemberName> {
        self.holders().flat_map(|it| it.predecessors.iter().chain([&it.name]))
    }

    /// Returns the key of the record that seals this list.
    pub(crate) fn seal_key(&self) -> Key {
        Key::new(format!("{SEAL_PREFIX}{}", self.origin()))
    }

    /// Returns the text that distinguishes this list from those that were founded independently.
    pub(crate) fn origin(&self) -> String {
        let Origin { unix_millis, founder } = self.origin;
        format!("{unix_millis}-{founder:016x}")
    }

    /// Returns whether the list has admitted a voter.
    pub(crate) fn has_voter(&self) -> bool {
        self.holders().any(|holder| holder.has_data)
    }

    /// Returns whether `other` belongs to another cluster. Two members of one cluster can found lists at the same time, but
    /// those lists have a voter in common.
    pub(crate) fn is_of_other_cluster(&self, other: &Self) -> bool {
        let is_shared = |mine: &Holder| other.holders().any(|theirs| mine.is_same_voter(theirs));
        self.origin != other.origin && !self.holders().any(is_shared)
    }

    /// Returns whether `other` is independent and wins. The older list wins, unless only the newer has admitted a voter.
    pub(crate) fn is_replaced_by(&self, other: &Self) -> bool {
        let rank = |it: &Self| (it.has_voter(), Reverse(it.origin));
        self.origin != other.origin && rank(other) > rank(self)
    }

    /// Adds the changes in `other`. Of two independent lists, only one remains.
    pub(crate) fn merge(&mut self, other: &Self) {
        if self.origin != other.origin {
            if self.is_replaced_by(other) {
                self.clone_from(other);
            }
            return;
        }
        if (other.resizes, other.size) > (self.resizes, self.size) {
            self.resizes = other.resizes;
            self.size = other.size;
        }
        self.seats.resize(self.seats.len().max(other.seats.len()), Seat::default());
        for (mine, theirs) in self.seats.iter_mut().zip(&other.seats) {
            if *theirs > *mine {
                mine.clone_from(theirs);
            }
        }
    }

    /// Returns the list in which `member` has copied the records.
    pub(crate) fn admitting(&self, member: &Applicant) -> Option<Self> {
        self.revised(self.seat_of(member)?, |holder| {
            holder.has_data = true;
            holder.predecessors.clear();
        })
    }

    /// Returns the list in which `member` has left gracefully. It keeps its seat until a candidate claims that.
    pub(crate) fn after_leave_of(&self, member: &Applicant) -> Option<Self> {
        self.revised(self.seat_of(member)?, |holder| holder.has_left = true)
    }

    fn seat_of(&self, member: &Applicant) -> Option<usize> {
        self.position(|it| it.is(member) && it.has_data)
            .or_else(|| self.position(|it| it.is(member)))
    }

    fn position(&self, matches: impl Fn(&Holder) -> bool) -> Option<usize> {
        self.seats.iter().position(|it| it.holder.as_ref().is_some_and(&matches))
    }

    /// Returns the list with a changed holder, or `None` if `change` has no effect.
    fn revised(&self, seat: usize, change: impl FnOnce(&mut Holder)) -> Option<Self> {
        let before = self.seats.get(seat)?.holder.as_ref()?;
        let mut holder = before.clone();
        change(&mut holder);
        if holder == *before {
            return None;
        }
        holder.revision = holder.revision.saturating_add(1);
        let mut list = self.clone();
        list.seats.get_mut(seat)?.holder = Some(holder);
        Some(list)
    }

    /// Returns the list in which `member` has taken a seat.
    fn seating(&self, member: &Applicant, index: usize) -> Self {
        let mut list = self.clone();
        list.seats.resize(list.seats.len().max(index + 1), Seat::default());
        if let Some(seat) = list.seats.get_mut(index) {
            let mut holder = Holder::new(member, self.size);
            if let Some(former) = seat.holder.take().filter(|_| !holder.has_data) {
                if former.shares_disk_with(member) && former.has_disk_voted() {
                    holder.revision = RENAMED;
                }
                holder.predecessors = former.predecessors;
                holder.predecessors.insert(former.name);
            }
            *seat = Seat { term: next_term(seat.term, &member.name), holder: Some(holder) };
        }
        list
    }
}

/// Returns the term of a claim. Its upper half counts the claims, and its lower half orders concurrent ones by name.
///
/// Two clones have the same disk number. If their terms were equal, an admission could reverse the order of their claims.
fn next_term(term: u64, name: &MemberName) -> u64 {
    if pogo_core::mutant::is_mutated("claims of clones have equal terms") {
        return term.saturating_add(1);
    }
    (term | u64::from(u32::MAX)).saturating_add(1) | (xxh3_64(name.as_str().as_bytes()) >> 32)
}

/// Returns the most voters among which any two quorums of `size` overlap.
const fn capacity(size: NonZeroU32) -> usize {
    (size.get() as usize).saturating_mul(2) - 1
}
