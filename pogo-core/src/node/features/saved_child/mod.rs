//! One child in a snapshot, and the writes that restore it. The runtime and the simulator perform the I/O.

pub(in crate::node) mod dump_plan;
pub(in crate::node) mod entities;
mod restore_plan;

use serde::{Deserialize, Serialize};

pub use self::restore_plan::{RestorePlan, Stored};
use crate::{
    history::{Content, Entry, Life, SpecPosition},
    id::ChildId,
    membership::{Capabilities, Health},
    node::{
        Inspect,
        child::Child,
        wire::{SpecRecord, spec_key, state_key},
    },
    record::{Key, Record, Stage},
    spec::ChildSpec,
};

/// The records of one child, exactly as the backend stored them.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SavedChild {
    /// The child's id.
    pub id: ChildId,
    /// The spec record.
    pub spec: Record,
    /// The state record, if it can affect a start.
    pub state: Option<Record>,
}

impl SavedChild {
    /// Returns the keys of a child's state and spec records. If they are read in this order, a
    /// concurrent stop cannot yield a live spec without its state.
    pub fn keys(id: &ChildId) -> [Key; 2] {
        [state_key(id), spec_key(id)]
    }

    /// Returns `None` if the child has no spec record. Omits a state record that cannot affect a start.
    pub fn new(id: ChildId, stored: Stored) -> Option<Self> {
        let spec = stored.spec?;
        let state = stored.state.filter(|it| is_runnable(&spec) && affects_starts(it, &spec));
        Some(Self { id, spec, state })
    }

    /// Returns the spec, unless the child was stopped, has finished or has used its single start.
    pub fn runnable_spec(&self) -> Option<ChildSpec> {
        let value = self.spec.value.as_ref().filter(|_| is_runnable(&self.spec))?;
        Some(ChildSpec::clone(&SpecRecord::read(value).ok()?.spec))
    }

    /// Returns the saved checkpoint or handover, if there is one.
    pub fn saved_state(&self) -> Option<bytes::Bytes> {
        self.state.as_ref().and_then(state_json)
    }
}

/// Returns whether a spec record describes a child that may still start.
pub fn is_runnable(spec: &Record) -> bool {
    spec.value.is_some() && spec.stamp.stage == Stage::Live
}

/// Returns the life of the child with this spec record.
fn life_of(spec: &Record) -> Life {
    let value = spec.value.as_ref().and_then(|it| SpecRecord::read(it).ok());
    Life { after: value.and_then(|it| it.last_end()), at: SpecPosition::of(spec.stamp.version) }
}

/// Returns whether a start would inherit the record `state`, or learn from it that its checkpoint is missing.
fn affects_starts(state: &Record, spec: &Record) -> bool {
    Entry::read(state).is_some_and(|it| {
        (it.is_significant() || it.content == Content::Missing)
            && !life_of(spec).excludes(it.history.life)
    })
}

/// Returns the JSON in a state or fork record, if it has any.
pub fn state_json(record: &Record) -> Option<bytes::Bytes> {
    Entry::read(record)?.state()
}

impl Inspect<'_> {
    /// Returns the backend's capabilities if the local copy of the cluster state is being updated.
    pub fn capabilities_if_synced(self) -> Option<Capabilities> {
        let session = &self.node().session;
        session
            .capabilities
            .clone()
            .filter(|_| session.is_live() && session.health == Health::Healthy)
    }

    /// Returns whether any member has an instance of the child.
    pub fn is_held(self, id: &ChildId) -> bool {
        self.node().children.get(id).is_some_and(Child::has_instance)
    }
}
