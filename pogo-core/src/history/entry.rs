//! The stored form of an entry, and its stamp.
//!
//! An entry is a [`StateRecord`] with two trailers. The first has its content and history. The second has its alarm and
//! marks a completion. Stored data may lack the second trailer or both. The marker of a missing checkpoint has a third
//! trailer with the history of that checkpoint. The stamp has these parts:
//!
//! | Field | Value |
//! |---|---|
//! | `hlc` | The number of checkpoints, plus an offset that descendants inherit |
//! | `author` | The term (40 bits), the sequence number (48 bits) and the branch (32 bits) |
//!
//! The offset starts just above the stop that ended the previous life. It grows only if an entry must replace a stored
//! record whose stamp is higher. The tombstone that deletes a life has the end of that life in its `author`.

use bytes::Bytes;
use serde::{Deserialize, Serialize, de::DeserializeOwned};

use super::{
    Branch, History, Life, SpecPosition, StateRecord, StateSummary, is_state_key, older_data,
    order::{Origin, Position},
};
use crate::{
    id::{BootId, Kind},
    mutant::is_mutated,
    packed::RecordError,
    record::{Key, Record, Stage, Stamp, Version},
    time::WallTime,
};

/// The upper 32 bits of a deletion's author. They exceed those of every entry, and are below the tag of an update.
const DELETION_TAG: u128 = 0xFFFF_FFFE;
const TIME_MASK: u64 = (1 << 48) - 1;
/// The recipient of an entry without state. No process has this id, so no instance merges it.
const NO_RECIPIENT: BootId = BootId::from_random(0);

/// What an entry holds.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) enum Content {
    /// State that every start inherits.
    Checkpoint,
    /// The final state of an instance without a checkpoint. Every start inherits it too, but it never outranks a checkpoint.
    Handover,
    /// No state, because an instance has started empty. Releases up to 0.8.0 also replace a handover with it.
    Empty,
    /// No state, because the backend has lost a checkpoint. This *marker* has the lowest rank of its life.
    Missing,
}

/// A child's alarm as of one entry (R35).
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) struct Alarm {
    /// The due time, or `None` if no alarm is set.
    pub(crate) at: Option<WallTime>,
    /// The hybrid clock time of the latest change, or 0 if there was none. It identifies the alarm.
    pub(crate) changed: u64,
}

/// The second trailer of a record.
#[derive(Default, Serialize, Deserialize)]
struct Extension {
    alarm: Alarm,
    /// The position of a completion. The first trailer has [`History::for_first_trailer`] instead.
    completion: Option<Position>,
}

/// One write of a child's state.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) struct Entry {
    pub(crate) version: Version,
    /// The kind that wrote the state. A child of another kind does not inherit it.
    pub(crate) kind: Kind,
    pub(crate) content: Content,
    pub(crate) history: History,
    /// `None` if the writer did not know the alarm. The record `alarm/<id>` then decides.
    pub(crate) alarm: Option<Alarm>,
    /// The history of the checkpoint that a marker stands for. A stored marker may lack it.
    pub(super) missing: Option<Box<History>>,
    /// The stored bytes. Only members that may need the state keep them.
    pub(super) value: Option<Bytes>,
}

impl Entry {
    /// Creates an entry with the clock value `hlc`.
    pub(super) fn new(
        kind: Kind,
        content: Content,
        history: History,
        state: Bytes,
        alarm: Option<Alarm>,
        hlc: u64,
    ) -> Result<Self, RecordError> {
        let author = author_of(&history);
        let version = Version::of(hlc, author, None);
        let mut entry = Self { version, kind, content, history, alarm, missing: None, value: None };
        entry.set_value(entry.encode(state, None)?);
        Ok(entry)
    }

    /// Returns the marker that tells every member, including later ones, that this checkpoint existed.
    pub(super) fn to_marker(&self) -> Option<Self> {
        let life = self.history.life;
        let history = History::root(life, Position::default(), Branch::OF_MARKER);
        let is_named =
            self.content == Content::Checkpoint && !is_mutated("marker names no checkpoint");
        let mut marker = Self {
            version: Version::of(life.first_clock(), author_of(&history), None),
            kind: self.kind.clone(),
            content: Content::Missing,
            history,
            alarm: None,
            missing: is_named.then(|| self.history.clone().into()),
            value: None,
        };

        marker.set_value(marker.encode(Bytes::new(), None).ok()?);
        Some(marker)
    }

