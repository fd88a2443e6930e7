//! The in-memory form of a child's spec record.
//!
//! To save memory, the original bytes are kept only if re-encoding would not reproduce them.

use std::sync::Arc;

use bytes::Bytes;

use super::version::Form;
use crate::{
    history::{History, Life, SpecPosition},
    id::{BootId, Generation, MemberName, SetName, StateSequence},
    node::wire::{Activation, Declaration, Encoding, SpecRecord},
    record::{Record, Stage, Stamp, Version},
    spec::{ChildSpec, Restart},
    time::Timestamp,
};

/// The spec record of a child.
#[derive(Debug, Clone)]
pub(in crate::node) struct Desired {
    pub(in crate::node) version: Version,
    write: Write,
}

#[derive(Debug, Clone)]
enum Write {
    /// The first version of a child, at stage `Live`. This is the common case.
    New(Arc<ChildSpec>, Encoding),
    /// Like `New` in the short encoding, but a call has created the child or it has been idle.
    OnDemand(Box<(Arc<ChildSpec>, Activation)>),
    /// A tombstone, and when this member received it.
    Tombstone(Timestamp),
    Other(Box<Whole>),
}

#[derive(Debug, Clone)]
struct Whole {
    stage: Stage,
    /// `None` is a tombstone.
    value: Option<(SpecRecord, Encoded)>,
}

#[derive(Debug, Clone)]
enum Encoded {
    In(Encoding),
    /// An encoding that this release cannot reproduce, kept verbatim.
    As(Bytes),
}

impl Desired {
    /// Creates the in-memory form of `record`. `value` is its decoded value.
    pub(in crate::node) fn new(record: Record, value: Option<SpecRecord>, now: Timestamp) -> Self {
        let Stamp { version, stage } = record.stamp;
        let value = value.zip(record.value).map(|(value, bytes)| {
            // Copy the bytes, because a slice would keep the whole receive buffer alive.
            let kept = || Encoded::As(Bytes::copy_from_slice(&bytes));
            let encoded = value.encoding_of(&bytes).map_or_else(kept, Encoded::In);
            (value, encoded)
        });
        let write = match (stage, value) {
            (Stage::Live, None) => Write::Tombstone(now),
            (Stage::Live, Some((value, Encoded::In(encoding)))) if value.is_new() => {
                Write::New(value.spec, encoding)
            }
            (Stage::Live, Some((value, Encoded::In(Encoding::Short))))
                if value.is_first_version() =>
            {
                Write::OnDemand(Box::new((value.spec, value.activation)))
            }
            (stage, value) => Write::Other(Box::new(Whole { stage, value })),
        };
        Self { version, write }
    }

    /// Returns the same version at a later stage.
    pub(in crate::node) fn at(&self, stage: Stage) -> Self {
        let whole = Whole { stage, value: self.encoded() };
        Self { version: self.version, write: Write::Other(Box::new(whole)) }
    }

    pub(in crate::node) fn stamp(&self) -> Stamp {
        Stamp { version: self.version, stage: self.stage() }
    }

    /// Returns when this member received the record, if it is a tombstone that can expire.
    pub(in crate::node) const fn stopped_since(&self) -> Option<Timestamp> {
        let Write::Tombstone(received) = self.write else { return None };
        Some(received)
    }

    fn stage(&self) -> Stage {
        self.whole().map_or(Stage::Live, |it| it.stage)
    }

    fn encoded(&self) -> Option<(SpecRecord, Encoded)> {
        if let Write::New(spec, encoding) = &self.write {
            return Some((SpecRecord::of_a_new_child(Arc::clone(spec)), Encoded::In(*encoding)));
        }
        if let Write::OnDemand(it) = &self.write {
            let value =
                SpecRecord { activation: it.1, ..SpecRecord::of_a_new_child(Arc::clone(&it.0)) };
            return Some((value, Encoded::In(Encoding::Short)));
        }
        self.whole()?.value.clone()
    }

    fn whole(&self) -> Option<&Whole> {
        let Write::Other(whole) = &self.write else { return None };
        Some(whole)
    }

    /// Returns the decoded value, or `None` for a tombstone.
    pub(in crate::node) fn value(&self) -> Option<SpecRecord> {
        self.encoded().map(|(value, _)| value)
    }

    /// Reproduces the record byte for byte, for writing it back (R15). Never returns `None` in
    /// practice, because the value has been encoded before.
    pub(in crate::node) fn to_record(&self) -> Option<Record> {
        let value = match self.encoded() {
            Some((value, Encoded::In(encoding))) => Some(value.write(encoding).ok()?),
            Some((_, Encoded::As(bytes))) => Some(bytes),
            None => None,
        };
        Some(Record { stamp: self.stamp(), value })
    }

    /// Returns the spec even if the child has completed, or `None` for a tombstone.
    pub(in crate::node) fn written_spec(&self) -> Option<&Arc<ChildSpec>> {
        match &self.write {
            Write::New(spec, _) => Some(spec),
            Write::OnDemand(it) => Some(&it.0),
            Write::Tombstone(_) => None,
            Write::Other(whole) => Some(&whole.value.as_ref()?.0.spec),
        }
    }

