//! Settings of a node.

use std::{
    collections::{BTreeMap, BTreeSet},
    num::NonZeroU32,
    time::Duration,
};

use crate::{
    id::{Kind, SetName},
    membership::{Capabilities, Guarantee, MemberMetadata},
    node::AllowList,
    placement::MaxLoad,
    spec::{ChildSpec, Exclusivity},
};

/// The default of [`Config::retention`].
pub(in crate::node) const DEFAULT_RETENTION: Duration = Duration::from_hours(24);

/// The settings of a node.
#[derive(Debug, Clone)]
#[non_exhaustive]
#[expect(clippy::struct_excessive_bools, reason = "the settings are independent")]
pub struct Config {
    /// The kinds, labels and weight that this member publishes for placement.
    pub metadata: MemberMetadata,
    /// The allow-lists that this member publishes, by kind.
    pub allow_lists: BTreeMap<Kind, AllowList>,
    /// The URL of this member's HTTP API.
    pub http: Option<String>,
    /// The exclusivity mode of children whose spec sets none.
    pub exclusivity: Exclusivity,
    /// Whether strict children may use claims (locks) that are not linearizable.
    pub accept_best_effort_claims: bool,
    /// The number of members that must have been visible together before any child starts (R12).
    pub min_members: NonZeroU32,
    /// Backoff and quarantine for failing children (R11).
    pub restart: RestartPolicy,
    /// The maximum number of concurrent planned moves to this member. A move lasts until the successor is ready (R7).
    pub max_moves: NonZeroU32,
    /// The kinds that limit how many of their runs are between launch and readiness on this member (R52).
    pub max_starts: BTreeMap<Kind, NonZeroU32>,
    /// The kinds whose children take turns to restart when a list changes their specs (R54).
    pub paced_kinds: BTreeSet<Kind>,
    /// Whether a move to this member waits for [`Output::CheckChild`](crate::node::Output::CheckChild).
    /// Enable this only if the driver responds to that output, as a supervisor does.
    pub check_moves: bool,
    /// Whether a move from this member waits for [`Output::AwaitRequests`](crate::node::Output::AwaitRequests).
    /// Enable this only if the driver responds to that output, as a supervisor does.
    pub await_requests: bool,
    /// The bound on each member's load. The lowest bound in the cluster applies (R21).
    pub max_load: Option<MaxLoad>,
    /// How long after a member's departure no child moves just to fill an underloaded member (R21).
    pub rebalance_delay: Duration,
    /// How long to wait for a crashed member to return before taking over its children (R14).
    pub failover_delay: Duration,
    /// The interval between full reconciliation passes.
    pub sync_interval: Duration,
    /// How long a child may take to become ready (R10).
    pub start_timeout: Duration,
    /// How long to wait for the new owner to take over a released child (R7).
    pub handover_timeout: Duration,
    /// Overrides the backend's limit on waiting for views to agree after a member joins (R6).
    pub view_settle: Option<Duration>,
    /// How long a client request is retried. For a queued request, this counts from its last
    /// progress (R3).
    pub request_timeout: Duration,
    /// How long the records of a stopped or finished child are kept.
    pub retention: Duration,
    /// How many bytes of state this member keeps for its idle and paused children, to write back to a store (R32).
    pub idle_state_budget: usize,
    /// The kinds that override what their children do if a checkpoint is missing (R9).
    pub missing_state: BTreeMap<Kind, MissingState>,
    /// The digest of the list that this member declares for each set (R36).
    pub declared_lists: BTreeMap<SetName, u64>,
    /// The kinds of entities that this member runs (R38).
    pub entities: BTreeMap<Kind, EntityMode>,
    /// The kinds that this member runs in shards. Their ids are reserved even before the shards exist (R45).
    pub sharded_kinds: BTreeSet<Kind>,
    /// For each of these kinds, the argument that makes a child strict on a store, unless its spec names a mode (R25).
    pub strict_arguments: BTreeMap<Kind, &'static str>,
    /// Whether `exclusivity` was `Singleton` until the first join resolved it.
    pub(crate) has_resolved_default: bool,
    /// Whether this member remains `Joining` until [`Input::ChecksPassed`](crate::node::Input::ChecksPassed) (R13).
    pub awaits_checks: bool,
    /// The version of Pogo that this member publishes. A simulated node has none, so a release changes no seed's run.
    pub pogo_version: Option<&'static str>,
}

/// What a kind of entity requires if members cannot reach each other.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum Consistency {
    /// The entity is linearizable on a store, and on gossip or libp2p with `quorum=N`. Otherwise its state can fork,
    /// and the log and `pogo status` say so.
    #[default]
    Deployment,
    /// Like `Deployment`, but a member on which the state could fork refuses to start, unless it has `POGO_ACCEPT_LOSS=yes`.
    Linearizable,
    /// Reads can be outdated. On gossip and libp2p, an isolated instance also accepts writes, and its state can fork.
    ///
    /// This suits presence, but not rate limits. On a store, writes and wakes still need the store. If the builder sets
    /// [`Exclusivity::Singleton`], an isolated instance stops like any other singleton.
    Available,
}

/// What the code of an entity says about its mode.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct EntityMode {
    /// The value of `Entity::CONSISTENCY`.
    pub consistency: Consistency,
    /// The mode that `Entity::configure` names.
    pub exclusivity: Option<Exclusivity>,
}

/// What a child does if it has had a checkpoint and none can be found, for example after a store has lost data.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum MissingState {
    /// The child waits until a snapshot is restored or an operator lets it start empty. This is the default for
    /// strict and quorum children, and for linearizable entities.
    Wait,
    /// The child starts without state. This is the default for other available children.
    StartEmpty,
}

