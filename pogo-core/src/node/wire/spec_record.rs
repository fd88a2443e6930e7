//! The record of what is desired of a child.
//!
//! Every member reads and holds every one, so what has its default is left out. Of most, only id, kind and arguments
//! differ: the rest is compared as bytes, not read and written as JSON.

use std::{str::FromStr, sync::Arc, time::Duration};

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::{Garbage, from_json, to_json};
use crate::{
    id::Generation,
    record::Version,
    spec::{ChildSpec, may_be_misread},
};

/// What stands before the id, the kind and the arguments of a spec.
const ID: &str = r#"{"id":""#;
const KIND: &str = r#"","kind":""#;
const ARGS: &str = r#"","args":"#;
/// Up to so many bytes of arguments are read as quickly as the rest of a spec.
const SHORT_ARGS: usize = 64;

/// The ways in which releases write a record. Each reads both.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::node) enum Spelling {
    /// Without what has its default, as this one writes. So the defaults are part of the format.
    Short,
    /// As 617b2b3 writes.
    Full,
}

impl Spelling {
    const ALL: [Self; 2] = [Self::Short, Self::Full];

    /// How the record of a new child begins.
    const fn head(self) -> &'static str {
        match self {
            Self::Short => r#"{"generation":1,"restarts-asked":0,"spec":"#,
            Self::Full => r#"{"generation":1,"restarts-asked":0,"over":null,"spec":"#,
        }
    }

    /// How a spec ends that sets nothing after its arguments.
    const fn tail(self) -> &'static str {
        match self {
            Self::Short => "}",
            Self::Full => {
                r#","restart":"permanent","shutdown":{"grace":{"secs":5,"nanos":0}},"handover":"stop-first","placement":{}}"#
            }
        }
    }
}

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
    /// The longest grace period of an earlier quorum version that may still be running, if this version's is shorter.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(in crate::node) prior_grace: Option<Duration>,
    /// What to run.
    pub(in crate::node) spec: Arc<ChildSpec>,
}

impl SpecRecord {
    pub(in crate::node) const FIRST: Generation = Generation::new(1);

    pub(in crate::node) const fn of_a_new_child(spec: Arc<ChildSpec>) -> Self {
        Self { generation: Self::FIRST, restarts_asked: 0, over: None, prior_grace: None, spec }
    }

    /// Whether it is as [`SpecRecord::of_a_new_child`] makes them.
    pub(in crate::node) fn is_new(&self) -> bool {
        let Self { generation, restarts_asked, over, prior_grace, spec: _ } = *self;
        (generation, restarts_asked, over, prior_grace) == (Self::FIRST, 0, None, None)
    }

    /// Whether it is the same once it was written and read.
    pub(in crate::node) fn is_read_as_it_is(&self) -> bool {
        !may_be_misread(self.spec.args.as_json())
    }

    /// Its JSON.
    pub(in crate::node) fn write(&self, spelling: Spelling) -> Result<Bytes, Garbage> {
        let parts = self.plain_parts(spelling);
        parts.map_or_else(|| self.write_whole(spelling), |parts| Ok(parts.concat().into()))
    }

    fn write_whole(&self, spelling: Spelling) -> Result<Bytes, Garbage> {
        let Self { generation, restarts_asked, over, prior_grace, ref spec } = *self;
        match spelling {
            Spelling::Short => to_json(&Short {
                generation,
                restarts_asked,
                over,
                prior_grace,
                spec: spec.without_defaults(),
            }),
            Spelling::Full => to_json(self),
        }
    }

    /// The spelling in which that is these bytes.
    pub(in crate::node) fn spelling_of(&self, bytes: &[u8]) -> Option<Spelling> {
        Spelling::ALL.into_iter().find(|spelling| {
            let Some(parts) = self.plain_parts(*spelling) else {
                return self.write_whole(*spelling).is_ok_and(|json| json == bytes);
            };
            let rest =
                parts.iter().try_fold(bytes, |rest, part| rest.strip_prefix(part.as_bytes()));
            rest.is_some_and(<[u8]>::is_empty)
        })
    }

    /// Its JSON, where that can be put together of texts that are at hand.
    fn plain_parts(&self, spelling: Spelling) -> Option<[&str; 9]> {
        let ChildSpec { id, kind, args, .. } = &*self.spec;
        let is_plain = self.is_new()
            && *self.spec == ChildSpec::of_kind(id.clone(), kind.clone(), args.clone())
            && is_verbatim(id.as_str())
            && is_verbatim(kind.as_str())
            && self.is_read_as_it_is();
        let (head, tail) = (spelling.head(), spelling.tail());
        is_plain
            .then(|| [head, ID, id.as_str(), KIND, kind.as_str(), ARGS, args.as_json(), tail, "}"])
    }

    pub(in crate::node) fn read(bytes: &[u8]) -> Result<Self, Garbage> {
        let new = Spelling::ALL.into_iter().find_map(|it| spec_of_a_new_child(bytes, it));
        new.map_or_else(|| from_json(bytes), |spec| Ok(Self::of_a_new_child(spec.into())))
    }
}

/// A record in its short spelling.
#[derive(Serialize)]
#[serde(rename_all = "kebab-case")]
struct Short<S> {
    generation: Generation,
    restarts_asked: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    over: Option<Version>,
    #[serde(skip_serializing_if = "Option::is_none")]
    prior_grace: Option<Duration>,
    spec: S,
}

