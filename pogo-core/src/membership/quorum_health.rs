//! The state of the voters of a cluster with `quorum=N` (R42).

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    num::NonZeroU32,
};

use serde::{Deserialize, Serialize};

use crate::{id::MemberName, record::Key};

/// The number of usable voters, and the number that a quorum needs. Connected members have the same value.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct QuorumHealth {
    /// The number of voters in a quorum.
    pub needed: NonZeroU32,
    /// The number of voters that are live, have their data and can store writes.
    pub usable: usize,
    /// The other listed voters, each with the reason. Forgotten voters are omitted.
    pub unusable: BTreeMap<MemberName, String>,
    /// The unlisted members that want to vote, each with what it waits for.
    pub candidates: BTreeMap<MemberName, String>,
    /// Whether the cluster has stored its list of voters.
    pub has_list: bool,
    /// Whether a member is copying the records in order to vote.
    pub is_admitting: bool,
    /// Whether a live voter was admitted although a whole quorum of disks was gone.
    pub may_have_lost_writes: bool,
    /// The names of the listed voters, and of the former voters that a candidate may wait for.
    #[doc(hidden)]
    #[serde(skip)]
    pub names: BTreeSet<MemberName>,
    /// The key of the shared record that seals the list, if there is a list.
    #[doc(hidden)]
    #[serde(skip)]
    pub seal_key: Option<Key>,
}

impl QuorumHealth {
    /// Creates the state of a cluster without voters.
    pub const fn new(needed: NonZeroU32) -> Self {
        Self {
            needed,
            usable: 0,
            unusable: BTreeMap::new(),
            candidates: BTreeMap::new(),
            has_list: false,
            is_admitting: false,
            may_have_lost_writes: false,
            names: BTreeSet::new(),
            seal_key: None,
        }
    }

    /// Returns whether too few voters are usable, so that quorum children cannot store their state.
    pub const fn is_lost(&self) -> bool {
        self.usable < self.needed.get() as usize
    }

    /// Returns the number of usable and unusable voters.
    pub fn listed(&self) -> usize {
        self.usable + self.unusable.len()
    }
}

impl fmt::Display for QuorumHealth {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} of {} usable, {} needed", self.usable, self.listed(), self.needed)
    }
}
