//! Snapshots of a scope's shared records: their content and file format.
//!
//! This module decides what to read and write. `pogo_runtime::operations::snapshot` performs the I/O.

mod format;
mod replacement;
mod saved_row;
mod selection;
mod state_choice;

pub use self::format::{ClusterSnapshot, SnapshotFormatError, SnapshotSummary};
pub use self::format::{Coverage, MAGIC, Origin, VERSION, VERSION_WITH_ROWS, is_readable, is_zero};
pub use self::replacement::{HOLD_TIME, NewState, Obstacle, Source, Subject};
pub use self::saved_row::{SavedHome, SavedRow};
pub use self::state_choice::FoundStates;
pub use self::state_choice::{ChildState, StateChoice, StateQuery, StateVersion};
pub use super::saved_child::{
    RestorePlan, SavedChild, Stored,
    dump_plan::{DumpPlan, SavedKey, is_cordon},
    entities::{
        SavedEntity, adapted_spec, held_spec, is_entity_state, live_spec, on_demand_spec,
        released_spec,
    },
    is_runnable, state_json,
};

use std::collections::BTreeMap;

use crate::{
    history::{Content, Entry},
    id::{BootId, ChildId, MemberName},
    membership::{Expect, Put},
    node::{
        Inspect, StartChildError,
        child::Child,
        wire::{EPOCH_KEY, member_key},
    },
    record::{Key, Record, Stage, Stamp, Version},
    shard,
    spec::ChildSpec,
};

impl SavedChild {
    /// Returns whether `keys` has the key of this child's spec or state.
    pub fn has_key_in(&self, keys: &[Key]) -> bool {
        Self::keys(&self.id).iter().any(|key| keys.contains(key))
    }

    /// Returns whether the child has had a checkpoint that could not be found.
    pub fn is_state_missing(&self) -> bool {
        self.state.as_ref().and_then(Entry::read).is_some_and(|it| it.content == Content::Missing)
    }

    /// Returns the size of the larger record in bytes.
    pub fn largest_value(&self) -> usize {
        let values = self.state.iter().chain([&self.spec]).filter_map(|it| it.value.as_ref());
        values.map(bytes::Bytes::len).max().unwrap_or_default()
    }
}

/// Returns the key of a member's cordon record.
pub fn cordon_key(name: &MemberName) -> Key {
    member_key(name)
}

/// Returns the key under which a backend without claims keeps a restored epoch.
pub fn epoch_key() -> Key {
    Key::new(EPOCH_KEY)
}

/// Returns the write that keeps an epoch for the next snapshot. The epoch is the record's clock
/// value, so the highest one wins.
pub fn epoch_write(epoch: u64) -> Put {
    let version = Version::of(epoch, BootId::from_random(0), None);
    let stamp = Stamp { version, stage: Stage::Live };
    let record = Record { stamp, value: Some(bytes::Bytes::new()) };
    Put { key: epoch_key(), record, expect: Expect::Newer }
}

impl Inspect<'_> {
    /// Lists the known ids in arbitrary order. The flag is `true` if the child has stored state.
    pub fn recorded_children(self) -> Vec<(ChildId, bool)> {
        let children = self.node().children.iter();
        children.map(|(id, it)| (id.clone(), it.stored().has_state())).collect()
    }

    /// Returns whether the stored checkpoint of an entity is older than one that the backend has lost. A save cannot see that.
    pub fn has_rolled_back_entity(self) -> bool {
        self.node().children.iter().any(|(id, child)| child.is_rolled_back() && self.is_entity(id))
    }

    /// Returns the number of children that should run and have an instance, apart from shards.
    pub fn count_held(self) -> usize {
        self.node()
            .children
            .iter()
            .filter(|(_, it)| it.has_instance())
            .filter(|(_, it)| it.live_spec().is_some_and(|(spec, _)| !shard::is_shard(spec)))
            .count()
    }

    /// Returns how long this member retains a fork.
    pub const fn retention(self) -> std::time::Duration {
        self.node().config.retention
    }

    /// Returns whether the cluster already has a child with exactly this spec.
    pub fn has_spec(self, spec: &ChildSpec) -> bool {
        let wanted = self.node().children.get(&spec.id).and_then(Child::live_spec);
        wanted.is_some_and(|(known, _)| **known == *spec)
    }

    /// Lists the cordoned names, including those of members that are not running.
    pub fn cordoned_names(self) -> Vec<MemberName> {
        let records = self.node().session.member_records.iter();
        records.filter(|(_, (_, it))| it.cordoned).map(|(name, _)| name.clone()).collect()
    }

    /// Checks that the backend supports a spec.
    ///
    /// # Errors
    /// Returns the error with which a start of the spec would be refused.
    pub fn check_supported(self, spec: ChildSpec) -> Result<ChildSpec, StartChildError> {
        self.node().check_spec(spec, true)
    }

    /// Returns why no member meets a spec's requirements, if none does. Weights and cordons are
    /// ignored.
    pub fn unplaceable(self, spec: &ChildSpec) -> Option<crate::node::PendingReason> {
        let fits = self.node().members.iter().any(|member| member.mismatch(spec).is_none());
        (!fits).then(|| self.node().unplaceable_reason(spec))
    }

    /// Returns the records of the alarms that differ from their history. The other alarms are part of their child's state.
    pub fn alarm_records(self) -> BTreeMap<ChildId, Record> {
        let children = self.node().children.iter();
        children.filter_map(|(id, it)| Some((id.clone(), it.alarm_outside_history()?))).collect()
    }
}
