//! The JSON encoding of spec records.
//!
//! Every member decodes and stores every spec, so default values are omitted. Most records differ
//! only in id, kind and arguments. A fast path matches the rest as fixed byte strings instead of
//! parsing it.

use std::{borrow::Cow, str::FromStr, sync::Arc, time::Duration};

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::{Activation, Declaration, RecordError, from_json, to_json};
use crate::{
    history::{History, SpecPosition},
    id::{Generation, MemberName},
    placement::rules::SoftRules,
    record::Version,
    spec::{ChildSpec, Exclusivity, Resolution, may_be_misread},
};

/// The fixed JSON before a spec's id, kind and arguments.
const ID: &str = r#"{"id":""#;
const KIND: &str = r#"","kind":""#;
const ARGS: &str = r#"","args":"#;
/// The maximum argument size in bytes for which the fast path is tried on the short encoding.
const SHORT_ARGS: usize = 64;

/// The two encodings of a spec record. Every release can read both.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::node) enum Encoding {
    /// Omits default values, which makes the defaults part of the format. This release writes it.
    Short,
    /// Includes default values. Only stored data has it.
    Full,
}

impl Encoding {
    const ALL: [Self; 2] = [Self::Short, Self::Full];

    /// Returns the fixed prefix of a new child's record.
    const fn head(self) -> &'static str {
        match self {
            Self::Short => r#"{"generation":1,"restarts-asked":0,"spec":"#,
            Self::Full => r#"{"generation":1,"restarts-asked":0,"over":null,"spec":"#,
        }
    }

    /// Returns the fixed suffix of a spec whose other settings are all defaults.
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
#[serde(rename_all = "kebab-case", from = "Short<ChildSpec>")]
pub(in crate::node) struct SpecRecord {
    /// The number of changes to the spec. It is only displayed, never compared.
    pub(in crate::node) generation: Generation,
    /// The number of restart requests. If the spec is unchanged, an increase restarts the child in
    /// place.
    pub(in crate::node) restarts_asked: u64,
    /// The version that the writer replaced, used to detect concurrent writes (R3).
    pub(in crate::node) over: Option<Version>,
    /// The longest grace period of an earlier quorum version that may still be running, if this version's is shorter.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(in crate::node) prior_grace: Option<Duration>,
    /// Whether the child is idle or paused.
    #[serde(default, skip_serializing_if = "Activation::is_none")]
    pub(in crate::node) activation: Activation,
    /// The list that declared the child.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(in crate::node) declaration: Option<Arc<Declaration>>,
    /// The member and the error of the run that ended the child (R4).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(in crate::node) failure: Option<Arc<(MemberName, String)>>,
    /// The stop or completion that ended the child's previous life (R9).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(in crate::node) previous_end: Option<SpecPosition>,
    /// The entry that has completed the child, if a concurrent branch may survive it (R9).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(in crate::node) completion: Option<Arc<History>>,
    /// The child's spec.
    pub(in crate::node) spec: Arc<ChildSpec>,
}

impl SpecRecord {
    pub(in crate::node) const FIRST: Generation = Generation::new(1);

    pub(in crate::node) const fn of_a_new_child(spec: Arc<ChildSpec>) -> Self {
        Self {
            generation: Self::FIRST,
            restarts_asked: 0,
            over: None,
            prior_grace: None,
            activation: Activation::NONE,
            declaration: None,
            failure: None,
            previous_end: None,
            completion: None,
            spec,
        }
    }

    /// Returns whether the metadata equals that of [`SpecRecord::of_a_new_child`].
    pub(in crate::node) fn is_new(&self) -> bool {
        self.is_first_version() && self.activation.is_none()
    }

    /// Like [`SpecRecord::is_new`], but allows any activation.
    pub(in crate::node) fn is_first_version(&self) -> bool {
        let Self {
            generation,
            restarts_asked,
            over,
            prior_grace,
            activation: _,
            ref declaration,
            ref failure,
            previous_end,
            ref completion,
            spec: _,
        } = *self;
        (generation, restarts_asked, over, prior_grace) == (Self::FIRST, 0, None, None)
            && declaration.is_none()
            && failure.is_none()
            && completion.is_none()
            && previous_end.is_none()
    }

