//! Repairs a received record that has the higher stamp but must not win as it is.
//!
//! Members that know the same two records derive the same repair, and any later change outranks it.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use super::{desired::Desired, version::Form, write::finished};
use crate::{
    history::SpecPosition,
    id::{ChildId, SetName},
    mutant::is_mutated,
    node::{
        config::DEFAULT_RETENTION,
        wire::{Declaration, Encoding, SharedKey, SpecRecord, manifest::Manifest, state_key},
    },
    record::{Key, Record, Stage, Stamp, Version},
    spec::Restart,
    time::Timestamp,
};

/// What a merge depends on besides the two records.
#[derive(Debug, Clone, Copy)]
pub(in crate::node) struct Context<'a> {
    pub(in crate::node) id: &'a ChildId,
    /// Whether the backend orders concurrent writes itself, with compare-and-set.
    pub(in crate::node) is_ordered: bool,
    /// Whether the child has a state record, which may be a tombstone.
    pub(in crate::node) has_history: bool,
    /// How long a stop is remembered (R19).
    pub(in crate::node) retention: Duration,
    /// The newest known manifest of each set.
    pub(in crate::node) sets: &'a BTreeMap<SetName, (Manifest, Record)>,
}

/// Returns the record to store and publish instead of `incoming`, which outranks `known`. Returns `None` if `incoming`
/// wins as it is.
pub(in crate::node) fn merge(
    known: Option<&Desired>,
    incoming: &Desired,
    context: Context<'_>,
) -> Option<Record> {
    let list_repair = match known {
        Some(known) if known.written_spec().is_some() => context.reinstate(known, incoming),
        _ => context.prune_again(known, incoming),
    };
    if let Some(repair) = list_repair
        && repair.stamp > incoming.stamp()
    {
        return Some(repair);
    }

    repair_change(known?, incoming, context)
}

/// Returns the record that a backend stores instead of `newer` when it merges two replicas of `key`, or `None` if `newer`
/// wins as it is. No running member may know `older`, so the backend cannot leave this repair to the members.
///
/// Declared lists need no such repair, because their members apply them again (R33).
pub fn after_spec_merge(
    key: &Key,
    older: &Record,
    newer: &Record,
    is_ordered: bool,
    has_record: impl Fn(&Key) -> bool,
) -> Option<Record> {
    let Ok(SharedKey::Spec(id)) = SharedKey::parse(key) else { return None };
    if older.stamp.version == newer.stamp.version || is_mutated("heal keeps only the newer spec") {
        return None;
    }

    let decode = |record: &Record| {
        let value = record.value.as_ref().map(|bytes| SpecRecord::read(bytes)).transpose().ok()?;
        Some(Desired::new(record.clone(), value, Timestamp::ZERO))
    };
    let context = Context {
        id: &id,
        is_ordered,
        has_history: has_record(&state_key(&id)),
        retention: DEFAULT_RETENTION,
        sets: &BTreeMap::new(),
    };
    repair_change(&decode(older)?, &decode(newer)?, context)
}

/// Keeps the effects of `known` that the writer of `incoming` has missed.
fn repair_change(known: &Desired, incoming: &Desired, context: Context<'_>) -> Option<Record> {
    if known.spec().is_some() {
        if !context.is_ordered
            && let Some(rebased) = rebase_update(known, incoming)
        {
            return Some(rebased);
        }
        // Even with compare-and-set, records diverge after data loss or in a partition of `memory://`.
        if let Some(combined) = combine_pause(known, incoming, context.retention) {
            return Some(combined);
        }
    }

    if context.is_ordered
        && let Some(finished) = finish_again(known, incoming)
    {
        return Some(finished);
    }

    if context.has_history { restore_end(known, incoming) } else { None }
}

/// Repeats a completion that the announcement of a lost checkpoint has replaced (R9).
fn finish_again(known: &Desired, incoming: &Desired) -> Option<Record> {
    if known.stamp().stage != Stage::Done {
        return None;
    }

    known.announcement_in(incoming)?;
    finished(incoming, known.value()?.failure, None)
}

