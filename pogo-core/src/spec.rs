//! What a child is: the plain data that any member can start it from.

use std::{collections::BTreeMap, fmt, num::NonZeroU32, sync::Arc, time::Duration};

use serde::{Deserialize, Serialize, de::DeserializeOwned};
use serde_json::Value;

use crate::id::{ChildId, IdError, Kind, check_text};
use crate::text::Text;

/// The limits of what is given to a member. What is above one is refused where it enters, with
/// both numbers, and nothing is changed.
pub mod limits {
    /// A child's id, in bytes of UTF-8.
    pub const ID_BYTES: usize = 256;
    /// The name of a kind, in bytes of UTF-8.
    pub const KIND_BYTES: usize = 64;
    /// A member's name, in bytes of UTF-8.
    pub const MEMBER_BYTES: usize = 128;
    /// The name of a cluster, in bytes of UTF-8.
    pub const CLUSTER_BYTES: usize = 64;
    /// The name of a scope, in bytes of UTF-8.
    pub const SCOPE_BYTES: usize = 64;
    /// The application's version that a member tells, in bytes of UTF-8.
    pub const VERSION_BYTES: usize = 128;
    /// Arguments of a child, canonical JSON, in bytes.
    pub const ARGS_BYTES: usize = 64 * 1024;
    /// Arrays and objects within each other in arguments. Members read JSON to a depth of 127, and a record has two
    /// levels of its own.
    pub const ARGS_DEPTH: usize = 125;
    /// The same in a finding, which answers and events wrap in more.
    pub const FINDING_DEPTH: usize = 100;
    /// Labels of a child or member.
    pub const LABELS: usize = 16;
    /// A label's key or value, in bytes.
    pub const LABEL_BYTES: usize = 128;
    /// State handed over, in bytes.
    pub const STATE_BYTES: usize = 1024 * 1024;
    /// What a child tells of what it does, canonical JSON, in bytes: it travels in reports.
    pub const FINDING_BYTES: usize = 1024;
    /// Where a child can be reached, in bytes: it travels in reports.
    pub const ENDPOINT_BYTES: usize = 2 * 1024;
    /// A request to a child or its reply, JSON, in bytes.
    pub const CALL_BYTES: usize = 1024 * 1024;
    /// Requests that wait for one child; more are told that it is busy.
    pub const CALLS_WAITING: usize = 1024;
    /// The same in bytes, as far as other members sent them.
    pub const CALL_BYTES_WAITING: usize = 16 * 1024 * 1024;
    /// Requests of one member that have no reply yet, to all children of another.
    pub const CALLS_OPEN: usize = 16 * 1024;
    /// A child's grace: 584 years, the longest time that a member can count. `Shutdown::Unbounded`
    /// says what a longer one would mean.
    pub const GRACE: std::time::Duration = std::time::Duration::from_nanos(u64::MAX);
}

/// Labels of a child or a member.
pub type Labels = BTreeMap<String, String>;

/// A spec that breaks one of the [`limits`], or asks for what does not go together. Nothing was
/// changed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum SpecError {
    /// An id, kind, or label text is not acceptable.
    #[error(transparent)]
    Id(#[from] IdError),
    /// The arguments are too long as canonical JSON.
    #[error("args have {len} bytes as JSON, at most {max} are allowed")]
    ArgsTooLong {
        /// Their length in bytes.
        len: usize,
        /// The limit in bytes.
        max: usize,
    },
    /// The arguments are nested too deeply for members to read them.
    #[error("args are nested {depth} deep, at most {max} are allowed")]
    ArgsTooDeep {
        /// Arrays and objects within each other.
        depth: usize,
        /// The limit.
        max: usize,
    },
    /// The arguments cannot be written as JSON.
    #[error("args cannot be written as JSON: {reason}")]
    ArgsNotJson {
        /// What the serialiser said.
        reason: String,
    },
    /// More labels than allowed.
    #[error("{count} {what}, at most {max} are allowed")]
    TooManyLabels {
        /// Which set of labels.
        what: &'static str,
        /// How many there are.
        count: usize,
        /// The limit.
        max: usize,
    },
    /// Handing over start-first would run two instances, which this exclusivity forbids.
    #[error("start-first handover runs two instances for a moment, which {exclusivity} forbids")]
    StartFirstNotAllowed {
        /// The mode that forbids it.
        exclusivity: Exclusivity,
    },
    /// Others wait for its end before they start it elsewhere, so it needs a bound.
    #[error("an unbounded shutdown has no end that {exclusivity} could wait for; give it a grace")]
    UnboundedNotAllowed {
        /// The mode that forbids it.
        exclusivity: Exclusivity,
    },
    /// A grace period of zero: `Shutdown::Immediate` says that.
    #[error("a grace of zero is `Immediate`; use that")]
    ZeroGrace,
    /// A grace period that no member can count.
    #[error("a grace of {} s is above the limit of {} s; `Unbounded` says that", grace.as_secs(), max.as_secs())]
    GraceTooLong {
        /// The grace.
        grace: Duration,
        /// The limit.
        max: Duration,
    },
}