    /// Returns the checkpoint that this marker stands for, without its value.
    pub(super) fn missing_checkpoint(&self) -> Option<Self> {
        Some(Self {
            history: History::clone(self.missing.as_ref()?),
            version: self.version,
            kind: self.kind.clone(),
            content: Content::Checkpoint,
            alarm: None,
            missing: None,
            value: None,
        })
    }

    /// Returns whether this is the marker of a checkpoint that replaces `other`.
    pub(super) fn marks_newer_than(&self, other: &History) -> bool {
        self.missing.as_ref().is_some_and(|missing| missing.replaces(other))
    }

    /// Decodes a record, and also returns the member whose instance should merge the state.
    pub(crate) fn decode(
        version: Version,
        value: &Bytes,
    ) -> Result<(Self, Option<BootId>), RecordError> {
        let (record, mut rest) = StateRecord::split(value)?;
        let (content, mut history) = take_trailer(&mut rest)?
            .unwrap_or_else(|| older_data::derive_history(&record, version));

        let extension: Option<Extension> = take_trailer(&mut rest)?;
        if let Some(position) = extension.as_ref().and_then(|extension| extension.completion) {
            history.position = position;
            history.is_completion = true;
        }

        let is_marker = content == Content::Missing;
        let missing = if is_marker { take_trailer(&mut rest)? } else { None };
        let alarm = extension.filter(|_| !is_marker).map(|extension| extension.alarm);
        let recipient = record.absorb_by.filter(|boot| *boot != NO_RECIPIENT);
        let value = Some(value.clone());
        let kind = record.kind;
        Ok((Self { version, kind, content, history, alarm, missing, value }, recipient))
    }

    /// Decodes a summary into an entry without a value.
    pub(crate) fn of_summary(summary: &StateSummary) -> Result<Self, RecordError> {
        let (entry, _) = Self::decode(summary.stamp().version, &summary.value_with(&[]))?;
        Ok(Self { value: None, ..entry })
    }

    /// Decodes a record. Returns `None` if it is a tombstone or invalid.
    pub(crate) fn read(record: &Record) -> Option<Self> {
        Some(Self::decode(record.stamp.version, record.value.as_ref()?).ok()?.0)
    }

    pub(super) fn encode(
        &self,
        state: Bytes,
        recipient: Option<BootId>,
    ) -> Result<Bytes, RecordError> {
        let record = self.state_record(state, recipient);
        let first = (self.content, self.history.for_first_trailer());
        if let Some(missing) = &self.missing {
            return record.pack_with_trailer(&(first, Extension::default(), missing));
        }

        let Some(alarm) = self.alarm else { return record.pack_with_trailer(&first) };
        let completion = self.history.is_completion.then_some(self.history.position);
        record.pack_with_trailer(&(first, Extension { alarm, completion }))
    }

    fn state_record(&self, state: Bytes, recipient: Option<BootId>) -> StateRecord {
        StateRecord {
            kind: self.kind.clone(),
            lineage: self.history.sequence(),
            absorb_by: if self.has_state() { recipient } else { Some(NO_RECIPIENT) },
            state,
            is_checkpoint: self.content == Content::Checkpoint,
        }
    }

    fn set_value(&mut self, value: Bytes) {
        self.version = Version::of(self.version.hlc, self.version.author, Some(&value));
        self.value = Some(value);
    }

    pub(crate) const fn has_state(&self) -> bool {
        matches!(self.content, Content::Checkpoint | Content::Handover)
    }

    /// Returns whether a run in this history has set or removed the alarm. A completion removes it.
    pub(crate) fn has_alarm_change(&self) -> bool {
        self.alarm.is_some_and(|alarm| alarm.changed > 0)
    }

    /// Returns whether a start would lose something without this entry.
    pub(crate) fn is_significant(&self) -> bool {
        self.has_state() || self.has_alarm_change()
    }

    /// Returns the application's state, if the entry has one and its bytes were kept.
    pub(crate) fn state(&self) -> Option<Bytes> {
        let value = self.value.as_ref().filter(|_| self.has_state())?;
        Some(StateRecord::unpack(value).ok()?.state)
    }

    /// Returns the record of this entry with another `state`. Its place in the history is the same.
    pub(crate) fn to_record_with(&self, state: Bytes) -> Option<Record> {
        let value = self.encode(state, None).ok()?;
        Some(record_of(Version::of(self.version.hlc, self.version.author, Some(&value)), value))
    }

    /// Returns the size of the value, if this member has it.
    pub(crate) fn value_bytes(&self) -> Option<usize> {
        self.value.as_ref().map(Bytes::len)
    }

