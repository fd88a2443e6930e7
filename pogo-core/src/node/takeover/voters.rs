//! Rule 2: a takeover leaves too few voters for a second quorum.
//!
//! Failed voters count, because they may be running behind a partition. Each voter publishes the failures that it has seen,
//! so that a new machine also counts the machine that it replaces.

use std::{collections::BTreeSet, num::NonZeroU32};

use super::obstacle::Obstacle;
use crate::{
    id::MemberName,
    membership::Role,
    mutant::is_mutated,
    node::{cluster::Members, wire::FailuresRecord},
};

/// The members that may be part of a quorum, on either side of a partition.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub(in crate::node) struct Voters {
    /// The number of live voters that are not forgotten.
    pub(in crate::node) live: usize,
    /// The failed members that could be running behind a partition.
    pub(in crate::node) failed: BTreeSet<MemberName>,
    /// Whether any voter has failed and not returned. Forgotten voters count too.
    pub(in crate::node) is_any_missing: bool,
}

impl Voters {
    pub(super) fn count(members: &Members, has_one_member_list: bool) -> Self {
        let mut failed = published_names(members, |it| &it.missing);
        failed.retain(|name| members.by_name(name).is_none());
        let is_any_missing = !failed.is_empty();
        failed.retain(|name| !members.forgotten().contains(name));
        // A member that a linearizable store does not list cannot be part of any quorum.
        if has_one_member_list || is_mutated("failed voters are not counted") {
            failed.clear();
        }
        Self { live: members.voters().count(), failed, is_any_missing }
    }

    fn total(&self) -> usize {
        self.live + self.failed.len()
    }

    pub(super) fn is_majority(&self, size: NonZeroU32) -> bool {
        self.total() / 2 < size.get() as usize
    }

    /// Returns how many members must agree on a takeover, so that the rest are too few for a
    /// quorum of `size`.
    pub(super) fn needed_for_takeover(&self, size: NonZeroU32) -> usize {
        let size = size.get() as usize;
        size.max((self.total() + 1).saturating_sub(size))
    }

    /// Returns an obstacle if the voters could form two quorums of `size`.
    pub(in crate::node) fn obstacle(&self, size: NonZeroU32) -> Option<Obstacle> {
        let quorum = size.get() as usize;
        let live_could_split = self.live / 2 >= quorum;
        let may_have_split = self.live >= quorum && self.failed.len() >= quorum;
        if !(live_could_split || may_have_split) || is_mutated("quorum need not be a majority") {
            return None;
        }
        let voters = u32::try_from(self.total()).unwrap_or(u32::MAX);
        Some(Obstacle::QuorumTooSmall { voters, size })
    }
}

/// Returns the names that an operator has forgotten, according to any live voter.
pub(in crate::node) fn forgotten_names(members: &Members) -> BTreeSet<MemberName> {
    published_names(members, |it| &it.forgotten)
}

/// Returns the union of a set of names over all live voters.
fn published_names(
    members: &Members,
    names: fn(&FailuresRecord) -> &BTreeSet<MemberName>,
) -> BTreeSet<MemberName> {
    // A non-voter may have missed a voter's graceful leave. Its view does not count towards a takeover.
    let voters = members.iter().filter(|it| it.role == Role::Voter);
    let names: BTreeSet<_> = voters.flat_map(|it| names(&it.failures)).collect();
    names.into_iter().cloned().collect()
}