    /// Returns the spec, unless the child was terminated or has completed.
    pub(in crate::node) fn spec(&self) -> Option<&Arc<ChildSpec>> {
        self.written_spec().filter(|_| self.stage() != Stage::Done)
    }

    /// Returns the activation of a child that has not ended.
    pub(in crate::node) fn activation(&self) -> Option<Activation> {
        if let Write::OnDemand(it) = &self.write {
            return Some(it.1);
        }
        Some(self.whole().filter(|it| it.stage != Stage::Done)?.value.as_ref()?.0.activation)
    }

    /// Returns the child's current life. A list that prunes a child does not end its life (R34).
    pub(in crate::node) fn life(&self) -> Life {
        if self.is_pruned() {
            return Life::default();
        }
        let life = Life { after: self.previous_end(), at: SpecPosition::of(self.version) };
        if self.spec().is_some() || self.completion().is_some() { life } else { life.ended() }
    }

    /// Returns the stop or completion that ended the child's previous life, if the record names one (R9).
    pub(in crate::node) fn previous_end(&self) -> Option<SpecPosition> {
        self.whole()?.value.as_ref()?.0.last_end()
    }

    /// Returns the entry that has completed the child, unless the completion is unconditional (R9).
    pub(in crate::node) fn completion(&self) -> Option<&Arc<History>> {
        self.whole().filter(|it| it.stage == Stage::Done)?.value.as_ref()?.0.completion.as_ref()
    }

    /// Returns the list that declared the child, even if the child has completed.
    pub(in crate::node) fn declaration(&self) -> Option<&Declaration> {
        self.whole()?.value.as_ref()?.0.declaration.as_deref()
    }

    /// Returns the member and the error of a child that ended with a failure.
    pub(in crate::node) fn failure(&self) -> Option<&(MemberName, String)> {
        self.whole().filter(|it| it.stage == Stage::Done)?.value.as_ref()?.0.failure.as_deref()
    }

    /// Returns whether a list with a revision removed the child. Its state is then kept, because a
    /// newer list may have the child (R34).
    pub(in crate::node) fn is_pruned(&self) -> bool {
        self.written_spec().is_none() && matches!(self.version.form(), Form::Pruned { .. })
    }

    /// Returns whether the record has replaced the tombstone of a list.
    pub(in crate::node) fn follows_prune(&self) -> bool {
        let over = self.value().and_then(|value| value.over);
        over.is_some_and(|over| matches!(over.form(), Form::Pruned { .. }))
    }

    /// Returns the revision of `set` that wrote this spec or tombstone, if one did.
    pub(in crate::node) fn revision_in(&self, set: &SetName) -> Option<u64> {
        if self.written_spec().is_some() {
            return self.declaration().filter(|it| it.set.as_ref() == Some(set))?.revision;
        }
        self.version.pruned_by(set)
    }

    pub(in crate::node) fn generation(&self) -> Option<Generation> {
        if let Write::New(..) | Write::OnDemand(_) = self.write {
            return Some(SpecRecord::FIRST);
        }
        Some(self.whole()?.value.as_ref()?.0.generation)
    }

    /// Returns whether both records have the same value, as after identical concurrent requests
    /// (R3). Fields that do not affect a run are ignored, and a copy equals its original (R33).
    pub(in crate::node) fn has_same_value(&self, next: &Self) -> bool {
        let (Some(old), Some(new)) = (self.value(), next.value()) else { return false };
        if old.spec.resolved_exclusivity() != new.spec.resolved_exclusivity() {
            return false;
        }
        // A pause or resume is a copy too, unless it changes the suspension (R32).
        let is_copy = next.declaration().is_some_and(|it| it.is_copy)
            || (new.over == Some(self.version)
                && new.activation.toggled_at > old.activation.toggled_at);
        let over = if is_copy { old.over } else { new.over };
        let Activation { suspension, state, .. } = new.activation;
        let activation = Activation { suspension, state, ..old.activation };
        let declaration = old.declaration.clone();
        let failure = old.failure.clone();
        // A stored record may omit the end of the previous life.
        let previous_end = old.previous_end.max(new.previous_end);
        let completion = old.completion.clone();
        old == SpecRecord {
            over,
            activation,
            declaration,
            failure,
            previous_end,
            completion,
            ..new
        }
    }

    /// Returns the state that the live record `next` announces, if it changes nothing else (R9).
    pub(in crate::node) fn announcement_in(&self, next: &Self) -> Option<StateSequence> {
        let state =
            next.activation()?.state.filter(|_| next.version.is_same_change(self.version))?;
        let old = self.value().filter(|it| it.activation.state != Some(state))?;
        let new = next.value()?;

        let has_same_mode = old.spec.resolved_exclusivity() == new.spec.resolved_exclusivity();
        let activation = Activation { state: Some(state), ..old.activation };
        (has_same_mode && new == SpecRecord { activation, failure: None, ..old }).then_some(state)
    }