/// None where the record has to be read whole, be it only to say what is wrong with it.
fn spec_of_a_new_child(record: &[u8], spelling: Spelling) -> Option<ChildSpec> {
    let spec = record.strip_prefix(spelling.head().as_bytes())?.strip_suffix(b"}")?;
    let spec = str::from_utf8(spec).ok()?;
    let spec = plain_spec(spec, spelling).or_else(|| serde_json::from_str(spec).ok())?;
    // Without the level around it more can be read than other releases read.
    spec.args.excessive_depth().is_none().then_some(spec)
}

fn plain_spec(json: &str, spelling: Spelling) -> Option<ChildSpec> {
    let (id, rest) = name(json.strip_suffix(spelling.tail())?.strip_prefix(ID)?)?;
    let (kind, rest) = name(rest.strip_prefix(KIND)?)?;
    // Without a tail other fields may follow them, and then they are read again: worth a try where they are few.
    let is_worth_it = |args: &&str| spelling == Spelling::Full || args.len() <= SHORT_ARGS;
    let args = rest.strip_prefix(ARGS).filter(is_worth_it)?;
    Some(ChildSpec::of_kind(id, kind, serde_json::from_str(args).ok()?))
}

/// The name that ends at the next quotation mark, and the rest from there.
fn name<T: FromStr>(json: &str) -> Option<(T, &str)> {
    let (name, rest) = json.split_at_checked(json.bytes().position(|byte| byte == b'"')?)?;
    Some((name.parse().ok().filter(|_| is_verbatim(name))?, rest))
}

/// Whether JSON has a name as it is. None has a control character.
fn is_verbatim(name: &str) -> bool {
    !name.bytes().any(|byte| matches!(byte, b'"' | b'\\'))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        id::{BootId, ChildId, Kind},
        node::wire::tests::nested,
        spec::{Args, Exclusivity, Handover, Restart, Shutdown, limits},
    };

    fn spec_records() -> Vec<SpecRecord> {
        let args =
            Args::from_value(&serde_json::json!({"a": [r#"},"restart":"#, 0.1, 1e300, "\u{1}ü"]}));
        let plain = ChildSpec::of_kind(ChildId::new("ä/").unwrap(), Kind::new("k").unwrap(), args);
        let specs = [
            plain.clone(),
            ChildSpec { id: ChildId::new("a\"").unwrap(), ..plain.clone() },
            ChildSpec { kind: Kind::new("\\n").unwrap(), ..plain.clone() },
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
                prior_grace: over.map(|_| Duration::from_secs(25)),
                spec: spec.into(),
            })
        });
        records.collect()
    }

    fn in_each_spelling() -> impl Iterator<Item = (SpecRecord, Spelling)> {
        spec_records().into_iter().flat_map(|record| Spelling::ALL.map(|it| (record.clone(), it)))
    }

    #[test]
    fn spec_records_are_written_as_a_plain_writer_of_json_writes_them() {
        for (record, spelling) in in_each_spelling() {
            assert_eq!(record.write(spelling), record.write_whole(spelling));
        }
        for (usual, spelling) in in_each_spelling().take(Spelling::ALL.len()) {
            let [_, spec @ .., _] = usual.plain_parts(spelling).unwrap();
            assert_eq!(plain_spec(&spec.concat(), spelling).as_ref(), Some(&*usual.spec));
        }
    }

    /// With other defaults, members of two releases would read one record differently.
    #[test]
    fn what_is_left_out_means_what_it_does_to_617b2b3() {
        let short = r#"{"generation":1,"restarts-asked":0,"spec":{"id":"a","kind":"k","args":1}}"#;
        let full = r#"{"generation":1,"restarts-asked":0,"over":null,"spec":{"id":"a","kind":"k","args":1,"restart":"permanent","shutdown":{"grace":{"secs":5,"nanos":0}},"handover":"stop-first","placement":{}}}"#;
        let record: SpecRecord = from_json(full.as_bytes()).unwrap();
        assert_eq!(record.write(Spelling::Short).unwrap(), short);
        assert_eq!(from_json(short.as_bytes()), Ok(record));
    }

    #[test]
    fn spec_records_whole_or_damaged_are_read_as_a_plain_reader_of_json_reads_them() {
        let more =
            [r#""restart":"transient","#, r#""later":1,"#, r#"},"later":{"#, "\"", " ", "\\", "\n"];
        for (record, spelling) in in_each_spelling() {
            let bytes = record.write_whole(spelling).unwrap();
            assert_eq!(SpecRecord::read(&bytes), Ok(record));
            for at in 0..bytes.len() {
                let (before, after) = bytes.split_at(at);
                let longer = more.map(|more| [before, more.as_bytes(), after].concat());
                for bytes in longer.into_iter().chain([[before, &after[1..]].concat()]) {
                    let read = SpecRecord::read(&bytes);
                    assert_eq!(read, from_json(&bytes));
                    if let Ok(read) = read {
                        let is_it = |it: &Spelling| read.write_whole(*it).unwrap() == bytes;
                        assert_eq!(read.spelling_of(&bytes), Spelling::ALL.into_iter().find(is_it));
                    }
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
            let record = SpecRecord {
                generation,
                restarts_asked: 0,
                over: None,
                prior_grace: None,
                spec: spec.into(),
            };
            let read = SpecRecord::read(&record.write(Spelling::Short).unwrap());
            assert_eq!(record.spec.validate().is_ok(), read.is_ok(), "{depth}");
            assert_eq!(read.is_ok(), depth == limits::ARGS_DEPTH);
        }
    }
}