/// Returns `value` with the end of a life, if that is later than the one which it names. Every repair keeps the latest
/// end, because deleted state could otherwise return (R9).
fn with_end(mut value: SpecRecord, end: Option<SpecPosition>) -> SpecRecord {
    if end > value.last_end() {
        // The announced state may have been deleted.
        value.previous_end = end;
        value.activation.state = None;
    }
    value
}

/// Adds a known stop or completion to a later start whose writer has missed it.
fn restore_end(known: &Desired, incoming: &Desired) -> Option<Record> {
    let end = known.life().after;
    let life = incoming.life();
    // A snapshot revives a child directly above its stop, together with its state.
    let is_revived = known.version.hlc.checked_add(1) == Some(incoming.version.hlc);
    let is_missed = life.after < end && end < Some(life.at) && !is_revived;
    if !is_missed {
        return None;
    }

    let value = incoming.value()?;
    // A writer that has seen the known record has replaced it deliberately. A temporary child could run twice.
    if value.over == Some(known.version) || value.spec.restart == Restart::Temporary {
        return None;
    }

    let bytes = with_end(value, end).write(Encoding::Short).ok()?;
    let stamp = Stamp { version: incoming.version.successor(&bytes)?, ..incoming.stamp() };
    Some(Record { stamp, value: Some(bytes) })
}

/// Returns the known update above the incoming record, if the update was written later (R2).
///
/// An update sorts directly after the start that its writer knew. Without this step, it would lose to an earlier start
/// on the other side of a partition.
fn rebase_update(known: &Desired, incoming: &Desired) -> Option<Record> {
    let Form::Update { at } = known.version.form() else { return None };
    // A stored record may have overwritten the update deliberately, with a clock that was behind.
    let is_later =
        at > incoming.version.written_at() && incoming.value()?.over != Some(known.version);
    // A temporary child could run twice under two versions.
    if !is_later || known.spec()?.restart == Restart::Temporary {
        return None;
    }

    let mut record = known.to_record()?;
    record.stamp.version = known.version.rebased(incoming.version);
    if incoming.previous_end() > known.previous_end() {
        let bytes =
            with_end(known.value()?, incoming.previous_end()).write(Encoding::Short).ok()?;
        record.stamp.version = record.stamp.version.successor(&bytes)?;
        record.value = Some(bytes);
    }
    Some(record)
}

/// Combines a pause or resume with a concurrent replacement or restart, so that both take effect (R32).
fn combine_pause(known: &Desired, incoming: &Desired, retention: Duration) -> Option<Record> {
    let new = incoming.spec().map(|_| incoming.activation().unwrap_or_default())?;
    let version = incoming.version;
    let old = known.activation().unwrap_or_default();

    // If a spec has a revision, that decides between the specs (R34).
    let reverts_spec = new.toggled_at.is_some_and(|at| at.get() == version.written_at())
        && known.generation() > incoming.generation()
        && incoming.declaration().is_none_or(|declaration| declaration.revision.is_none());
    // A hold on top of a pause can outrank the record in which that pause was already combined.
    if old.toggled_at == new.toggled_at && !reverts_spec {
        return None;
    }

    let theirs = incoming.value()?;
    // A record that replaces none comes from a member that did not know the child, and has created it again.
    let is_direct =
        theirs.over.is_some_and(|over| [version.hlc, over.hlc].contains(&known.version.hlc));
    let reverts_spec = reverts_spec && is_direct;

    // A child that was stopped and started again is another child. Its record names that stop, unless the retention has passed.
    let delay =
        Duration::from_millis(version.hlc.saturating_sub(old.toggled_at.map_or(0, u64::from)));
    let is_same_life = delay < retention && !incoming.life().excludes(known.life());
    let is_same_child = is_direct || (is_same_life && !is_mutated("pause survives one change"));

    let base = if reverts_spec { known.value()? } else { theirs };
    let activation = new.with_later_pause(old);
    let is_needed = reverts_spec || activation != new;
    if !(is_same_child && is_needed) || base.spec.restart == Restart::Temporary {
        return None;
    }

    let value = SpecRecord { activation, over: Some(version), ..base };
    let bytes = with_end(value, incoming.previous_end()).write(Encoding::Short).ok()?;
    let stamp = Stamp { version: version.successor(&bytes)?, stage: Stage::Live };
    Some(Record { stamp, value: Some(bytes) })
}

