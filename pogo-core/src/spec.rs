//! Child specs: the data from which any member can start a child.

use std::{
    collections::BTreeMap, fmt, marker::PhantomData, num::NonZeroU32, sync::Arc, time::Duration,
};

use serde::{Deserialize, Serialize, de::DeserializeOwned};
use serde_json::Value;

use crate::id::{ChildId, IdError, Kind, check_text};
use crate::id_string::Text;
pub use crate::placement::rules::PlacementRules;

/// Size limits. Input that exceeds a limit is rejected without effect, and the error states both
/// the size and the limit.
pub mod limits {
    /// Maximum length of a child id, in UTF-8 bytes.
    pub const ID_BYTES: usize = 256;
    /// Maximum length of a kind name, in UTF-8 bytes.
    pub const KIND_BYTES: usize = 64;
    /// Maximum length of a member name, in UTF-8 bytes.
    pub const MEMBER_BYTES: usize = 128;
    /// Maximum length of a cluster name, in UTF-8 bytes.
    pub const CLUSTER_BYTES: usize = 64;
    /// Maximum length of a scope name, in UTF-8 bytes.
    pub const SCOPE_BYTES: usize = 64;
    /// Maximum length of a set name, in UTF-8 bytes.
    pub const SET_BYTES: usize = 128;
    /// Maximum number of children in a list with a revision. One record holds 16 bytes for each.
    pub const SET_CHILDREN: usize = 50_000;
    /// Maximum length of a member's application version, in UTF-8 bytes.
    pub const VERSION_BYTES: usize = 128;
    /// Maximum size of a child's arguments, in bytes of canonical JSON.
    pub const ARGS_BYTES: usize = 64 * 1024;
    /// Maximum nesting depth of arguments. Members parse JSON to a depth of 127, and the enclosing
    /// record uses two levels.
    pub const ARGS_DEPTH: usize = 125;
    /// Maximum nesting depth of an application-defined status. Responses and events add further
    /// levels around it.
    pub const FINDING_DEPTH: usize = 100;
    /// Maximum number of labels on a child or member.
    pub const LABELS: usize = 16;
    /// Maximum length of a label key or value, in bytes.
    pub const LABEL_BYTES: usize = 128;
    /// Maximum size of handed-over state or a checkpoint, in bytes.
    pub const STATE_BYTES: usize = 1024 * 1024;
    /// Maximum size of an application-defined status, in bytes of canonical JSON. It is sent to
    /// every member.
    pub const FINDING_BYTES: usize = 1024;
    /// Maximum length of a child's endpoint, in bytes. It is sent to every member.
    pub const ENDPOINT_BYTES: usize = 2 * 1024;
    /// Maximum size of a call's request or reply, in bytes of JSON.
    pub const CALL_BYTES: usize = 1024 * 1024;
    /// Maximum number of queued calls per child. Further calls fail as busy.
    pub const CALLS_WAITING: usize = 1024;
    /// Maximum total size of queued calls from other members, in bytes per child.
    pub const CALL_BYTES_WAITING: usize = 16 * 1024 * 1024;
    /// Maximum number of calls in flight from one member to another.
    pub const CALLS_OPEN: usize = 16 * 1024;
    /// Maximum grace period: 584 years, the range of a timestamp. Use `Shutdown::Unbounded` to wait
    /// indefinitely.
    pub const GRACE: std::time::Duration = std::time::Duration::from_nanos(u64::MAX);
}

/// Labels of a child or a member.
pub type Labels = BTreeMap<String, String>;

