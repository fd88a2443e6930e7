//! What a save and a restore need to know about entities.
//!
//! An observer that moves a cluster runs no kind, so the checkpoint itself identifies an entity.

use std::{num::NonZeroU32, sync::Arc};

use super::{SavedChild, Stored, is_runnable, life_of};
use crate::{
    entity_format::{Outbox, clear_start_markers, is_checkpoint},
    history::Entry,
    id::{ChildId, Kind},
    node::{
        Consistency, EntityMode, Inspect,
        register::Transition,
        wire::{Encoding, SpecRecord, Suspension},
    },
    record::Record,
    spec::{ChildSpec, Exclusivity, Resolution},
};

/// The owner of a restore's holds. All restores share it, so that they write the same records.
const RESTORE: NonZeroU32 = NonZeroU32::MAX;

/// What a saved entity does on its own once it is restored.
#[derive(Debug, Clone)]
pub struct SavedEntity {
    /// The entity's kind.
    pub kind: Kind,
    /// Whether its outbox has any entry.
    pub has_outbox: bool,
    /// Whether it has an alarm.
    pub has_alarm: bool,
    /// The number of effects in the outbox.
    pub effects: usize,
    /// The entities that the outbox addresses.
    pub receivers: Vec<ChildId>,
}

/// Returns whether a state record has the checkpoint of an entity.
pub fn is_entity_state(record: &Record) -> bool {
    super::state_json(record).is_some_and(|it| is_checkpoint(&it))
}

/// Returns the spec in a record if a call has created the child, which then has the mode of its kind (R39).
pub fn on_demand_spec(record: &Record) -> Option<Arc<ChildSpec>> {
    let value = SpecRecord::read(record.value.as_ref().filter(|_| is_runnable(record))?).ok()?;
    value.activation.is_on_demand.then_some(value.spec)
}

/// Returns the spec in a record, unless the child has ended.
pub fn live_spec(record: &Record) -> Option<Arc<ChildSpec>> {
    Some(SpecRecord::read(record.value.as_ref().filter(|_| is_runnable(record))?).ok()?.spec)
}

/// Returns the spec record with another `mode`, and paused if `pause` is set. A singleton, or a child without a
/// `mode`, runs in the mode `resolved`.
pub fn adapted_spec(
    record: &Record,
    mode: Option<Exclusivity>,
    resolved: Option<Exclusivity>,
    pause: bool,
) -> Option<Record> {
    changed_spec(record, |value| {
        let spec = Arc::make_mut(&mut value.spec);
        spec.exclusivity = mode;
        spec.resolution = Resolution(resolved);
        if pause {
            value.activation = Transition::Pause.apply(value.activation);
        }
    })
}

/// Returns the spec record with a restore's hold (R41), unless the child is paused already.
pub fn held_spec(record: &Record) -> Option<Record> {
    changed_spec(record, |value| {
        if !value.activation.is_paused_by_client() {
            value.activation = Transition::Hold(RESTORE).apply(value.activation);
        }
    })
}

/// Returns the spec record without a restore's hold, if it has one.
pub fn released_spec(record: &Record) -> Option<Record> {
    changed_spec(record, |it| it.activation = Transition::Release(RESTORE).apply(it.activation))
}

/// Returns `None` if the child has ended or `change` has no effect. The result is a successor, so it loses to every later
/// change by a client, and concurrent restores write the same record.
fn changed_spec(record: &Record, change: impl FnOnce(&mut SpecRecord)) -> Option<Record> {
    let current = SpecRecord::read(record.value.as_ref().filter(|_| is_runnable(record))?).ok()?;
    let mut changed = current.clone();
    change(&mut changed);
    if changed == current
        && changed.spec.resolved_exclusivity() == current.spec.resolved_exclusivity()
    {
        return None;
    }
    let value = changed.write(Encoding::Short).ok()?;
    let mut stamp = record.stamp;
    stamp.version = stamp.version.successor(&value)?;
    Some(Record { stamp, value: Some(value) })
}

impl SavedChild {
    /// Returns `None` unless the saved state is that of an entity.
    pub fn entity(&self) -> Option<SavedEntity> {
        let entry = Entry::read(self.state.as_ref()?)?;
        let json = entry.state().filter(|it| is_checkpoint(it))?;
        let outbox = Outbox::of(&json);
        Some(SavedEntity {
            has_outbox: !outbox.is_empty(),
            has_alarm: entry.alarm.is_some_and(|it| it.at.is_some()),
            effects: outbox.effects(),
            receivers: outbox.into_receivers(),
            kind: entry.kind,
        })
    }

    /// Applies [`without_start_markers`](crate::entity_format::without_start_markers) to the saved state.
    #[must_use]
    pub fn without_start_markers(self) -> Self {
        let entry = self.state.as_ref().and_then(Entry::read);
        let cleared = entry.and_then(|it| it.to_record_with(clear_start_markers(&it.state()?)?));
        Self { state: cleared.or(self.state), ..self }
    }

    /// Returns whether no call can start the child, because it is paused or has ended.
    pub fn is_paused_or_ended(&self) -> bool {
        let value = self.spec.value.as_ref().filter(|_| is_runnable(&self.spec));
        let record = value.and_then(|it| SpecRecord::read(it).ok());
        record.is_none_or(|it| it.activation.suspension == Some(Suspension::Paused))
    }

    /// Returns whether the cluster has this child, with the saved state or a descendant of it.
    pub fn is_continued(&self, stored: &Stored) -> bool {
        let is_continued = || {
            let saved = Entry::read(self.state.as_ref()?)?;
            let current = Entry::read(stored.state.as_ref()?)?;
            let spec = stored.spec.as_ref()?;
            let kind = SpecRecord::read(spec.value.as_ref()?).ok()?.spec.kind.clone();
            let is_same_life = kind == saved.kind && !life_of(spec).excludes(saved.history.life);
            Some(is_same_life && current.history.contains(&saved.history))
        };
        is_continued().unwrap_or_default()
    }

    /// Returns whether another start has created the child without its saved state, although no stop has ended it.
    pub fn is_created_anew(&self, stored: &Stored) -> bool {
        let saved = self.state.as_ref().and_then(Entry::read).filter(Entry::has_state);
        let current = stored.spec.as_ref().filter(|it| is_runnable(it));
        saved.zip(current).is_some_and(|(saved, current)| {
            current.stamp.version.hlc != self.spec.stamp.version.hlc
                && !life_of(current).excludes(saved.history.life)
                && !self.is_continued(stored)
        })
    }
}

impl Inspect<'_> {
    /// Returns the mode that the cluster gives a new entity of `kind`, unless this member's `configure` names one. `own` is
    /// `None` if this member lacks the kind.
    pub fn mode_of_kind(self, kind: &Kind, own: Option<EntityMode>) -> Option<Exclusivity> {
        let mut records = self.node().members.iter().filter_map(|it| it.record.as_deref());
        if let Some(runner) = records.find(|it| own.is_none() && it.entities.contains(kind)) {
            return runner.modes.get(kind).copied();
        }
        let consistency = own.map_or(Consistency::Deployment, |it| it.consistency);
        self.mode_of_new(EntityMode { consistency, exclusivity: None })
    }

    /// Returns whether a member has registered `kind`.
    pub fn is_kind_offered(self, kind: &Kind) -> bool {
        self.node().members.iter().any(|it| it.offers(kind))
    }
}
