//! The state of this member's backend session.

use std::{
    collections::{BTreeMap, BTreeSet},
    num::NonZeroU32,
    sync::Arc,
};

use crate::{
    id::{MemberId, MemberName},
    membership::{self, Capabilities, Health, QuorumHealth, Role, ViewDiff},
    node::wire::MemberRecord,
    record::Stamp,
    time::Timestamp,
};

/// The state of this member's backend session.
#[derive(Debug, Clone)]
#[expect(clippy::struct_excessive_bools, reason = "the flags are independent of `state`")]
pub(in crate::node) struct Session {
    pub(in crate::node) me: Option<MemberId>,
    pub(in crate::node) capabilities: Option<Capabilities>,
    pub(in crate::node) state: SessionState,
    pub(in crate::node) diff: ViewDiff,
    pub(in crate::node) health: Health,
    /// The state of the voters, if the backend lists them (R42).
    pub(in crate::node) quorum: Option<Arc<QuorumHealth>>,
    /// The listed voters whose latest departure this member has seen to be graceful.
    pub(in crate::node) left_voters: BTreeSet<MemberName>,
    /// The role that such a backend has given this member in place of the configured one.
    pub(in crate::node) granted_role: Option<Role>,
    /// Whether the admissions of voters that were in progress at the first join have ended.
    pub(in crate::node) have_admissions_ended: bool,
    /// When the backend last recovered from degradation (R22).
    pub(in crate::node) degraded_at: Option<Timestamp>,
    /// The number of members when the degradation began.
    pub(in crate::node) members_when_degraded: usize,
    pub(in crate::node) mass_loss: bool,
    /// Whether the store serves reads but rejects writes.
    pub(in crate::node) is_read_only: bool,
    /// Whether the store has no space for shared records.
    pub(in crate::node) is_full: bool,
    /// Whether the snapshot being read began with an empty local copy, so that no known record can be missing from it.
    pub(in crate::node) began_empty: bool,
    /// Whether the store evicted this member, and it has not rejoined yet.
    pub(in crate::node) is_evicted_by_store: bool,
    /// Whether another process took this member's name, and no snapshot has been read since (R13).
    pub(in crate::node) is_displaced: bool,
    /// The number of cordons and uncordons of this member. It is odd while the member is cordoned.
    pub(in crate::node) cordons: u32,
    /// Whether a client has cordoned this member.
    pub(in crate::node) is_cordon_requested: bool,
    /// Whether members may have been running that this one could not reach when it joined.
    pub(in crate::node) may_be_apart: bool,
    /// Whether views have agreed once since the first join.
    pub(in crate::node) settled_once: bool,
    /// Until when the members that were present before the store lost data may still rejoin (R15).
    pub(in crate::node) recovers_until: Timestamp,
    /// The latest cordon and drain record for each member name.
    pub(in crate::node) member_records: BTreeMap<MemberName, (Stamp, MemberRecord)>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::node) enum SessionState {
    /// The member has not joined yet.
    NotJoined,
    /// The member has joined and is reading the snapshot.
    Reading,
    Live,
    /// The member was evicted. Its strict runs must end before it rejoins (R15).
    Evicted,
    /// The driver is rejoining.
    Rejoining,
    /// The driver is rejoining, but another process has this member's name (R13).
    NameTaken,
}

impl Default for Session {
    fn default() -> Self {
        Self {
            me: None,
            capabilities: None,
            state: SessionState::NotJoined,
            diff: ViewDiff::default(),
            health: Health::Healthy,
            quorum: None,
            left_voters: BTreeSet::new(),
            granted_role: None,
            have_admissions_ended: false,
            degraded_at: None,
            members_when_degraded: 0,
            mass_loss: false,
            is_read_only: false,
            is_full: false,
            began_empty: false,
            is_evicted_by_store: false,
            is_displaced: false,
            cordons: 0,
            is_cordon_requested: false,
            may_be_apart: false,
            settled_once: false,
            recovers_until: Timestamp::ZERO,
            member_records: BTreeMap::new(),
        }
    }
}

impl Session {
    /// Returns whether the node may know shared records that the current snapshot lacks.
    pub(in crate::node) fn may_have_stale_records(&self) -> bool {
        !self.began_empty || self.is_live()
    }

    /// Returns whether the snapshot was read and the session has not ended.
    pub(in crate::node) fn is_live(&self) -> bool {
        self.state == SessionState::Live
    }

    /// Returns whether a report can be expected to reach the backend soon.
    pub(in crate::node) fn can_report(&self) -> bool {
        self.is_live() && self.health == Health::Healthy
    }

    /// Returns whether the member has joined and the session has not ended.
    pub(in crate::node) fn is_open(&self) -> bool {
        matches!(self.state, SessionState::Reading | SessionState::Live)
    }

    /// Returns whether another process has taken this member's name.
    pub(in crate::node) fn is_name_taken(&self) -> bool {
        self.state == SessionState::NameTaken
    }

    pub(in crate::node) const fn is_cordoned(&self) -> bool {
        self.cordons % 2 == 1
    }

    /// Returns the value of `quorum=N` in this member's URL.
    pub(in crate::node) fn configured_quorum(&self) -> Option<NonZeroU32> {
        self.capabilities.as_ref()?.quorum
    }

    /// Returns the quorum size in the list of voters, if there is one.
    pub(in crate::node) fn listed_quorum(&self) -> Option<NonZeroU32> {
        self.quorum.as_ref().filter(|it| it.has_list).map(|it| it.needed)
    }

    /// Returns whether the backend orders all writes of a record, even during a partition.
    pub(in crate::node) fn has_central_store(&self) -> bool {
        self.has_compare_and_set()
            && self.capabilities.as_ref().is_some_and(|it| !it.quorum_records)
    }

    pub(in crate::node) fn has_compare_and_set(&self) -> bool {
        self.capabilities
            .as_ref()
            .is_some_and(|it| it.compare_and_set > membership::Guarantee::None)
    }
}

/// Whether and how this member is leaving.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::node) enum Leaving {
    No,
    /// The member is moving its children away (R23).
    Drain,
    /// The member is stopping its children.
    Now,
}