/// A spec exceeds one of the [`limits`] or has conflicting settings. Nothing was changed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum SpecError {
    /// An id, kind or label is invalid.
    #[error(transparent)]
    Id(#[from] IdError),
    /// The arguments are too long as canonical JSON.
    #[error("args have {len} bytes as JSON, at most {max} are allowed")]
    ArgsTooLong {
        /// The size of the arguments in bytes.
        len: usize,
        /// The limit in bytes.
        max: usize,
    },
    /// The arguments are nested too deeply for members to read them.
    #[error("args are nested {depth} deep, at most {max} are allowed")]
    ArgsTooDeep {
        /// The nesting depth of the arguments.
        depth: usize,
        /// The maximum allowed.
        max: usize,
    },
    /// The arguments cannot be written as JSON.
    #[error("args cannot be written as JSON: {reason}")]
    ArgsNotJson {
        /// The serializer's error message.
        reason: String,
    },
    /// More labels than allowed.
    #[error("{count} {what}, at most {max} are allowed")]
    TooManyLabels {
        /// The name of the label set.
        what: &'static str,
        /// The number of labels.
        count: usize,
        /// The maximum allowed.
        max: usize,
    },
    /// A start-first handover would run two instances, which this exclusivity mode forbids.
    #[error("start-first handover runs two instances for a moment, which {exclusivity} forbids")]
    StartFirstNotAllowed {
        /// The exclusivity mode that forbids this setting.
        exclusivity: Exclusivity,
    },
    /// This mode needs a bounded shutdown, because other members wait out the grace period before
    /// they take over.
    #[error("an unbounded shutdown is not allowed with {exclusivity}; set a grace period")]
    UnboundedNotAllowed {
        /// The exclusivity mode that forbids this setting.
        exclusivity: Exclusivity,
    },
    /// The grace period is zero. Use `Shutdown::Immediate` instead.
    #[error("the grace period must not be zero; use `Immediate` to abort without waiting")]
    ZeroGrace,
    /// The grace period exceeds [`limits::GRACE`].
    #[error("grace period of {} s is above the limit of {} s; use `Unbounded` to wait indefinitely", grace.as_secs(), max.as_secs())]
    GraceTooLong {
        /// The requested grace period.
        grace: Duration,
        /// The maximum allowed.
        max: Duration,
    },
    /// The placement rules contradict each other or those of the child's group.
    #[error("conflicting placement rules: {reason}")]
    Placement {
        /// A description of the conflict.
        reason: String,
    },
}

/// Determines whether a child is restarted after it exits.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Restart {
    /// Always restart the child.
    #[default]
    Permanent,
    /// Restart the child only after a failure. A normal exit is final for the whole cluster.
    Transient,
    /// Never restart the child. Any exit is final for the whole cluster.
    Temporary,
}

/// How long a child may take to stop.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
#[non_exhaustive]
pub enum Shutdown {
    /// Ask the child to stop, and abort it after this grace period.
    Grace(Duration),
    /// Abort the child immediately.
    Immediate,
    /// Ask the child to stop, and wait indefinitely.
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

/// The guarantee against duplicate instances of a child.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
#[non_exhaustive]
pub enum Exclusivity {
    /// One instance in a connected cluster, and one on each side of a network partition.
    #[default]
    Available,
    /// One instance, which runs only in a group of at least `size` connected members. A member that
    /// loses the quorum stops its instance before another takes over.
    Quorum {
        /// The quorum size, including the member that runs the child. It must be a majority of all
        /// members.
        size: NonZeroU32,
    },
    /// At most one instance, enforced by a lease-backed lock with a fencing token.
    Strict,
    /// Never two instances, in the mode that the backend supports. Pogo chooses that mode when it stores the spec:
    ///
    /// | Backend | Mode |
    /// |---|---|
    /// | One that supports strict mode, such as etcd, or one Redis server that syncs each write | [`Strict`](Self::Strict) |
    /// | Gossip or libp2p with `quorum=N` | [`Quorum`](Self::Quorum), with the voters' size. Only voters run the child |
    /// | Any other | The spec is refused |
    ///
    /// The child follows a change of `quorum=N`, and a restore into another backend. It may have no fencing token, so
    /// code that needs one must use `Strict`.
    Singleton,
}

impl fmt::Display for Exclusivity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Available => f.write_str("available"),
            Self::Quorum { size } => write!(f, "quorum of {size}"),
            Self::Strict => f.write_str("strict"),
            Self::Singleton => f.write_str("singleton"),
        }
    }
}