/// When a child that ended is started again.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Restart {
    /// Whatever the reason of its end.
    #[default]
    Permanent,
    /// Only after a failure; a normal end is final for the whole cluster.
    Transient,
    /// Never: any end is final for the whole cluster.
    Temporary,
}

/// How long a child may take to stop.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
#[non_exhaustive]
pub enum Shutdown {
    /// It is told, and aborted after this time.
    Grace(Duration),
    /// It is aborted at once.
    Immediate,
    /// It is told and waited for as long as it takes.
    Unbounded,
}

impl Default for Shutdown {
    fn default() -> Self {
        Self::Grace(Duration::from_secs(5))
    }
}

/// The order of stop and start in a planned move.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
#[non_exhaustive]
pub enum Handover {
    /// The old instance ends before the new one starts.
    #[default]
    StopFirst,
    /// The new instance runs before the old one is told to stop.
    StartFirst,
}

/// How many instances of one child there may be.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
#[non_exhaustive]
pub enum Exclusivity {
    /// One in the cluster; one on each side while the cluster is divided.
    #[default]
    Available,
    /// One among members of which `size` see each other; elsewhere none. The rest stop theirs before
    /// others take over.
    Quorum {
        /// How many members, the holder among them; more than half of all that there are.
        size: NonZeroU32,
    },
    /// At most one, by a claim that carries a fencing token.
    Strict,
}

impl fmt::Display for Exclusivity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Available => f.write_str("available"),
            Self::Quorum { size } => write!(f, "quorum of {size}"),
            Self::Strict => f.write_str("strict"),
        }
    }
}

/// Where a child may run.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
#[non_exhaustive]
pub struct PlacementRules {
    /// Labels that a member must have.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub require: Labels,
}

/// A child's arguments, as canonical JSON: sorted keys, no white space.
#[derive(Clone, PartialEq, Eq, Hash)]
pub struct Args(Text);

impl Args {
    /// Writes `args` as canonical JSON.
    ///
    /// # Errors
    /// [`SpecError::ArgsNotJson`] where they have no JSON form.
    pub fn new<A: Serialize + ?Sized>(args: &A) -> Result<Self, SpecError> {
        serde_json::to_value(args)
            .map(|value| Self::from_value(&value))
            .map_err(|e| SpecError::ArgsNotJson { reason: e.to_string() })
    }

    /// Takes `value` as the arguments.
    pub fn from_value(value: &Value) -> Self {
        Self(canonical_json(value).as_str().into())
    }

    /// The canonical JSON text.
    pub fn as_json(&self) -> &str {
        &self.0
    }

    /// How deeply they are nested, where that is above [`limits::ARGS_DEPTH`].
    pub(crate) fn excessive_depth(&self) -> Option<usize> {
        excessive_depth(&self.0, limits::ARGS_DEPTH)
    }

    /// Reads the arguments as an `A`.
    ///
    /// # Errors
    /// What the deserialiser says; nothing is changed.
    pub fn decode<A: DeserializeOwned>(&self) -> Result<A, serde_json::Error> {
        serde_json::from_str(&self.0)
    }
}

impl fmt::Debug for Args {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl Serialize for Args {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let value: Value = serde_json::from_str(&self.0).map_err(serde::ser::Error::custom)?;
        value.serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for Args {
    fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Value::deserialize(deserializer).map(|value| Self::from_value(&value))
    }
}

/// What a child tells of what it does, for people and programs that look: any JSON, as text with
/// sorted keys and no white space.
#[derive(Clone, PartialEq, Eq, Hash)]
pub struct Finding(Arc<str>);

/// A finding that is not told. The former one stands.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum FindingError {
    /// It is above [`limits::FINDING_BYTES`].
    #[error("a finding has {len} bytes as JSON, at most {max} are told")]
    TooLong {
        /// Its length in bytes.
        len: usize,
        /// The limit in bytes.
        max: usize,
    },
    /// It is above [`limits::FINDING_DEPTH`].
    #[error("a finding is nested {depth} deep, at most {max} are told")]
    TooDeep {
        /// Arrays and objects within each other.
        depth: usize,
        /// The limit.
        max: usize,
    },
    /// It has no JSON form, or one that members would misread: with a key that `serde_json` reserves.
    #[error("a finding cannot be written as JSON: {reason}")]
    NotJson {
        /// Why.
        reason: String,
    },
}