    /// Returns the stop or completion that ended the child's previous life, if the record names one (R9).
    pub(in crate::node) fn last_end(&self) -> Option<SpecPosition> {
        // A stored record may name only the version that it replaced.
        self.previous_end
            .or_else(|| self.over.filter(|it| it.is_of_tombstone()).map(SpecPosition::of))
    }

    /// Returns whether encoding and decoding yields an equal record.
    pub(in crate::node) fn round_trips(&self) -> bool {
        !may_be_misread(self.spec.args.as_json())
    }

    /// Encodes the record as JSON.
    pub(in crate::node) fn write(&self, encoding: Encoding) -> Result<Bytes, RecordError> {
        let parts = self.plain_parts(encoding);
        parts.map_or_else(|| self.write_whole(encoding), |parts| Ok(parts.concat().into()))
    }

    fn write_whole(&self, encoding: Encoding) -> Result<Bytes, RecordError> {
        let Self {
            generation,
            restarts_asked,
            over,
            prior_grace,
            activation,
            ref declaration,
            ref failure,
            previous_end,
            ref completion,
            ref spec,
        } = *self;
        let mut spec = Cow::Borrowed(&**spec);
        let has_soft_rules = spec.placement.soft.is_some();
        let balancing = if has_soft_rules { spec.to_mut().placement.soft.take() } else { None };
        let is_singleton = spec.is_singleton();
        let has_mode_of_kind = spec.exclusivity.is_none() && spec.resolved_exclusivity().is_some();
        if is_singleton || has_mode_of_kind {
            spec.to_mut().exclusivity = spec.resolved_exclusivity();
        }
        match encoding {
            Encoding::Short => to_json(&Short {
                generation,
                restarts_asked,
                over,
                prior_grace,
                activation,
                declaration: declaration.clone(),
                failure: failure.clone(),
                previous_end,
                completion: completion.clone(),
                spec: spec.without_defaults(),
                balancing,
                is_singleton,
                has_mode_of_kind,
            }),
            Encoding::Full => to_json(self),
        }
    }

    /// Returns the encoding that reproduces `bytes` exactly, if any.
    pub(in crate::node) fn encoding_of(&self, bytes: &[u8]) -> Option<Encoding> {
        Encoding::ALL.into_iter().find(|encoding| {
            let Some(parts) = self.plain_parts(*encoding) else {
                return self.write_whole(*encoding).is_ok_and(|json| json == bytes);
            };
            let rest =
                parts.iter().try_fold(bytes, |rest, part| rest.strip_prefix(part.as_bytes()));
            rest.is_some_and(<[u8]>::is_empty)
        })
    }

    /// Returns the JSON as string fragments if the fast path applies.
    fn plain_parts(&self, encoding: Encoding) -> Option<[&str; 9]> {
        let ChildSpec { id, kind, args, .. } = &*self.spec;
        let is_plain = self.is_new()
            && self.spec.resolved_exclusivity().is_none()
            && *self.spec == ChildSpec::of_kind(id.clone(), kind.clone(), args.clone())
            && is_verbatim(id.as_str())
            && is_verbatim(kind.as_str())
            && self.round_trips();
        let head = encoding.head();
        let tail = encoding.tail();
        is_plain
            .then(|| [head, ID, id.as_str(), KIND, kind.as_str(), ARGS, args.as_json(), tail, "}"])
    }

    pub(in crate::node) fn read(bytes: &[u8]) -> Result<Self, RecordError> {
        let new = Encoding::ALL.into_iter().find_map(|it| spec_of_a_new_child(bytes, it));
        new.map_or_else(|| from_json(bytes), |spec| Ok(Self::of_a_new_child(spec.into())))
    }
}

/// The serialized form that omits default values.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
struct Short<S> {
    generation: Generation,
    restarts_asked: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    over: Option<Version>,
    #[serde(skip_serializing_if = "Option::is_none")]
    prior_grace: Option<Duration>,
    #[serde(default, skip_serializing_if = "Activation::is_none")]
    activation: Activation,
    #[serde(skip_serializing_if = "Option::is_none")]
    declaration: Option<Arc<Declaration>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    failure: Option<Arc<(MemberName, String)>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    previous_end: Option<SpecPosition>,
    #[serde(skip_serializing_if = "Option::is_none")]
    completion: Option<Arc<History>>,
    spec: S,
    /// The soft placement rules, which the format stores outside the spec.
    #[serde(skip_serializing_if = "Option::is_none")]
    balancing: Option<Box<SoftRules>>,
    /// Whether the spec's mode was resolved from `Singleton`. The stored spec has only the resolved mode.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    is_singleton: bool,
    /// Whether the spec named no mode, and has received that of its kind of entity.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    has_mode_of_kind: bool,
}