    /// Returns whether `next` changes only labels or the grace period, so that a running instance can continue (R30).
    pub(in crate::node) fn differs_only_in_labels_or_grace(&self, next: &Self) -> bool {
        let (Some(old), Some(new)) = (self.value(), next.value()) else { return false };
        // The feed may skip versions. The generation begins again after a stop, and a label may
        // have been changed and changed back.
        let is_same_child = new.generation > SpecRecord::FIRST && new.generation >= old.generation;
        let is_minor_change = new.spec.differs_only_in_labels_or_grace(&old.spec)
            || (new.spec == old.spec && new.generation > old.generation.next());
        is_same_child
            && next.previous_end() <= self.previous_end()
            && is_minor_change
            && self.spec().is_some()
            && new.restarts_asked == old.restarts_asked
            && new.spec.resolved_exclusivity() == old.spec.resolved_exclusivity()
    }

    /// Returns whether a list has written `next` as a new spec for the same permanent child, without a restart (R54).
    pub(in crate::node) fn is_updated_by_list(&self, next: &Self) -> bool {
        let (Some(old), Some(new)) = (self.value(), next.value()) else { return false };

        let is_same_child = next.version.hlc == self.version.hlc
            && new.restarts_asked == old.restarts_asked
            && new.spec.kind == old.spec.kind;
        let is_from_list = next.declaration().is_some_and(|list| list.revision.is_some());
        let stops_alike = (old.spec.restart, new.spec.restart)
            == (Restart::Permanent, Restart::Permanent)
            && new.spec.shutdown == old.spec.shutdown;

        is_same_child && is_from_list && stops_alike && new.spec != old.spec
    }

    /// Returns whether the child is paused, or was paused when a list removed it (R32).
    pub(in crate::node) fn has_lasting_pause(&self) -> bool {
        self.activation().is_some_and(Activation::is_paused_by_client)
            || (self.is_pruned() && self.version.keeps_pause())
    }

    /// Returns the process that reserved a temporary child's single start (R5).
    pub(in crate::node) fn spent_by(&self) -> Option<BootId> {
        match self.stage() {
            Stage::Spent(boot) => Some(boot),
            Stage::Live | Stage::Done => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A record in the format of early 0.1.0.
    const NEW: &str = r#"{"generation":1,"restarts-asked":0,"over":null,"spec":{"id":"a","kind":"k","args":{"b":1.5},"restart":"permanent","shutdown":{"grace":{"secs":5,"nanos":0}},"handover":"stop-first","placement":{}}}"#;
    const SHORT: &str =
        r#"{"generation":1,"restarts-asked":0,"spec":{"id":"a","kind":"k","args":{"b":1.5}}}"#;

    fn held(text: Option<&str>, stage: Stage) -> (Record, Desired) {
        let value = text.map(|text| Bytes::copy_from_slice(text.as_bytes()));
        let version = Version::of(7, BootId::from_random(1), value.as_deref());
        let read = value.as_ref().map(|bytes| SpecRecord::read(bytes).unwrap());
        let record = Record { stamp: Stamp { version, stage }, value };
        (record.clone(), Desired::new(record, read, Timestamp::ZERO))
    }

    #[test]
    fn record_round_trips_and_only_unknown_encodings_keep_their_bytes() {
        let ours = [
            ("", ""),
            ("}}}", r#"},"labels":{"x":"y"}}}"#),
            (":1,", ":2,"),
            (r#""spec""#, r#""activation":{"suspension":"idle","state":3},"spec""#),
            ("permanent", "temporary"),
            (r#""a""#, r#""a\"""#),
        ];
        let others =
            [("1.5", "1.50"), (r#""a""#, r#""\u0061""#), (",", ", "), (":0,", r#":0,"later":1,"#)];
        for (from, to) in ours.into_iter().chain(others) {
            let stages = [Stage::Live, Stage::Done].into_iter();
            for (stage, text) in stages.flat_map(|stage| [(stage, NEW), (stage, SHORT)]) {
                let (mut record, desired) = held(Some(&text.replacen(from, to, 1)), stage);
                assert_eq!(desired.to_record().as_ref(), Some(&record), "{to}");
                assert!(record.value.as_ref().is_some_and(Bytes::is_unique), "{to}");
                let is_kept = matches!(desired.encoded(), Some((_, Encoded::As(_))));
                assert_eq!(is_kept, others.contains(&(from, to)), "{to}");
                record.stamp.stage = Stage::Spent(BootId::from_random(2));
                assert_eq!(desired.at(record.stamp.stage).to_record(), Some(record), "{to}");
            }
        }
    }

    #[test]
    fn tombstone_round_trips_with_its_stage() {
        for stage in [Stage::Live, Stage::Done] {
            let (record, desired) = held(None, stage);
            assert_eq!((desired.to_record(), desired.written_spec()), (Some(record), None));
        }
    }
}
