//! Decides how a save asks for a dump, which of its records it needs, and whether the result is exact.

use std::num::NonZeroU32;

use super::{SavedChild, entities::is_entity_state};
use crate::{
    id::{ChildId, MemberName, SetName},
    node::{
        Consistency, EntityMode, Inspect,
        wire::{MemberRecord, SharedKey, from_json},
    },
    record::{Key, Record},
    spec::Exclusivity,
};

/// The key of a record that a snapshot can contain.
pub(crate) enum SavedKey {
    Spec(ChildId),
    State(ChildId),
    Member(MemberName),
    Set(SetName),
}

impl SavedKey {
    pub(crate) fn parse(key: &Key) -> Option<Self> {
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
pub(crate) fn is_cordon(record: &Record) -> bool {
    let value = record.value.as_ref().and_then(|it| from_json::<MemberRecord>(it).ok());
    value.is_some_and(|it| it.cordoned)
}

/// The facts about the cluster that a dump depends on.
#[derive(Debug, Clone, Copy)]
pub(crate) struct DumpPlan {
    /// The quorum whose writes the dump must order, or `None` for the writes of all live members.
    pub(crate) quorum: Option<NonZeroU32>,
    /// Whether the backend orders all writes of a record, so that no entity can fork.
    pub(crate) has_store: bool,
    default_mode: Exclusivity,
}

impl DumpPlan {
    /// Returns why no dump can be exact for `child`, if there is a reason.
    pub(crate) fn obstacle(self, child: &SavedChild) -> Option<String> {
        if self.has_store || !child.state.as_ref().is_some_and(is_entity_state) {
            return None;
        }
        let spec = child.runnable_spec()?;
        let kind = &spec.kind;
        match spec.resolved_exclusivity().unwrap_or(self.default_mode) {
            Exclusivity::Available => Some(format!(
                "the entities of the kind {kind:?} can fork, because they have no quorum"
            )),
            Exclusivity::Quorum { size } if self.quorum.is_some_and(|it| it != size) => Some(
                format!("the entities of the kind {kind:?} have another quorum than the cluster"),
            ),
            Exclusivity::Quorum { .. } | Exclusivity::Strict | Exclusivity::Singleton => None,
        }
    }
}

impl Inspect<'_> {
    pub(crate) fn dump_plan(self) -> DumpPlan {
        let node = self.node();
        let entity = EntityMode { consistency: Consistency::Deployment, exclusivity: None };
        let size = self.quorum_of(entity).or_else(|| node.takeover.quorum_sizes().min());
        // A member replicates its writes before it leaves, so the last one has them all.
        let is_last = |size: &NonZeroU32| {
            node.members.iter().nth(1).is_none()
                && !node.takeover.voters().is_any_missing
                && node.members.most_seen() > size.get() as usize
        };
        DumpPlan {
            quorum: size.filter(|it| !is_last(it)),
            has_store: self.has_store(),
            default_mode: node.config.exclusivity,
        }
    }
}