    /// Returns whether [`to_record`](Self::to_record) can reproduce the entry.
    pub(super) fn is_complete(&self) -> bool {
        self.value.is_some() || !(self.has_state() || self.history.is_derived())
    }

    pub(crate) fn to_record(&self) -> Option<Record> {
        let encoded = || self.encode(Bytes::new(), None).ok().filter(|_| self.is_complete());
        Some(record_of(self.version, self.value.clone().or_else(encoded)?))
    }

    /// Records that an earlier life has ended at `end`, if the writer did not know that. Returns whether the entry has changed.
    pub(super) fn learn_end(&mut self, end: Option<SpecPosition>) -> bool {
        let life = self.history.life;
        if end <= life.after
            || end >= Some(life.at)
            || !self.is_complete()
            || self.history.is_derived()
        {
            return false;
        }

        self.history.life.after = end;
        let value = self.encode(self.state().unwrap_or_default(), None);
        value.map(|value| self.set_value(value)).is_ok()
    }

    /// Raises the stamp if that is necessary to replace the record with the version `stored`.
    pub(super) fn raise_above(&mut self, stored: Option<Version>) {
        if let Some(stored) = stored.filter(|stored| *stored >= self.version) {
            self.version.hlc = stored.hlc.saturating_add(1);
        }
    }

    /// Returns the part of the clock value that descendants inherit.
    pub(super) const fn offset(&self) -> u64 {
        self.version.hlc.saturating_sub(self.history.position.checkpoints)
    }
}

/// Returns whether `record` is the entry with which a run completes its child and deletes its state.
pub fn is_completion(record: &Record) -> bool {
    Entry::read(record).is_some_and(|entry| entry.history.is_completion)
}

/// Returns whether a record is a checkpoint or an alarm change. These must survive a stop of all members, unlike a handover.
pub fn is_commit(key: &Key, record: &Record) -> bool {
    let is_durable = |entry: Entry| {
        entry.content == Content::Checkpoint
            || (entry.has_alarm_change() && !entry.history.is_completion)
    };
    is_state_key(key) && Entry::read(record).is_some_and(is_durable)
}

/// Returns whether a record is an entry that only a quorum can acknowledge.
pub fn is_quorum_state(key: &Key, record: &Record) -> bool {
    is_state_key(key)
        && Entry::read(record).is_some_and(|entry| entry.history.origin == Origin::Quorum)
}

/// Decodes the next trailer, if there is one.
fn take_trailer<T: DeserializeOwned>(rest: &mut &[u8]) -> Result<Option<T>, RecordError> {
    if rest.is_empty() {
        return Ok(None);
    }
    let (trailer, after) =
        postcard::take_from_bytes(rest).map_err(|e| RecordError::Bytes(e.to_string()))?;
    *rest = after;
    Ok(Some(trailer))
}

/// Returns the version of the tombstone that deletes a record from before `life`, given that record's clock value. The
/// entries of `life` are stamped above it, so a late deletion cannot remove new state.
pub(super) fn deletion_of(hlc: u64, life: Life) -> Version {
    let SpecPosition(start, update) = life.after.unwrap_or_default();
    let end = u128::from(start.min(TIME_MASK)) << 48 | u128::from(update.min(TIME_MASK));
    let author = BootId::from_random(DELETION_TAG << 96 | end);
    Version::of(hlc.max(life.first_clock().saturating_sub(1)), author, None)
}

/// Returns the end of the life that a tombstone deletes, or `None` if `version` is not a [`deletion_of`].
pub(super) fn deleted_until(version: Version) -> Option<SpecPosition> {
    let bits = version.author.bits();
    let time = |shift: u32| u64::try_from(bits >> shift & u128::from(TIME_MASK)).ok();
    let is_deletion = bits >> 96 == DELETION_TAG && version.is_of_tombstone();
    is_deletion.then_some(SpecPosition(time(48)?, time(0)?))
}

pub(super) const fn live(version: Version) -> Stamp {
    Stamp { version, stage: Stage::Live }
}

const fn record_of(version: Version, value: Bytes) -> Record {
    Record { stamp: live(version), value: Some(value) }
}

fn author_of(history: &History) -> BootId {
    let Position { term, sequence, .. } = history.position;
    let term = term.min((1 << 40) - 1);
    let sequence = sequence.min((1 << 48) - 1);
    let branch = u128::from(history.branch.0);
    BootId::from_random(u128::from(term) << 80 | u128::from(sequence) << 32 | branch)
}