impl Finding {
    /// Writes `finding` as canonical JSON.
    ///
    /// # Errors
    /// [`FindingError`].
    pub fn new<F: Serialize + ?Sized>(finding: &F) -> Result<Self, FindingError> {
        let value = serde_json::to_value(finding)
            .map_err(|error| FindingError::NotJson { reason: error.to_string() })?;
        let (finding, max) = (Self::of(&value)?, limits::FINDING_DEPTH);
        if let Some(depth) = excessive_depth(&finding.0, max) {
            return Err(FindingError::TooDeep { depth, max });
        }
        // Others would drop the whole report, and take the child for an orphan.
        if may_be_misread(&finding.0) && finding.decode::<Value>().ok() != Some(value) {
            let reason = "it has a key that serde_json reserves".to_owned();
            return Err(FindingError::NotJson { reason });
        }
        Ok(finding)
    }

    /// Of any depth: a report that can be read is not dropped for that.
    fn of(value: &Value) -> Result<Self, FindingError> {
        let text = canonical_json(value);
        if text.len() > limits::FINDING_BYTES {
            return Err(FindingError::TooLong { len: text.len(), max: limits::FINDING_BYTES });
        }
        Ok(Self(text.into()))
    }

    /// The canonical JSON text.
    pub fn as_json(&self) -> &str {
        &self.0
    }

    /// Reads it as an `F`.
    ///
    /// # Errors
    /// What the deserialiser says.
    pub fn decode<F: DeserializeOwned>(&self) -> Result<F, serde_json::Error> {
        serde_json::from_str(&self.0)
    }
}

impl fmt::Debug for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// A value in JSON, its text where bytes are few.
impl Serialize for Finding {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        if !serializer.is_human_readable() {
            return serializer.serialize_str(&self.0);
        }
        let value: Value = serde_json::from_str(&self.0).map_err(serde::ser::Error::custom)?;
        value.serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for Finding {
    fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let value = if deserializer.is_human_readable() {
            Value::deserialize(deserializer)?
        } else {
            let text = String::deserialize(deserializer)?;
            serde_json::from_str(&text).map_err(serde::de::Error::custom)?
        };
        Self::of(&value).map_err(serde::de::Error::custom)
    }
}

/// Everything a member needs to run a child.
///
/// Build one with [`ChildSpec::of_kind`] (or `ChildSpec::new` for a typed child) and the setters; it
/// is checked against the [`limits`] when it is handed to a supervisor.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
#[non_exhaustive]
pub struct ChildSpec {
    /// Unique in the scope.
    pub id: ChildId,
    /// The code that runs it.
    pub kind: Kind,
    /// What that code is given.
    pub args: Args,
    /// When it is started again.
    #[serde(default)]
    pub restart: Restart,
    /// How long it may take to stop.
    #[serde(default)]
    pub shutdown: Shutdown,
    /// Order of stop and start in a planned move.
    #[serde(default)]
    pub handover: Handover,
    /// Where it may run.
    #[serde(default)]
    pub placement: PlacementRules,
    /// Overrides the scope's exclusivity.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub exclusivity: Option<Exclusivity>,
    /// For people and filters.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub labels: Labels,
}

/// See [`ChildSpec::without_defaults`].
#[derive(Serialize)]
struct ShortSpec<'a> {
    id: &'a ChildId,
    kind: &'a Kind,
    args: &'a Args,
    #[serde(skip_serializing_if = "is_default::<Restart>")]
    restart: &'a Restart,
    #[serde(skip_serializing_if = "is_default::<Shutdown>")]
    shutdown: &'a Shutdown,
    #[serde(skip_serializing_if = "is_default::<Handover>")]
    handover: &'a Handover,
    #[serde(skip_serializing_if = "is_default::<PlacementRules>")]
    placement: &'a PlacementRules,
    #[serde(skip_serializing_if = "Option::is_none")]
    exclusivity: Option<Exclusivity>,
    #[serde(skip_serializing_if = "Labels::is_empty")]
    labels: &'a Labels,
}

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

