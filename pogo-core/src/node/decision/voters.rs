//! Quorum arithmetic over the members that may be part of a quorum (R17).

use std::{collections::BTreeSet, num::NonZeroU32};

use crate::{id::MemberName, node::PendingReason};

/// The members that may be part of a quorum, on either side of a partition.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(in crate::node) struct Voters {
    /// The number of live members that are not forgotten.
    pub(in crate::node) live: usize,
    /// The failed members that could be running behind a partition.
    pub(in crate::node) failed: BTreeSet<MemberName>,
    /// Whether any member has failed and not returned, even one that is no longer a voter.
    pub(in crate::node) is_any_missing: bool,
}

impl Voters {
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

    /// Returns a blocking reason if `size` is not a majority of the live members, or if the failed
    /// members could form a second quorum.
    pub(in crate::node) fn gate(&self, size: NonZeroU32) -> Option<PendingReason> {
        let quorum = size.get() as usize;
        let is_too_small =
            self.live / 2 >= quorum || (self.live >= quorum && self.failed.len() >= quorum);
        let members = u32::try_from(self.total()).unwrap_or(u32::MAX);
        is_too_small.then_some(PendingReason::QuorumTooSmall { members, size })
    }
}