// The rules are R25 and R39.
/// The mode of a stored singleton, or of an entity whose spec names none.
///
/// It is not part of what the user has specified, so all values are equal.
#[derive(Debug, Clone, Copy, Default, Eq)]
#[doc(hidden)]
pub struct Resolution(pub(crate) Option<Exclusivity>);

impl PartialEq for Resolution {
    fn eq(&self, _other: &Self) -> bool {
        true
    }
}

/// A child's arguments, as canonical JSON: sorted keys, no white space.
#[derive(Clone, PartialEq, Eq, Hash)]
pub struct Args(Text);

impl Args {
    /// Serializes `args` as canonical JSON.
    ///
    /// # Errors
    /// Returns [`SpecError::ArgsNotJson`] if serialization fails.
    pub fn new<A: Serialize + ?Sized>(args: &A) -> Result<Self, SpecError> {
        let value = serde_json::to_value(args)
            .map_err(|error| SpecError::ArgsNotJson { reason: error.to_string() })?;
        Ok(Self::from_value(&value))
    }

    /// Creates arguments from a JSON value.
    pub fn from_value(value: &Value) -> Self {
        Self(canonical_json(value).as_str().into())
    }

    /// Returns the canonical JSON text.
    pub fn as_json(&self) -> &str {
        &self.0
    }

    /// Returns the nesting depth if it exceeds [`limits::ARGS_DEPTH`].
    pub(crate) fn excessive_depth(&self) -> Option<usize> {
        excessive_depth(&self.0, limits::ARGS_DEPTH)
    }

    /// Deserializes the arguments.
    ///
    /// # Errors
    /// Fails if the JSON does not match `A`.
    pub fn decode<A: DeserializeOwned>(&self) -> Result<A, serde_json::Error> {
        serde_json::from_str(&self.0)
    }

    /// Returns the string value of a top-level field.
    pub(crate) fn text(&self, field: &str) -> Option<String> {
        let args: Value = self.decode().ok()?;
        args.get(field)?.as_str().map(str::to_owned)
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

/// An application-defined status published by a child. It can be any JSON value, and is stored with
/// sorted keys and no white space.
#[derive(Clone, PartialEq, Eq, Hash)]
#[doc(alias = "Finding")]
pub struct AppStatus(Arc<str>);

/// An application-defined status was rejected. The previous status is unchanged.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum AppStatusError {
    /// The status exceeds [`limits::FINDING_BYTES`].
    #[error("the published status has {len} bytes as JSON, at most {max} are allowed")]
    TooLong {
        /// The size of the status in bytes.
        len: usize,
        /// The limit in bytes.
        max: usize,
    },
    /// The status exceeds [`limits::FINDING_DEPTH`].
    #[error("the published status is nested {depth} deep, at most {max} are allowed")]
    TooDeep {
        /// The nesting depth of the status.
        depth: usize,
        /// The maximum allowed.
        max: usize,
    },
    /// The status cannot be serialized as JSON, or contains a key that `serde_json` reserves.
    #[error("the published status cannot be written as JSON: {reason}")]
    NotJson {
        /// A description of the problem.
        reason: String,
    },
}

impl AppStatus {
    /// Serializes `app_status` as canonical JSON.
    ///
    /// # Errors
    /// Returns [`AppStatusError`] if it exceeds a limit or cannot be serialized.
    pub fn new<F: Serialize + ?Sized>(app_status: &F) -> Result<Self, AppStatusError> {
        let value = serde_json::to_value(app_status)
            .map_err(|error| AppStatusError::NotJson { reason: error.to_string() })?;
        let app_status = Self::of(&value)?;

        let max = limits::FINDING_DEPTH;
        if let Some(depth) = excessive_depth(&app_status.0, max) {
            return Err(AppStatusError::TooDeep { depth, max });
        }

        // Other members would fail to decode the whole report and assume that the child is not
        // running.
        if may_be_misread(&app_status.0) && app_status.decode::<Value>().ok() != Some(value) {
            let reason = "it has a key that serde_json reserves".to_owned();
            return Err(AppStatusError::NotJson { reason });
        }

        Ok(app_status)
    }

