//! What a save and a restore need to know about entities.
//!
//! An observer that moves a cluster runs no kind, so the checkpoint itself identifies an entity. The tests of `pogo-entity`
//! check that this module reads its format correctly.

use std::{collections::BTreeMap, num::NonZeroU32, sync::Arc};

use bytes::Bytes;
use serde::{Deserialize, de::IgnoredAny};
use serde_json::value::RawValue;

use super::{SavedChild, Stored, is_runnable, life_of};
use crate::{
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

pub(in crate::node) const CHECKPOINT_PREFIX: &[u8] = br#"{"entity_format":"#;
/// The start of a checkpoint that has neither an outbox nor an inbox.
const PLAIN_PREFIX: &[u8] = br#"{"entity_format":1,"#;
/// The start of the names under which an outbox stores parked results and messages as effects.
const PARKED_PREFIX: &str = "(parked ";
/// The owner of a restore's holds. All restores share it, so that they write the same records.
const RESTORE: NonZeroU32 = NonZeroU32::MAX;

#[derive(Default, Deserialize)]
struct Checkpoint {
    #[serde(default)]
    outbox: Vec<Route>,
}

#[derive(Deserialize)]
struct Route {
    to: Target,
    channel: Channel,
}

#[derive(Deserialize)]
struct Target {
    entity: Option<Receiver>,
    effect: Option<String>,
}

#[derive(Deserialize)]
struct Receiver {
    id: ChildId,
}

#[derive(Deserialize)]
struct Channel {
    items: Vec<IgnoredAny>,
}

#[derive(Deserialize)]
struct Received<'a> {
    #[serde(borrow)]
    inbox: BTreeMap<String, InboxRow<'a>>,
}

#[derive(Deserialize)]
struct InboxRow<'a> {
    #[serde(borrow)]
    started_by: Option<&'a RawValue>,
}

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

fn outbox_of(checkpoint: &[u8]) -> Vec<Route> {
    if checkpoint.starts_with(PLAIN_PREFIX) {
        return Vec::new();
    }
    serde_json::from_slice::<Checkpoint>(checkpoint).unwrap_or_default().outbox
}

fn count_effects(outbox: &[Route]) -> usize {
    let is_effect = |name: &str| !name.starts_with(PARKED_PREFIX);
    let effects = outbox.iter().filter(|it| it.to.effect.as_deref().is_some_and(is_effect));
    effects.map(|it| it.channel.items.len()).sum()
}

/// Returns the number of effects in the outbox of an entity's checkpoint.
pub fn pending_effects(checkpoint: &[u8]) -> usize {
    count_effects(&outbox_of(checkpoint))
}

/// Returns the entities that the outbox of a checkpoint addresses. Any other state has none.
pub fn receivers_of(checkpoint: &[u8]) -> Vec<ChildId> {
    if !checkpoint.starts_with(CHECKPOINT_PREFIX) {
        return Vec::new();
    }
    outbox_of(checkpoint).into_iter().filter_map(|route| Some(route.to.entity?.id)).collect()
}

/// Returns an entity's checkpoint without the start markers of its inbox. Any other state is returned unchanged.
///
/// An entity takes the marker of a process that is not a member for a crash, and fails the message. In a snapshot, a marker
/// usually means only that the handler was running during the save.
pub fn without_start_markers(checkpoint: &Bytes) -> Bytes {
    clear_start_markers(checkpoint).unwrap_or_else(|| checkpoint.clone())
}

/// Replaces each start marker with `null`, and copies all other bytes. Returns `None` if there is no marker.
fn clear_start_markers(checkpoint: &[u8]) -> Option<Bytes> {
    if !checkpoint.starts_with(CHECKPOINT_PREFIX) || checkpoint.starts_with(PLAIN_PREFIX) {
        return None;
    }

    let Received { inbox } = serde_json::from_slice(checkpoint).ok()?;
    let mut markers: Vec<&str> =
        inbox.values().filter_map(|row| row.started_by.map(RawValue::get)).collect();
    if markers.is_empty() {
        return None;
    }

    // Each marker borrows from the checkpoint, so its address gives its position.
    markers.sort_unstable_by_key(|marker| marker.as_ptr().addr());
    let mut cleared = Vec::with_capacity(checkpoint.len());
    let mut copied = 0;
    for marker in markers {
        let start = marker.as_ptr().addr() - checkpoint.as_ptr().addr();
        cleared.extend_from_slice(checkpoint.get(copied..start)?);
        cleared.extend_from_slice(b"null");
        copied = start + marker.len();
    }
    cleared.extend_from_slice(checkpoint.get(copied..)?);
    Some(cleared.into())
}

/// Returns whether a state record has the checkpoint of an entity.
pub fn is_entity_state(record: &Record) -> bool {
    super::state_json(record).is_some_and(|it| it.starts_with(CHECKPOINT_PREFIX))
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
        let json = entry.state().filter(|it| it.starts_with(CHECKPOINT_PREFIX))?;
        let outbox = outbox_of(&json);
        Some(SavedEntity {
            has_outbox: !outbox.is_empty(),
            has_alarm: entry.alarm.is_some_and(|it| it.at.is_some()),
            effects: count_effects(&outbox),
            receivers: outbox.into_iter().filter_map(|it| Some(it.to.entity?.id)).collect(),
            kind: entry.kind,
        })
    }

    /// Applies [`without_start_markers`] to the saved state.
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

#[cfg(test)]
mod tests {
    use super::*;

    fn checkpoint(first: &str, second: &str) -> Bytes {
        let state = r#"{"z":1e400, "inbox":{"a":{"started_by":"own"}},"started_by":"own"}"#;
        let results = r#"[{"Ok":{"started_by":"own"}}]"#;
        let inbox = format!(
            r#"{{"b":{{"results":{results},"started_by":{first}}},"c":{{}},"a":{{"started_by":{second}}}}}"#
        );
        format!(r#"{{"entity_format":2,"state":{state},"inbox":{inbox},"purge":true}}"#).into()
    }

    #[test]
    fn only_the_start_markers_of_the_inbox_are_cleared() {
        let cleared = checkpoint("null", "null");
        assert_eq!(without_start_markers(&checkpoint(r#""01""#, r#""02""#)), cleared);
        assert_eq!(without_start_markers(&cleared), cleared);

        let other_state = Bytes::from_static(br#"{"inbox":{"a":{"started_by":"01"}}}"#);
        assert_eq!(without_start_markers(&other_state), other_state);
    }
}
