//! The spec record of a child as a node holds it.
//!
//! What a member has read it can write again, so the bytes are kept only where they would come out differently.

use std::sync::Arc;

use bytes::Bytes;

use crate::{
    id::{BootId, Generation},
    node::wire::{SpecRecord, Spelling},
    record::{Record, Stage, Stamp, Version},
    spec::ChildSpec,
};

/// The spec record of a child.
#[derive(Debug, Clone)]
pub(in crate::node) struct Desired {
    pub(in crate::node) version: Version,
    write: Write,
}

#[derive(Debug, Clone)]
enum Write {
    /// Of a new child, at its first stage.
    New(Arc<ChildSpec>, Spelling),
    Tombstone,
    Other(Box<Whole>),
}

#[derive(Debug, Clone)]
struct Whole {
    stage: Stage,
    /// `None` is a tombstone.
    value: Option<(SpecRecord, Spelt)>,
}

#[derive(Debug, Clone)]
enum Spelt {
    In(Spelling),
    /// By a release that this one does not know.
    As(Bytes),
}

impl Desired {
    /// Holds `record`, whose value reads as `value`.
    pub(super) fn new(record: Record, value: Option<SpecRecord>) -> Self {
        let Stamp { version, stage } = record.stamp;
        let value = value.zip(record.value).map(|(value, bytes)| {
            // A copy: what the feed brings may be part of something larger.
            let kept = || Spelt::As(Bytes::copy_from_slice(&bytes));
            let spelt = value.spelling_of(&bytes).map_or_else(kept, Spelt::In);
            (value, spelt)
        });
        let write = match (stage, value) {
            (Stage::Live, None) => Write::Tombstone,
            (Stage::Live, Some((value, Spelt::In(spelling)))) if value.is_new() => {
                Write::New(value.spec, spelling)
            }
            (stage, value) => Write::Other(Box::new(Whole { stage, value })),
        };
        Self { version, write }
    }

    /// The same write at a later stage.
    pub(super) fn at(&self, stage: Stage) -> Self {
        let whole = Whole { stage, value: self.spelt() };
        Self { version: self.version, write: Write::Other(Box::new(whole)) }
    }

    pub(in crate::node) fn stamp(&self) -> Stamp {
        Stamp { version: self.version, stage: self.stage() }
    }

    fn stage(&self) -> Stage {
        self.whole().map_or(Stage::Live, |it| it.stage)
    }

    fn spelt(&self) -> Option<(SpecRecord, Spelt)> {
        if let Write::New(spec, spelling) = &self.write {
            return Some((SpecRecord::of_a_new_child(Arc::clone(spec)), Spelt::In(*spelling)));
        }
        self.whole()?.value.clone()
    }

    fn whole(&self) -> Option<&Whole> {
        let Write::Other(whole) = &self.write else { return None };
        Some(whole)
    }

    /// What it says; `None` is a tombstone.
    pub(in crate::node) fn value(&self) -> Option<SpecRecord> {
        self.spelt().map(|(value, _)| value)
    }

    /// The record, byte for byte as it came (R15). Never `None`: what is written here was written once before.
    pub(in crate::node) fn to_record(&self) -> Option<Record> {
        let value = match self.spelt() {
            Some((value, Spelt::In(spelling))) => Some(value.write(spelling).ok()?),
            Some((_, Spelt::As(bytes))) => Some(bytes),
            None => None,
        };
        Some(Record { stamp: self.stamp(), value })
    }

    /// The spec, also where it is complete; `None` is a tombstone.
    pub(in crate::node) fn written_spec(&self) -> Option<&Arc<ChildSpec>> {
        if let Write::New(spec, _) = &self.write {
            return Some(spec);
        }
        Some(&self.whole()?.value.as_ref()?.0.spec)
    }

    /// The spec, where it stands and is not complete.
    pub(in crate::node) fn spec(&self) -> Option<&Arc<ChildSpec>> {
        self.written_spec().filter(|_| self.stage() != Stage::Done)
    }

    pub(in crate::node) fn generation(&self) -> Option<Generation> {
        if let Write::New(..) = self.write {
            return Some(SpecRecord::FIRST);
        }
        Some(self.whole()?.value.as_ref()?.0.generation)
    }

    /// Whether two members asked for the same at one moment, neither knowing of the other's write (R3).
    pub(super) fn asks_the_same(&self, other: &Self) -> bool {
        self.value().is_some_and(|value| Some(value) == other.value())
    }

    /// The process that took the one start of a temporary child (R5).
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

    /// As 617b2b3 wrote it.
    const NEW: &str = r#"{"generation":1,"restarts-asked":0,"over":null,"spec":{"id":"a","kind":"k","args":{"b":1.5},"restart":"permanent","shutdown":{"grace":{"secs":5,"nanos":0}},"handover":"stop-first","placement":{}}}"#;
    const SHORT: &str =
        r#"{"generation":1,"restarts-asked":0,"spec":{"id":"a","kind":"k","args":{"b":1.5}}}"#;

    fn held(text: Option<&str>, stage: Stage) -> (Record, Desired) {
        let value = text.map(|text| Bytes::copy_from_slice(text.as_bytes()));
        let version = Version::of(7, BootId::from_random(1), value.as_deref());
        let read = value.as_ref().map(|bytes| SpecRecord::read(bytes).unwrap());
        let record = Record { stamp: Stamp { version, stage }, value };
        (record.clone(), Desired::new(record, read))
    }

    #[test]
    fn record_is_put_back_byte_for_byte_and_bytes_are_kept_only_of_another_spelling() {
        let ours = [
            ("", ""),
            ("}}}", r#"},"labels":{"x":"y"}}}"#),
            (":1,", ":2,"),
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
                let is_kept = matches!(desired.spelt(), Some((_, Spelt::As(_))));
                assert_eq!(is_kept, others.contains(&(from, to)), "{to}");
                record.stamp.stage = Stage::Spent(BootId::from_random(2));
                assert_eq!(desired.at(record.stamp.stage).to_record(), Some(record), "{to}");
            }
        }
    }

    #[test]
    fn tombstone_is_put_back_at_its_stage() {
        for stage in [Stage::Live, Stage::Done] {
            let (record, desired) = held(None, stage);
            assert_eq!((desired.to_record(), desired.written_spec()), (Some(record), None));
        }
    }
}