impl From<Short<ChildSpec>> for SpecRecord {
    fn from(value: Short<ChildSpec>) -> Self {
        let Short {
            generation,
            restarts_asked,
            over,
            prior_grace,
            activation,
            declaration,
            failure,
            previous_end,
            completion,
            mut spec,
            balancing,
            is_singleton,
            has_mode_of_kind,
        } = value;
        spec.placement.soft = balancing.or(spec.placement.soft);
        if is_singleton {
            spec.resolution = Resolution(spec.exclusivity.replace(Exclusivity::Singleton));
        } else if has_mode_of_kind {
            spec.resolution = Resolution(spec.exclusivity.take());
        }
        Self {
            generation,
            restarts_asked,
            over,
            prior_grace,
            activation,
            declaration,
            failure,
            previous_end,
            completion,
            spec: spec.into(),
        }
    }
}

/// Decodes a new child's record on the fast path. Returns `None` if a full parse is needed,
/// including for invalid input.
fn spec_of_a_new_child(record: &[u8], encoding: Encoding) -> Option<ChildSpec> {
    let spec = record.strip_prefix(encoding.head().as_bytes())?.strip_suffix(b"}")?;
    let spec = str::from_utf8(spec).ok()?;
    let spec = plain_spec(spec, encoding).or_else(|| serde_json::from_str(spec).ok())?;
    // Skipping the outer object allows one more nesting level than other releases can read.
    spec.args.excessive_depth().is_none().then_some(spec)
}

fn plain_spec(json: &str, encoding: Encoding) -> Option<ChildSpec> {
    let (id, rest) = name(json.strip_suffix(encoding.tail())?.strip_prefix(ID)?)?;
    let (kind, rest) = name(rest.strip_prefix(KIND)?)?;
    // In the short encoding, other fields may follow the arguments, which forces a second parse.
    // Risk that only for small arguments.
    let is_worth_it = |args: &&str| encoding == Encoding::Full || args.len() <= SHORT_ARGS;
    let args = rest.strip_prefix(ARGS).filter(is_worth_it)?;
    Some(ChildSpec::of_kind(id, kind, serde_json::from_str(args).ok()?))
}

/// Parses a name up to the next quotation mark. Returns it with the remaining input.
fn name<T: FromStr>(json: &str) -> Option<(T, &str)> {
    let (name, rest) = json.split_at_checked(json.bytes().position(|byte| byte == b'"')?)?;
    Some((name.parse().ok().filter(|_| is_verbatim(name))?, rest))
}