impl Default for Config {
    fn default() -> Self {
        Self {
            metadata: MemberMetadata::default(),
            allow_lists: BTreeMap::new(),
            http: None,
            exclusivity: Exclusivity::default(),
            accept_best_effort_claims: false,
            min_members: NonZeroU32::MIN,
            restart: RestartPolicy::default(),
            max_moves: NonZeroU32::MIN.saturating_add(255),
            max_starts: BTreeMap::new(),
            paced_kinds: BTreeSet::new(),
            check_moves: false,
            await_requests: false,
            max_load: None,
            rebalance_delay: Duration::from_secs(30),
            failover_delay: Duration::ZERO,
            sync_interval: Duration::from_secs(5),
            start_timeout: Duration::from_secs(30),
            handover_timeout: Duration::from_secs(10),
            view_settle: None,
            request_timeout: Duration::from_secs(5),
            retention: DEFAULT_RETENTION,
            idle_state_budget: 64_000_000,
            missing_state: BTreeMap::new(),
            declared_lists: BTreeMap::new(),
            entities: BTreeMap::new(),
            sharded_kinds: BTreeSet::new(),
            strict_arguments: BTreeMap::new(),
            has_resolved_default: false,
            awaits_checks: false,
            pogo_version: None,
        }
    }
}

/// Backoff and quarantine settings for failing children (R11).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct RestartPolicy {
    /// The number of restarts allowed within `window` before quarantine. `None` means no limit.
    pub intensity: Option<u32>,
    /// The period over which restarts are counted. A child that runs this long is healthy again.
    pub window: Duration,
    /// Delay before the first restart.
    pub first_delay: Duration,
    /// Longest delay between restarts.
    pub longest_delay: Duration,
    /// How long a child may keep failing before it is quarantined. `None` means no limit.
    pub patience: Option<Duration>,
    /// The interval between attempts during quarantine.
    pub quarantine_retry: Duration,
}

impl RestartPolicy {
    /// Returns a policy that quarantines a child after more than `restarts` restarts within
    /// `window`.
    pub const fn counting(restarts: u32, window: Duration) -> Self {
        Self {
            intensity: Some(restarts),
            window,
            first_delay: Duration::from_millis(100),
            longest_delay: Duration::from_secs(10),
            patience: None,
            quarantine_retry: Duration::from_secs(120),
        }
    }
}

impl Default for RestartPolicy {
    /// Quarantines a child only after ten minutes of failures, because most have a brief external
    /// cause.
    fn default() -> Self {
        Self {
            intensity: None,
            window: Duration::from_secs(60),
            first_delay: Duration::from_millis(100),
            longest_delay: Duration::from_secs(30),
            patience: Some(Duration::from_secs(600)),
            quarantine_retry: Duration::from_secs(120),
        }
    }
}

impl Config {
    /// Returns whether children of this kind answer only from state that is known to be current (R38).
    pub(in crate::node) fn is_gated(&self, kind: &Kind) -> bool {
        self.entities.get(kind).is_some_and(|it| it.consistency != Consistency::Available)
    }

    /// Returns the mode that the spec of an entity should name, if the cluster is configured with `quorum`.
    pub(crate) fn mode_of(
        &self,
        entity: EntityMode,
        quorum: Option<NonZeroU32>,
    ) -> Option<Exclusivity> {
        if self.is_singleton(entity.exclusivity) {
            return Some(quorum.map_or(Exclusivity::Strict, |size| Exclusivity::Quorum { size }));
        }
        let follows_backend = entity.consistency != Consistency::Available
            && self.exclusivity == Exclusivity::Available;
        let of_backend =
            quorum.filter(|_| follows_backend).map(|size| Exclusivity::Quorum { size });
        entity.exclusivity.or(of_backend)
    }

    /// Returns whether a new spec that names the mode `named` is that of a singleton.
    pub(crate) fn is_singleton(&self, named: Option<Exclusivity>) -> bool {
        let default =
            if self.has_resolved_default { Exclusivity::Singleton } else { self.exclusivity };
        named.unwrap_or(default) == Exclusivity::Singleton
    }

    /// Writes a default of `Singleton` into a new spec, because only a stored mode can change safely (R39).
    pub fn with_default_mode(&self, spec: ChildSpec) -> ChildSpec {
        if self.is_singleton(spec.exclusivity) {
            spec.exclusivity(Exclusivity::Singleton)
        } else {
            spec
        }
    }

    /// Returns whether a partition can fork the state of these entities.
    pub fn may_fork(&self, entity: EntityMode, backend: &Capabilities) -> bool {
        let mode = self.mode_of(entity, backend.quorum).unwrap_or(self.exclusivity);
        backend.compare_and_set == Guarantee::None && mode == Exclusivity::Available
    }

    pub(in crate::node) fn exclusivity_of(&self, spec: &ChildSpec) -> Exclusivity {
        spec.resolved_exclusivity().unwrap_or(self.exclusivity)
    }

    /// Returns what a child does if its checkpoint is missing (R9). A store makes a gated child linearizable in any mode.
    pub(in crate::node) fn on_missing_state(
        &self,
        spec: &ChildSpec,
        has_store: bool,
    ) -> MissingState {
        let has_one_history = self.exclusivity_of(spec) != Exclusivity::Available
            || (has_store && self.is_gated(&spec.kind));
        let default = if has_one_history { MissingState::Wait } else { MissingState::StartEmpty };
        self.missing_state.get(&spec.kind).copied().unwrap_or(default)
    }

    pub(in crate::node) fn is_strict(&self, spec: &ChildSpec) -> bool {
        matches!(self.exclusivity_of(spec), Exclusivity::Strict | Exclusivity::Singleton)
    }
}
