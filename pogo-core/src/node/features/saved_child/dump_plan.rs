//! Decides how a save asks for a dump, which of its records it needs, and whether the result is exact. Also decides
//! which quorum a restore needs.

use std::num::NonZeroU32;

use super::{SavedChild, entities::is_entity_state};
use crate::{
    id::{ChildId, MemberName, SetName},
    membership::Role,
    node::{
        Consistency, EntityMode, Inspect,
        wire::{MemberRecord, SharedKey, from_json},
    },
    record::{Key, Record},
    spec::{ChildSpec, Exclusivity},
};

/// The key of a record that a snapshot can contain.
#[derive(Debug)]
pub enum SavedKey {
    /// A child's spec.
    Spec(ChildId),
    /// A child's state.
    State(ChildId),
    /// The record of a member name, which has its cordon.
    Member(MemberName),
    /// A set's manifest.
    Set(SetName),
}

impl SavedKey {
    /// Returns `None` if a snapshot does not contain the record with this key.
    pub fn parse(key: &Key) -> Option<Self> {
        match SharedKey::parse(key).ok()? {
            SharedKey::Spec(id) => Some(Self::Spec(id)),
            SharedKey::State(id) => Some(Self::State(id)),
            SharedKey::Member(name) => Some(Self::Member(name)),
            SharedKey::Set(name) => Some(Self::Set(name)),
            SharedKey::Fork(..)
            | SharedKey::Crashes(_)
            | SharedKey::Alarm(_)
            | SharedKey::Foreign => None,
        }
    }
}

/// Returns whether the record of a member cordons it.
pub fn is_cordon(record: &Record) -> bool {
    let value = record.value.as_ref().and_then(|it| from_json::<MemberRecord>(it).ok());
    value.is_some_and(|it| it.cordoned)
}

/// The facts about the cluster that a dump depends on.
#[derive(Debug, Clone, Copy)]
pub struct DumpPlan {
    /// The quorum whose writes the dump must order, or `None` for the writes of all live members.
    pub quorum: Option<NonZeroU32>,
    /// Whether the backend orders all writes of a record, so that no entity can fork.
    pub has_store: bool,
    /// Whether this member has every acknowledged write, because all others have left.
    is_last: bool,
    default_mode: Exclusivity,
}

impl DumpPlan {
    /// Returns why no dump can be exact for `child`, if there is a reason.
    pub fn obstacle(self, child: &SavedChild) -> Option<String> {
        if self.has_store || !child.state.as_ref().is_some_and(is_entity_state) {
            return None;
        }
        let spec = child.runnable_spec()?;
        let kind = &spec.kind;
        match spec.resolved_exclusivity().unwrap_or(self.default_mode) {
            Exclusivity::Available => Some(format!(
                "the entities of the kind {kind:?} can fork, because they have no quorum"
            )),
            Exclusivity::Quorum { size } if !self.is_last && self.quorum != Some(size) => Some(
                format!("the entities of the kind {kind:?} have another quorum than the cluster"),
            ),
            Exclusivity::Quorum { .. } | Exclusivity::Strict | Exclusivity::Singleton => None,
        }
    }
}

impl Inspect<'_> {
    /// Returns how a save must read the records of this cluster.
    pub fn dump_plan(self) -> DumpPlan {
        let node = self.node();
        let entity = EntityMode { consistency: Consistency::Deployment, exclusivity: None };
        let size = self.quorum_of(entity).or_else(|| node.takeover.quorum_sizes().min());
        let is_last = size.is_some_and(|it| self.has_seen_all_voters_leave(it));
        DumpPlan {
            quorum: size.filter(|_| !is_last),
            has_store: self.has_store(),
            is_last,
            default_mode: node.config.exclusivity,
        }
    }

    /// A member replicates its writes before it leaves, so the last one has them all.
    fn has_seen_all_voters_leave(self, size: NonZeroU32) -> bool {
        let node = self.node();
        let is_alone = node.members.iter().nth(1).is_none();

        // Only voters publish their failures, so a non-voter needs its own record of them.
        let has_lost_voter = node.takeover.voters().is_any_missing
            || node
                .takeover
                .lost()
                .voters(node.now.mono)
                .any(|it| node.members.by_name(it).is_none());

        let unusable = self.quorum_health().into_iter().flat_map(|it| it.unusable.keys());
        let mut absent = unusable.filter(|it| node.members.by_name(it).is_none());

        is_alone
            && !has_lost_voter
            && node.members.most_seen() > size.get() as usize
            && absent.all(|it| node.session.left_voters.contains(it))
    }

    /// Returns the quorum of the voters, unless this member is an observer that has started before them.
    pub fn restore_quorum(self) -> Option<NonZeroU32> {
        let node = self.node();
        let wants_to_vote = node.config.metadata.role() == Role::Voter;
        let configured = node.session.configured_quorum().filter(|_| wants_to_vote);
        node.session.listed_quorum().or(configured)
    }

    /// Returns whether a cluster with voters stores the state of this child on a quorum.
    pub fn stores_on_quorum(self, spec: &ChildSpec) -> bool {
        spec.is_singleton() || self.node().member_facts().state_quorum(spec).is_some()
    }
}
