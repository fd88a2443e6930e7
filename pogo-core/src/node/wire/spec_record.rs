//! The record of what is desired of a child.
//!
//! Every member reads every one, and in most ten of thirteen fields say what they always say. Those parts are compared
//! as bytes, and only the rest is read and written as JSON.

use std::sync::Arc;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::{Garbage, from_json, to_json};
use crate::{
    id::{ChildId, Generation, Kind},
    record::Version,
    spec::{Args, ChildSpec},
};

/// How the record of a new child begins.
const NEW: &[u8] = br#"{"generation":1,"restarts-asked":0,"over":null,"spec":"#;
/// How a spec ends that sets nothing beside its [`Head`].
const PLAIN: &[u8] = br#","restart":"permanent","shutdown":{"grace":{"secs":5,"nanos":0}},"handover":"stop-first","placement":{}}"#;

/// The value of `spec/<id>`; a tombstone has none.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(in crate::node) struct SpecRecord {
    /// Counts changes, for people.
    pub(in crate::node) generation: Generation,
    /// Counts the restarts asked for: a change of nothing else restarts the child in place.
    pub(in crate::node) restarts_asked: u64,
    /// The write that this one replaced: a winner that had not seen the loser overwrote it (R3).
    pub(in crate::node) over: Option<Version>,
    /// What to run.
    pub(in crate::node) spec: Arc<ChildSpec>,
}

/// How a spec begins.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Head {
    id: ChildId,
    kind: Kind,
    args: Args,
}

impl Head {
    fn into_spec(self) -> ChildSpec {
        ChildSpec::of_kind(self.id, self.kind, self.args)
    }
}

impl SpecRecord {
    fn of_a_new_child(spec: Arc<ChildSpec>) -> Self {
        Self { generation: Generation::new(1), restarts_asked: 0, over: None, spec }
    }

    /// Whether it is the same once it was written and read: `serde_json` gives keys of its own a meaning.
    pub(in crate::node) fn is_read_as_it_is(&self) -> bool {
        !self.spec.args.as_json().contains("$serde_json::")
    }

    /// Its JSON.
    pub(in crate::node) fn write(&self) -> Result<Bytes, Garbage> {
        let ChildSpec { id, kind, args, .. } = &*self.spec;
        let head = || Head { id: id.clone(), kind: kind.clone(), args: args.clone() };
        let is_new = *self == Self::of_a_new_child(Arc::clone(&self.spec));
        if !is_new || *self.spec != head().into_spec() {
            return to_json(self);
        }
        let head = to_json(&head())?;
        Ok([NEW, head.strip_suffix(b"}").unwrap_or_default(), PLAIN, b"}"].concat().into())
    }

    pub(in crate::node) fn read(bytes: &[u8]) -> Result<Self, Garbage> {
        spec_of_a_new_child(bytes)
            .map_or_else(|| from_json(bytes), |spec| Ok(Self::of_a_new_child(spec.into())))
    }
}

/// None where the record has to be read whole, be it only to say what is wrong with it.
fn spec_of_a_new_child(record: &[u8]) -> Option<ChildSpec> {
    let spec = record.strip_prefix(NEW)?.strip_suffix(b"}")?;
    let head = spec.strip_suffix(PLAIN).and_then(|head| from_json(&[head, b"}"].concat()).ok());
    let spec = head.map(Head::into_spec).or_else(|| from_json(spec).ok())?;
    // Without the level around it more can be read than other releases read.
    spec.args.excessive_depth().is_none().then_some(spec)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        id::BootId,
        node::wire::tests::nested,
        spec::{Exclusivity, Handover, Restart, Shutdown, limits},
    };

    fn spec_records() -> Vec<SpecRecord> {
        let args = Args::from_value(&serde_json::json!({"a": [str::from_utf8(PLAIN).unwrap()]}));
        let plain = ChildSpec::of_kind(ChildId::new("a\"").unwrap(), Kind::new("k").unwrap(), args);
        let specs = [
            plain.clone(),
            plain.clone().restart(Restart::Temporary),
            plain.clone().shutdown(Shutdown::Immediate),
            plain.clone().handover(Handover::StartFirst),
            plain.clone().require("a", "b"),
            plain.clone().exclusivity(Exclusivity::Strict),
            plain.label("a", "b"),
        ];
        let over = Some(Version::of(7, BootId::from_random(1), None));
        let heads = [(1, 0, None), (2, 0, None), (1, 1, None), (1, 0, over)];
        let records = heads.into_iter().flat_map(|(generation, restarts_asked, over)| {
            let generation = Generation::new(generation);
            specs.clone().map(|spec| SpecRecord {
                generation,
                restarts_asked,
                over,
                spec: spec.into(),
            })
        });
        records.collect()
    }

    #[test]
    fn spec_records_are_written_as_a_plain_writer_of_json_writes_them() {
        for record in spec_records() {
            assert_eq!(record.write(), to_json(&record));
        }
        let usual = to_json(&spec_records()[0]).unwrap();
        assert!(usual.ends_with(&[PLAIN, b"}"].concat()) && spec_of_a_new_child(&usual).is_some());
    }

    #[test]
    fn spec_records_whole_or_damaged_are_read_as_a_plain_reader_of_json_reads_them() {
        let more = [r#""restart":"transient","#, r#""later":1,"#, r#"},"later":{"#, "\"", " "];
        for record in spec_records() {
            let bytes = to_json(&record).unwrap();
            assert_eq!(SpecRecord::read(&bytes), Ok(record));
            for at in 0..bytes.len() {
                let (before, after) = bytes.split_at(at);
                let longer = more.map(|more| [before, more.as_bytes(), after].concat());
                for bytes in longer.into_iter().chain([[before, &after[1..]].concat()]) {
                    assert_eq!(SpecRecord::read(&bytes), from_json(&bytes));
                }
            }
        }
    }

    #[test]
    fn args_are_accepted_exactly_as_deep_as_members_read_them() {
        for depth in [limits::ARGS_DEPTH, limits::ARGS_DEPTH + 1] {
            let (id, kind) = (ChildId::new("a").unwrap(), Kind::new("k").unwrap());
            let spec = ChildSpec::of_kind(id, kind, Args::from_value(&nested(depth)));
            let generation = Generation::new(1);
            let record =
                SpecRecord { generation, restarts_asked: 0, over: None, spec: spec.into() };
            let read = SpecRecord::read(&to_json(&record).unwrap());
            assert_eq!(record.spec.validate().is_ok(), read.is_ok(), "{depth}");
            assert_eq!(read.is_ok(), depth == limits::ARGS_DEPTH);
        }
    }
}