impl ChildSpec {
    /// A permanent child of `kind` with default settings.
    pub fn of_kind(id: ChildId, kind: Kind, args: Args) -> Self {
        Self {
            id,
            kind,
            args,
            restart: Restart::default(),
            shutdown: Shutdown::default(),
            handover: Handover::default(),
            placement: PlacementRules::default(),
            exclusivity: None,
            labels: Labels::new(),
        }
    }

    /// The spec, to be written without the fields that have their default: a third of the bytes, for a plain one.
    /// From JSON, and other formats that name their fields, it is read as the same spec.
    pub fn without_defaults(&self) -> impl Serialize {
        let Self { id, kind, args, restart, shutdown, handover, placement, exclusivity, labels } =
            self;
        let exclusivity = *exclusivity;
        ShortSpec { id, kind, args, restart, shutdown, handover, placement, exclusivity, labels }
    }

    /// Sets when the child is started again.
    #[must_use]
    pub fn restart(mut self, restart: Restart) -> Self {
        self.restart = restart;
        self
    }

    /// Sets how long the child may take to stop.
    #[must_use]
    pub fn shutdown(mut self, shutdown: Shutdown) -> Self {
        self.shutdown = shutdown;
        self
    }

    /// Sets the order of stop and start in a planned move.
    #[must_use]
    pub fn handover(mut self, handover: Handover) -> Self {
        self.handover = handover;
        self
    }

    /// Demands a label of the member that runs the child.
    #[must_use]
    pub fn require(mut self, label: impl Into<String>, value: impl Into<String>) -> Self {
        self.placement.require.insert(label.into(), value.into());
        self
    }

    /// Overrides the scope's exclusivity for this child.
    #[must_use]
    pub fn exclusivity(mut self, exclusivity: Exclusivity) -> Self {
        self.exclusivity = Some(exclusivity);
        self
    }

    /// Adds a label for people and filters.
    #[must_use]
    pub fn label(mut self, label: impl Into<String>, value: impl Into<String>) -> Self {
        self.labels.insert(label.into(), value.into());
        self
    }

    /// Checks the spec against the [`limits`].
    ///
    /// # Errors
    /// The first limit that it breaks.
    pub fn validate(&self) -> Result<(), SpecError> {
        let len = self.args.as_json().len();
        if len > limits::ARGS_BYTES {
            return Err(SpecError::ArgsTooLong { len, max: limits::ARGS_BYTES });
        }
        if let Some(depth) = self.args.excessive_depth() {
            return Err(SpecError::ArgsTooDeep { depth, max: limits::ARGS_DEPTH });
        }
        check_labels("labels", &self.labels)?;
        check_labels("required labels", &self.placement.require)?;
        if self.shutdown == Shutdown::Grace(Duration::ZERO) {
            return Err(SpecError::ZeroGrace);
        }
        if let Shutdown::Grace(grace) = self.shutdown
            && grace > limits::GRACE
        {
            return Err(SpecError::GraceTooLong { grace, max: limits::GRACE });
        }
        self.exclusivity.map_or(Ok(()), |exclusivity| self.fits(exclusivity))
    }

    /// Checks what only some modes forbid, `exclusivity` being the child's own or its scope's.
    ///
    /// # Errors
    /// What the mode forbids.
    pub fn fits(&self, exclusivity: Exclusivity) -> Result<(), SpecError> {
        if exclusivity == Exclusivity::Available {
            return Ok(());
        }
        if self.handover == Handover::StartFirst {
            return Err(SpecError::StartFirstNotAllowed { exclusivity });
        }
        // Others count on its end within its grace (R17); of a strict one the lease is the bound.
        if self.shutdown == Shutdown::Unbounded && exclusivity != Exclusivity::Strict {
            return Err(SpecError::UnboundedNotAllowed { exclusivity });
        }
        Ok(())
    }
}

/// Checks labels of a child or member against the [`limits`].
///
/// # Errors
/// The first limit that they break.
pub fn check_labels(what: &'static str, labels: &Labels) -> Result<(), SpecError> {
    if labels.len() > limits::LABELS {
        return Err(SpecError::TooManyLabels { what, count: labels.len(), max: limits::LABELS });
    }
    for (label, value) in labels {
        check_text("label", label, limits::LABEL_BYTES)?;
        if !value.is_empty() {
            check_text("label value", value, limits::LABEL_BYTES)?;
        }
    }
    Ok(())
}

