//! Snapshots of a scope's shared records: their content, file format and restore rules.
//!
//! This module decides what to read and write. `runtime::snapshot` performs the I/O.

mod format;
mod restore_plan;
mod state_choice;

use serde::{Deserialize, Serialize};

pub use self::format::{ClusterSnapshot, SnapshotFormatError, SnapshotSummary};
pub(crate) use self::format::{MAGIC, VERSION, is_readable};
pub(crate) use self::restore_plan::{RestorePlan, Stored};
pub(crate) use self::state_choice::FoundStates;
pub use self::state_choice::{ChildState, StateChoice, StateVersion};
use super::{
    Inspect, StartChildError,
    history::{Content, Entry, Life, SpecPosition},
    wire::{EPOCH_KEY, SpecRecord, member_key, spec_key, state_key},
};
use crate::{
    id::{BootId, ChildId, MemberName},
    membership::{Capabilities, Expect, Health, Put},
    record::{Key, Record, Stage, Stamp, Version},
    spec::ChildSpec,
};

/// The records of one child, exactly as the backend stored them.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct SavedChild {
    pub(crate) id: ChildId,
    pub(crate) spec: Record,
    pub(crate) state: Option<Record>,
}

impl SavedChild {
    /// Returns the keys of a child's state and spec records. If they are read in this order, a
    /// concurrent stop cannot yield a live spec without its state.
    pub(crate) fn keys(id: &ChildId) -> [Key; 2] {
        [state_key(id), spec_key(id)]
    }

    pub(crate) fn has_key_in(&self, keys: &[Key]) -> bool {
        Self::keys(&self.id).iter().any(|key| keys.contains(key))
    }

    /// Returns `None` if the child has no spec record. Omits a state record that cannot affect a start.
    pub(crate) fn new(id: ChildId, stored: Stored) -> Option<Self> {
        let spec = stored.spec?;
        let state = stored.state.filter(|it| is_runnable(&spec) && affects_starts(it, &spec));
        Some(Self { id, spec, state })
    }

    /// Returns the spec, unless the child was stopped, has finished or has used its single start.
    pub(crate) fn runnable_spec(&self) -> Option<ChildSpec> {
        let value = self.spec.value.as_ref().filter(|_| is_runnable(&self.spec))?;
        Some(ChildSpec::clone(&SpecRecord::read(value).ok()?.spec))
    }

    pub(crate) fn is_state_missing(&self) -> bool {
        self.state.as_ref().and_then(Entry::read).is_some_and(|it| it.content == Content::Missing)
    }

    /// Returns the size of the larger record in bytes.
    pub(crate) fn largest_value(&self) -> usize {
        let values = self.state.iter().chain([&self.spec]).filter_map(|it| it.value.as_ref());
        values.map(bytes::Bytes::len).max().unwrap_or_default()
    }
}

pub(crate) fn is_runnable(spec: &Record) -> bool {
    spec.value.is_some() && spec.stamp.stage == Stage::Live
}

/// Returns the life of the child with this spec record.
fn life_of(spec: &Record) -> Life {
    let value = spec.value.as_ref().and_then(|it| SpecRecord::read(it).ok());
    Life { after: value.and_then(|it| it.last_end()), at: SpecPosition::of(spec.stamp.version) }
}

/// Returns whether a start would inherit the record `state`, or learn from it that its checkpoint is missing.
fn affects_starts(state: &Record, spec: &Record) -> bool {
    Entry::read(state)
        .is_some_and(|it| it.content != Content::Empty && !life_of(spec).excludes(it.history.life))
}

/// Returns the JSON in a state record, if it has any.
pub(crate) fn state_json(record: &Record) -> Option<bytes::Bytes> {
    Entry::read(record)?.state()
}

/// Returns the key of a member's cordon record.
pub(crate) fn cordon_key(name: &MemberName) -> Key {
    member_key(name)
}

/// Returns the key under which a backend without claims keeps a restored epoch.
pub(crate) fn epoch_key() -> Key {
    Key::new(EPOCH_KEY)
}

/// Returns the write that keeps an epoch for the next snapshot. The epoch is the record's clock
/// value, so the highest one wins.
pub(crate) fn epoch_write(epoch: u64) -> Put {
    let version = Version::of(epoch, BootId::from_random(0), None);
    let stamp = Stamp { version, stage: Stage::Live };
    let record = Record { stamp, value: Some(bytes::Bytes::new()) };
    Put { key: epoch_key(), record, expect: Expect::Newer }
}

impl Inspect<'_> {
    /// Returns the backend's capabilities if the local copy of the cluster state is being updated.
    pub(crate) fn capabilities_if_synced(self) -> Option<Capabilities> {
        let session = &self.node().session;
        session
            .capabilities
            .clone()
            .filter(|_| session.is_live() && session.health == Health::Healthy)
    }

    /// Lists the known ids in arbitrary order. The flag is `true` if the child has stored state.
    pub(crate) fn recorded_children(self) -> Vec<(ChildId, bool)> {
        let children = self.node().children.iter();
        children.map(|(id, it)| (id.clone(), it.detail().state.has_state())).collect()
    }

    /// Returns the number of children that should run and have an instance.
    pub(crate) fn count_held(self) -> usize {
        self.node()
            .children
            .iter()
            .filter(|(_, it)| it.live_spec().is_some() && it.has_instance())
            .count()
    }

    /// Returns whether any member has an instance of the child.
    pub(crate) fn is_held(self, id: &ChildId) -> bool {
        self.node().children.get(id).is_some_and(super::cluster::Child::has_instance)
    }

    /// Returns whether the cluster already has a child with exactly this spec.
    pub(crate) fn has_spec(self, spec: &ChildSpec) -> bool {
        let wanted = self.node().children.get(&spec.id).and_then(super::cluster::Child::live_spec);
        wanted.is_some_and(|(known, _)| **known == *spec)
    }

    /// Lists the cordoned names, including those of members that are not running.
    pub(crate) fn cordoned_names(self) -> Vec<MemberName> {
        let records = self.node().session.member_records.iter();
        records.filter(|(_, (_, it))| it.cordoned).map(|(name, _)| name.clone()).collect()
    }

    /// Checks that the backend supports a spec.
    pub(crate) fn check_supported(self, spec: ChildSpec) -> Result<ChildSpec, StartChildError> {
        self.node().check_spec(spec, true)
    }

    /// Returns why no member meets a spec's requirements, if none does. Weights and cordons are
    /// ignored.
    pub(crate) fn unplaceable(self, spec: &ChildSpec) -> Option<super::PendingReason> {
        let fits = self.node().members.iter().any(|member| member.mismatch(spec).is_none());
        (!fits).then(|| self.node().unplaceable_reason(spec))
    }
}