/// Returns whether a name needs no JSON escaping. Names never contain control characters.
fn is_verbatim(name: &str) -> bool {
    !name.bytes().any(|byte| matches!(byte, b'"' | b'\\'))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        id::{BootId, ChildId, Kind},
        node::wire::tests::nested,
        spec::{Args, Handover, Restart, Shutdown, limits},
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
            plain.clone().spread_by("g", "zone"),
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
                declaration: over.map(|_| Arc::default()),
                failure: over.map(|_| Arc::new(("a".parse().unwrap(), "oops".to_owned()))),
                previous_end: over.map(SpecPosition::of),
                completion: None,
                activation: Activation {
                    state: over.map(|_| crate::id::StateSequence::new(3)),
                    ..Activation::NONE
                },
                spec: spec.into(),
            })
        });
        records.collect()
    }

    fn in_each_encoding() -> impl Iterator<Item = (SpecRecord, Encoding)> {
        spec_records().into_iter().flat_map(|record| Encoding::ALL.map(|it| (record.clone(), it)))
    }

    #[test]
    fn fast_encoder_matches_serde_json() {
        for (record, encoding) in in_each_encoding() {
            assert_eq!(record.write(encoding), record.write_whole(encoding));
        }
        for (usual, encoding) in in_each_encoding().take(Encoding::ALL.len()) {
            let [_, spec @ .., _] = usual.plain_parts(encoding).unwrap();
            assert_eq!(plain_spec(&spec.concat(), encoding).as_ref(), Some(&*usual.spec));
        }
    }

    /// If the defaults changed, two releases would interpret the same record differently.
    #[test]
    fn omitted_fields_have_the_defaults_of_the_first_release() {
        let short = r#"{"generation":1,"restarts-asked":0,"spec":{"id":"a","kind":"k","args":1}}"#;
        let full = r#"{"generation":1,"restarts-asked":0,"over":null,"spec":{"id":"a","kind":"k","args":1,"restart":"permanent","shutdown":{"grace":{"secs":5,"nanos":0}},"handover":"stop-first","placement":{}}}"#;
        let record: SpecRecord = from_json(full.as_bytes()).unwrap();
        assert_eq!(record.write(Encoding::Short).unwrap(), short);
        assert_eq!(from_json(short.as_bytes()), Ok(record));
    }

    #[test]
    fn soft_placement_rules_are_stored_where_earlier_releases_ignore_them() {
        let text = r#"{"generation":1,"restarts-asked":0,"spec":{"id":"a","kind":"k","args":1},"balancing":{"colocate":"g"}}"#;
        let record = SpecRecord::read(text.as_bytes()).unwrap();
        assert_eq!(record.spec.placement.colocate(), Some("g"));
        assert_eq!(record.write(Encoding::Short).unwrap(), text);
    }

    #[test]
    fn singleton_is_stored_as_a_mode_that_earlier_releases_know() {
        let text = r#"{"generation":1,"restarts-asked":0,"spec":{"id":"a","kind":"k","args":1,"exclusivity":"strict"},"is-singleton":true}"#;
        let record = SpecRecord::read(text.as_bytes()).unwrap();
        assert_eq!(record.spec.exclusivity, Some(Exclusivity::Singleton));
        assert_eq!(record.spec.resolved_exclusivity(), Some(Exclusivity::Strict));
        assert_eq!(record.write(Encoding::Short).unwrap(), text);
    }

    #[test]
    fn fast_decoder_matches_serde_json_on_valid_and_corrupt_input() {
        let more =
            [r#""restart":"transient","#, r#""later":1,"#, r#"},"later":{"#, "\"", " ", "\\", "\n"];
        for (record, encoding) in in_each_encoding() {
            let bytes = record.write_whole(encoding).unwrap();
            assert_eq!(SpecRecord::read(&bytes), Ok(record));
            for at in 0..bytes.len() {
                let (before, after) = bytes.split_at(at);
                let longer = more.map(|more| [before, more.as_bytes(), after].concat());
                for bytes in longer.into_iter().chain([[before, &after[1..]].concat()]) {
                    let read = SpecRecord::read(&bytes);
                    assert_eq!(read, from_json(&bytes));
                    if let Ok(read) = read {
                        let is_it = |it: &Encoding| read.write_whole(*it).unwrap() == bytes;
                        assert_eq!(read.encoding_of(&bytes), Encoding::ALL.into_iter().find(is_it));
                    }
                }
            }
        }
    }

    #[test]
    fn args_are_accepted_up_to_the_depth_that_members_can_decode() {
        for depth in [limits::ARGS_DEPTH, limits::ARGS_DEPTH + 1] {
            let id = ChildId::new("a").unwrap();
            let kind = Kind::new("k").unwrap();
            let spec = ChildSpec::of_kind(id, kind, Args::from_value(&nested(depth)));
            let generation = Generation::new(1);
            let record = SpecRecord {
                generation,
                restarts_asked: 0,
                over: None,
                prior_grace: None,
                activation: Activation::NONE,
                declaration: None,
                failure: None,
                previous_end: None,
                completion: None,
                spec: spec.into(),
            };
            let read = SpecRecord::read(&record.write(Encoding::Short).unwrap());
            assert_eq!(record.spec.validate().is_ok(), read.is_ok(), "{depth}");
            assert_eq!(read.is_ok(), depth == limits::ARGS_DEPTH);
        }
    }
}