/// Records are ordered by time and not by revision, so an older list can win in the backend. These repairs undo its
/// writes (R34).
impl Context<'_> {
    fn manifest(&self, set: &SetName) -> Option<&Manifest> {
        self.sets.get(set).map(|(manifest, _)| manifest)
    }

    /// Returns the newest revision of `set` that is known to agree with a record.
    fn newest_agreeing(&self, set: &SetName, record: &Desired) -> Option<u64> {
        let manifest = self.manifest(set).filter(|manifest| {
            let is_removed = || manifest.prunes && !manifest.has_id(self.id);
            record.written_spec().map_or_else(is_removed, |spec| manifest.has_spec(spec))
        });
        manifest.map(|manifest| manifest.revision).max(record.revision_in(set))
    }

    /// Returns a tombstone if `incoming` creates a child that a newer list has removed.
    fn prune_again(&self, known: Option<&Desired>, incoming: &Desired) -> Option<Record> {
        let declaration = incoming.declaration()?;
        let set = declaration.set.as_ref()?;
        let written_by = declaration.revision?;

        let manifest = self.manifest(set);
        let listed_by = manifest.filter(|list| list.has_id(self.id)).map(|list| list.revision);
        let pruning = manifest.filter(|list| list.prunes).map(|list| list.revision);
        let revision = pruning.max(known.and_then(|known| known.revision_in(set)))?;
        let last_wanted_by = listed_by.map_or(written_by, |listed_by| listed_by.max(written_by));
        if revision <= last_wanted_by {
            return None;
        }

        let after = incoming.version.written_at().max(incoming.version.hlc);
        let is_paused = incoming.has_lasting_pause();
        let version = Version::pruned(after.saturating_add(1), set, revision).with_pause(is_paused);
        // A permanent tombstone protects the child's state (R36).
        let stage = match known {
            Some(known) if known.is_pruned() => known.stamp().stage,
            _ => Stage::Live,
        };
        Some(Record { stamp: Stamp { version, stage }, value: None })
    }

    /// Returns a copy of `known` if `incoming` stops, reverts or resets a newer list's child.
    fn reinstate(&self, known: &Desired, incoming: &Desired) -> Option<Record> {
        let set = known.declaration()?.set.as_ref()?;
        // Manual changes have no revision, and always apply.
        incoming.revision_in(set)?;

        let ours = self.newest_agreeing(set, known);
        let theirs = self.newest_agreeing(set, incoming);
        let must_repair = match incoming.written_spec() {
            same if same == known.written_spec() => self.is_created_again(known, incoming),
            Some(_) => ours > theirs,
            // The newer list may have another spec for the child that is not written yet.
            None => {
                let listing = self.manifest(set).filter(|manifest| manifest.has_id(self.id));
                ours.max(listing.map(|manifest| manifest.revision)) > theirs
            }
        };
        if !must_repair {
            return None;
        }

        let declaration = Declaration { set: Some(set.clone()), revision: ours, is_copy: true };
        copy_above(known, incoming, declaration)
    }

    /// Returns whether a member that did not know the child has created it again. That would restart it, resume it or
    /// repeat a finished job.
    fn is_created_again(&self, known: &Desired, incoming: &Desired) -> bool {
        let has_history = known.spec().is_none()
            || known
                .value()
                .is_some_and(|value| value.over.is_some() || !value.activation.is_none());
        has_history
            && !self.is_ordered
            && incoming.value().is_some_and(|value| value.over.is_none())
            && !incoming.version.is_same_change(known.version)
    }
}

/// Returns `known` with a version directly above that of `incoming`. The later pause or resume is kept.
fn copy_above(known: &Desired, incoming: &Desired, declaration: Declaration) -> Option<Record> {
    let over = Some(incoming.version);
    let declaration = Some(Arc::new(declaration));
    let mut value = SpecRecord { over, declaration, ..known.value()? };
    if value.spec.restart != Restart::Temporary {
        value.activation =
            value.activation.with_later_pause(incoming.activation().unwrap_or_default());
    }

    let bytes = with_end(value, incoming.previous_end()).write(Encoding::Short).ok()?;
    let stamp = Stamp { version: incoming.version.copy_above(&bytes)?, stage: known.stamp().stage };
    Some(Record { stamp, value: Some(bytes) })
}