/// Whether a JSON text may be read as something else, or not at all: `serde_json` gives keys of its own a meaning.
pub(crate) fn may_be_misread(json: &str) -> bool {
    json.contains('$') && json.contains("$serde_json::")
}

/// How deeply a JSON text is nested, where that is above `max`.
fn excessive_depth(json: &str, max: usize) -> Option<usize> {
    if json.len() <= 2 * max {
        return None;
    }
    let (mut depth, mut deepest, mut is_quoted) = (0_usize, 0, false);
    let mut bytes = json.bytes();
    while let Some(byte) = bytes.next() {
        match byte {
            b'"' => is_quoted = !is_quoted,
            b'\\' => drop(bytes.next()),
            b'[' | b'{' if !is_quoted => {
                depth += 1;
                deepest = deepest.max(depth);
            }
            b']' | b'}' if !is_quoted => depth = depth.saturating_sub(1),
            _ => {}
        }
    }
    (deepest > max).then_some(deepest)
}

/// `value` with sorted keys and no white space, whatever map type `serde_json` was built with.
fn canonical_json(value: &Value) -> String {
    // Values have a JSON form.
    serde_json::to_string(&Sorted(value)).unwrap_or_default()
}

struct Sorted<'a>(&'a Value);

impl Serialize for Sorted<'_> {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self.0 {
            Value::Object(map) => {
                let mut fields: Vec<_> = map.iter().map(|(key, it)| (key, Self(it))).collect();
                fields.sort_unstable_by_key(|(key, _)| *key);
                serializer.collect_map(fields)
            }
            Value::Array(items) => serializer.collect_seq(items.iter().map(Self)),
            Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => {
                self.0.serialize(serializer)
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn spec() -> ChildSpec {
        ChildSpec::of_kind(
            ChildId::new("a").unwrap(),
            Kind::new("k").unwrap(),
            Args::from_value(&json!({"b": 1, "a": [true, null]})),
        )
    }

    #[test]
    fn equal_args_are_equal_whatever_the_order_of_keys() {
        let mut other = spec();
        other.args = Args::from_value(&serde_json::from_str(r#"{"a":[true,null],"b":1}"#).unwrap());
        assert_eq!(spec(), other);
        other.args = Args::from_value(&json!({"b": 2}));
        assert_ne!(spec(), other);
    }

    #[test]
    fn spec_survives_its_json_form() {
        let spec = spec().label("team", "net").require("disk", "v7").restart(Restart::Temporary);
        let text = serde_json::to_string(&spec).unwrap();
        assert_eq!(serde_json::from_str::<ChildSpec>(&text).unwrap(), spec);
    }

    #[test]
    fn numbers_in_args_come_back_to_the_last_digit() {
        for number in [0.1 + 0.2, 1.7e-310, 122.416_294_033_786_58, 1e23] {
            let mut spec = spec();
            spec.args = Args::from_value(&json!(number));
            let text = serde_json::to_string(&spec).unwrap();
            assert_eq!(serde_json::from_str::<ChildSpec>(&text).unwrap(), spec);
        }
    }

    #[test]
    fn brackets_in_texts_and_side_by_side_are_no_depth() {
        let brackets = format!("\\\"{}\\", "[{".repeat(200));
        let args = json!([brackets, brackets, vec![json!({"a": []}); 200]]);
        assert_eq!(ChildSpec { args: Args::from_value(&args), ..spec() }.validate(), Ok(()));
    }

    #[test]
    fn limits_of_r26_are_checked() {
        let mut long = spec();
        long.args = Args::from_value(&json!("x".repeat(limits::ARGS_BYTES)));
        assert!(matches!(long.validate(), Err(SpecError::ArgsTooLong { .. })));
        let mut many = spec();
        for n in 0..17 {
            many = many.label(format!("l{n}"), "v");
        }
        assert!(matches!(many.validate(), Err(SpecError::TooManyLabels { .. })));
        assert!(spec().label("l", "v".repeat(129)).validate().is_err());
        let both = spec().handover(Handover::StartFirst).exclusivity(Exclusivity::Strict);
        assert!(matches!(both.validate(), Err(SpecError::StartFirstNotAllowed { .. })));
        assert_eq!(spec().validate(), Ok(()));
    }
}