    /// Checks the size but not the depth, so that a received report is never rejected for depth
    /// alone.
    fn of(value: &Value) -> Result<Self, AppStatusError> {
        let text = canonical_json(value);
        if text.len() > limits::FINDING_BYTES {
            return Err(AppStatusError::TooLong { len: text.len(), max: limits::FINDING_BYTES });
        }
        Ok(Self(text.into()))
    }

    /// Returns the canonical JSON text.
    pub fn as_json(&self) -> &str {
        &self.0
    }

    /// Deserializes the status.
    ///
    /// # Errors
    /// Fails if the JSON does not match `F`.
    pub fn decode<F: DeserializeOwned>(&self) -> Result<F, serde_json::Error> {
        serde_json::from_str(&self.0)
    }
}

impl fmt::Debug for AppStatus {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// Serializes as a JSON value in human-readable formats, and as a string in binary formats.
impl Serialize for AppStatus {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        if !serializer.is_human_readable() {
            return serializer.serialize_str(&self.0);
        }
        let value: Value = serde_json::from_str(&self.0).map_err(serde::ser::Error::custom)?;
        value.serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for AppStatus {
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
/// Create one with [`ChildSpec::of_kind`], or [`ChildSpec::new`] for a typed child. The supervisor
/// checks it against the [`limits`] when it is submitted.
///
/// Always write `ChildSpec` without the parameter `R`, which only `new` needs.
///
/// # Examples
/// ```
/// use std::time::Duration;
/// # use pogo_core::id::{ChildId, Kind};
/// # use pogo_core::spec::{Args, ChildSpec, Restart, Shutdown};
///
/// let args = Args::new("orders.csv")?;
/// let spec = ChildSpec::of_kind(ChildId::new("import/orders")?, Kind::new("import")?, args)
///     .restart(Restart::Transient)
///     .shutdown(Shutdown::Grace(Duration::from_secs(30)))
///     .require("disk", "ssd");
/// spec.validate()?;
/// # Ok::<(), pogo_core::spec::SpecError>(())
/// ```
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
#[non_exhaustive]
pub struct ChildSpec<R = Resolution> {
    /// The child's id, unique within the scope.
    pub id: ChildId,
    /// The name of the registered implementation that runs the child.
    pub kind: Kind,
    /// The arguments passed to the child.
    pub args: Args,
    /// Whether the child is restarted after it exits.
    #[serde(default)]
    pub restart: Restart,
    /// How long the child may take to stop.
    #[serde(default)]
    pub shutdown: Shutdown,
    /// Order of stop and start in a planned move.
    #[serde(default)]
    pub handover: Handover,
    /// Constraints on which members may run the child.
    #[serde(default)]
    pub placement: PlacementRules,
    /// Overrides the scope's exclusivity.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub exclusivity: Option<Exclusivity>,
    /// Labels for display and filtering. Only the one that holds the [cost](Self::cost) affects placement.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub labels: Labels,
    #[serde(skip)]
    pub(crate) resolution: R,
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

/// Gives [`ChildSpec::new`] the name and the arguments of a type that implements `Child`.
///
/// That trait is in `pogo-runtime`, which this crate cannot name. The orphan rule lets the runtime implement this trait for every
/// `PhantomData<C>`, provided that `R` is one of its own types. The compiler infers `R`, because there is only one implementation.
#[diagnostic::on_unimplemented(message = "`ChildSpec::new` needs a type that implements `Child`")]
pub trait TypedKind<R> {
    /// The name of the kind.
    const KIND: &'static str;

    /// The arguments of one child.
    type Args: Serialize;
}

// A second parameter of `new` would force each caller to write `new::<C, _>`. A parameter of the type can be omitted.
impl<R> ChildSpec<R> {
    /// Creates a spec for a permanent child of kind `C`, with default settings and the id
    /// `<kind>/<name>`. `C` must implement `Child`, and `args` has the type `C::Args`.
    ///
    /// # Errors
    /// Returns [`SpecError`] if the id violates the [`limits`] or the
    /// arguments cannot be serialized as JSON.
    pub fn new<C>(
        name: impl fmt::Display,
        args: &<PhantomData<C> as TypedKind<R>>::Args,
    ) -> Result<ChildSpec, SpecError>
    where
        PhantomData<C>: TypedKind<R>,
    {
        let kind = <PhantomData<C> as TypedKind<R>>::KIND;
        let id = ChildId::new(format!("{kind}/{name}"))?;
        Ok(ChildSpec::of_kind(id, Kind::new(kind)?, Args::new(args)?))
    }
}

impl ChildSpec {
    /// Creates a spec for a permanent child of `kind` with default settings.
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
            resolution: Resolution::default(),
        }
    }

    /// Returns a view that serializes without default-valued fields, which shrinks a simple spec to
    /// a third. In self-describing formats such as JSON, it deserializes to the same spec.
    pub fn without_defaults(&self) -> impl Serialize {
        let Self {
            id,
            kind,
            args,
            restart,
            shutdown,
            handover,
            placement,
            exclusivity,
            labels,
            resolution: _,
        } = self;
        let exclusivity = *exclusivity;
        ShortSpec { id, kind, args, restart, shutdown, handover, placement, exclusivity, labels }
    }

    /// Sets whether the child is restarted after it exits.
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

    /// Restricts the child to members that have this label.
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

    /// Adds a label for display and filtering.
    #[must_use]
    pub fn label(mut self, label: impl Into<String>, value: impl Into<String>) -> Self {
        self.labels.insert(label.into(), value.into());
        self
    }

    /// Returns the mode in which the child runs, or `None` if that is the scope's default.
    ///
    /// If the cluster has stored this spec, the result is the mode that [`Exclusivity::Singleton`] has resolved to.
    /// For an entity whose spec names no mode, it is the mode of its kind.
    pub fn resolved_exclusivity(&self) -> Option<Exclusivity> {
        if self.needs_resolution() {
            self.resolution.0.or(self.exclusivity)
        } else {
            self.exclusivity
        }
    }

    /// Returns whether the spec leaves its mode to the cluster.
    pub(crate) fn needs_resolution(&self) -> bool {
        self.exclusivity.is_none() || self.is_singleton()
    }

    /// Returns whether the spec names the mode [`Exclusivity::Singleton`].
    #[doc(hidden)]
    pub fn is_singleton(&self) -> bool {
        self.exclusivity == Some(Exclusivity::Singleton)
    }

    /// Returns whether the specs differ in their labels or grace period, and in nothing else.
    pub(crate) fn differs_only_in_labels_or_grace(&self, other: &Self) -> bool {
        self != other
            && *self
                == Self { labels: self.labels.clone(), shutdown: self.shutdown, ..other.clone() }
    }

    /// Checks the spec against the [`limits`].
    ///
    /// # Errors
    /// Returns the first violation found.
    pub fn validate(&self) -> Result<(), SpecError> {
        let len = self.args.as_json().len();
        if len > limits::ARGS_BYTES {
            return Err(SpecError::ArgsTooLong { len, max: limits::ARGS_BYTES });
        }
        if let Some(depth) = self.args.excessive_depth() {
            return Err(SpecError::ArgsTooDeep { depth, max: limits::ARGS_DEPTH });
        }

        check_labels("labels", &self.labels)?;
        self.placement.validate()?;

        if self.shutdown == Shutdown::Grace(Duration::ZERO) {
            return Err(SpecError::ZeroGrace);
        }
        if let Shutdown::Grace(grace) = self.shutdown
            && grace > limits::GRACE
        {
            return Err(SpecError::GraceTooLong { grace, max: limits::GRACE });
        }

        match self.exclusivity {
            Some(exclusivity) => self.fits(exclusivity),
            None => Ok(()),
        }
    }

    /// Checks that the spec is compatible with `exclusivity`, which is the child's mode or the
    /// scope's default.
    ///
    /// # Errors
    /// Fails if the mode forbids the spec's handover or shutdown setting.
    pub fn fits(&self, exclusivity: Exclusivity) -> Result<(), SpecError> {
        if exclusivity == Exclusivity::Available {
            return Ok(());
        }

        if self.handover == Handover::StartFirst {
            return Err(SpecError::StartFirstNotAllowed { exclusivity });
        }

        // In quorum mode, a successor waits out the grace period (R17). In strict mode, the lease
        // is the bound.
        if self.shutdown == Shutdown::Unbounded && exclusivity != Exclusivity::Strict {
            return Err(SpecError::UnboundedNotAllowed { exclusivity });
        }
        Ok(())
    }
}

/// Checks the labels of a child or member against the [`limits`].
///
/// # Errors
/// Returns the first violation found.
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

/// Returns whether the JSON may contain a key that `serde_json` reserves and parses specially.
pub(crate) fn may_be_misread(json: &str) -> bool {
    json.contains('$') && json.contains("$serde_json::")
}

/// Returns the nesting depth of `json` if it exceeds `max`.
fn excessive_depth(json: &str, max: usize) -> Option<usize> {
    // Each level takes two brackets, so a short text cannot exceed the limit.
    if json.len() <= 2 * max {
        return None;
    }

    let mut depth = 0_usize;
    let mut deepest = 0;
    let mut is_quoted = false;
    let mut bytes = json.bytes();
    while let Some(byte) = bytes.next() {
        match byte {
            b'"' => is_quoted = !is_quoted,
            // An escaped quote does not end the string.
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

/// Serializes `value` with sorted keys and no white space, regardless of `serde_json` features.
fn canonical_json(value: &Value) -> String {
    // Serializing a `Value` cannot fail.
    serde_json::to_string(&Sorted(value)).unwrap_or_default()
}

struct Sorted<'a>(&'a Value);

impl Serialize for Sorted<'_> {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self.0 {
            Value::Object(map) => {
                let mut fields: Vec<_> =
                    map.iter().map(|(key, value)| (key, Self(value))).collect();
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
    fn spec_round_trips_through_json() {
        let spec = spec().label("team", "net").require("disk", "v7").restart(Restart::Temporary);
        let text = serde_json::to_string(&spec).unwrap();
        assert_eq!(serde_json::from_str::<ChildSpec>(&text).unwrap(), spec);
    }

    #[test]
    fn numbers_in_args_round_trip_exactly() {
        for number in [0.1 + 0.2, 1.7e-310, 122.416_294_033_786_58, 1e23] {
            let mut spec = spec();
            spec.args = Args::from_value(&json!(number));
            let text = serde_json::to_string(&spec).unwrap();
            assert_eq!(serde_json::from_str::<ChildSpec>(&text).unwrap(), spec);
        }
    }

    #[test]
    fn quoted_and_sibling_brackets_do_not_add_depth() {
        let brackets = format!("\\\"{}\\", "[{".repeat(200));
        let args = json!([brackets, brackets, vec![json!({"a": []}); 200]]);
        assert_eq!(ChildSpec { args: Args::from_value(&args), ..spec() }.validate(), Ok(()));
    }

    #[test]
    fn validate_enforces_limits() {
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
