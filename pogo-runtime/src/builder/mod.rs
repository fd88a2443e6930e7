//! The supervisor builder. It validates all settings before it starts anything.
//!
//! This code runs in the task that calls `start`, and launches the [driver](super::driver).

mod admission;
mod compatibility;
mod durability;
mod early_start;
mod isolation;
pub(super) mod job;
mod jobs;
mod load;
mod non_voters;
mod worker_mode;

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    future::Future,
    marker::PhantomData,
    num::NonZeroU32,
    sync::Arc,
    time::Duration,
};

use pogo_backend::{Backend, Backends, Naming, SystemClock, is_loss_accepted};
use pogo_core::{
    id::{BootId, ClusterName, Kind, MemberName, Scope, check_text},
    membership::{Guarantee, Join, Membership, NameChoice, Role},
    node::{AllowList, Config, Consistency, RestartPolicy, is_long_enough_a_lease},
    placement::{MaxLoad, MaxLoadError},
    spec::{ChildSpec, Exclusivity, check_labels, limits},
};
use pogo_membership_memory as memory;
use serde::{Serialize, de::DeserializeOwned};
use tokio::runtime::Handle;
use tokio_util::sync::CancellationToken;

use self::{admission::Admission, job::Job};
use crate::{
    child::{
        context::ChildContext,
        definition::{Child, Exit},
        kinds::{Closure, Kinds, Runnable, Typed},
    },
    driver::{
        process_abort::AbortPolicy,
        requirements::Requirements,
        session::Joiner,
        startup::{Plan, launch, launch_on_current_runtime},
    },
    error::StartError,
    handle::{
        declared::DeclaredSet, entity_support::detached, stop_signal::are_signals_discarded,
        supervisor::Supervisor,
    },
    host::HostConfig,
    messages::command::Command,
    operations::{
        polled_list::{Configure, Poller},
        row_cost::RowCost,
    },
    primitives::paused_clock::PausedClock,
};

/// Configures and starts a [`Supervisor`]. Only a scope and a backend are required.
///
/// | Task | Method |
/// |---|---|
/// | Select the cluster | [`backend`](Self::backend) |
/// | Run a function once in the cluster | [`singleton`](Self::singleton) |
/// | Run a function once for each element of a list | [`tasks`](Self::tasks) for a fixed list, [`tasks_from`](Self::tasks_from) for a query |
/// | Give such functions their own settings | [`job`](Self::job), or [`configure`](Self::configure) by name |
/// | Change what happens to the tasks that a function spawns through tokio | [`isolate`](Self::isolate), [`share_runtime`](Self::share_runtime) |
/// | Place workers by their size, and pace their starts | [`cost_of`](Self::cost_of), [`max_starts`](Self::max_starts) |
/// | Register the code of a kind | [`kind`](Self::kind) for a type, [`kind_fn`](Self::kind_fn) for a function |
/// | Run a fixed list of specs | [`declare`](Self::declare) |
/// | Prevent duplicates during a partition | [`exclusivity`](Self::exclusivity) |
/// | Join | [`start`](Self::start) |
///
/// # Examples
/// ```
/// # use pogo_runtime::{ChildContext, MemoryOnly};
/// # type Supervisor = pogo_runtime::Supervisor<MemoryOnly>;
/// # async fn example() -> Result<(), Box<dyn std::error::Error>> {
/// let supervisor = Supervisor::builder("jobs")
///     .backend("memory://example")
///     .name("worker-1")
///     .label("zone", "eu")
///     .tasks("consumer", ["orders", "refunds"], |queue: String, cx: ChildContext| async move {
///         println!("consuming {queue}");
///         cx.stopping().await;
///         Ok(())
///     })
///     .start()
///     .await?;
/// # Ok(())
/// # }
/// ```
#[must_use]
#[expect(clippy::struct_excessive_bools, reason = "the settings are independent")]
pub struct Builder<B> {
    scope: String,
    cluster: Option<String>,
    name: Option<String>,
    source: Option<Source>,
    kinds: Vec<(String, Arc<dyn Runnable>)>,
    children: Vec<ChildSpec>,
    sets: BTreeMap<String, Vec<ChildSpec>>,
    pollers: Vec<Poller>,
    /// The modes that `configure` gives to polled lists.
    polled_modes: Vec<Exclusivity>,
    /// The kinds of workers that are singletons only by default.
    default_workers: Vec<Kind>,
    /// Whether `exclusivity` was called.
    has_named_mode: bool,
    /// Whether a job runs on a schedule.
    has_schedule: bool,
    /// The arguments of each call of `configure`.
    settings: Vec<(String, Configure)>,
    /// The argument of each call of `isolate`.
    isolated: Vec<String>,
    /// The kinds of `singleton`, `tasks` and `tasks_from`.
    jobs: BTreeSet<String>,
    /// The argument of each call of `share_runtime`.
    sharing_jobs: BTreeSet<String>,
    /// The arguments of `cost_of`, by kind.
    row_costs: BTreeMap<String, RowCost>,
    /// The arguments of `max_starts`, by kind.
    start_limits: BTreeMap<String, u32>,
    /// The first error of `tasks` or another job, which `start` returns.
    invalid_task: Option<StartError>,
    config: Config,
    host: HostConfig,
    restarts: Restarts,
    min_members: u32,
    max_moves: u32,
    max_load: Option<f64>,
    join_timeout: Duration,
    request_timeout: Option<Duration>,
    /// `None` selects the default for the backend.
    abort_policy: Option<AbortPolicy>,
    is_client: bool,
    /// Whether the caller serves its probes and handles signals while `start` runs.
    has_own_startup: bool,
    backends: PhantomData<fn() -> B>,
}

/// Restart settings, stored separately so that the order of builder calls does not matter.
#[derive(Debug, Clone, Copy, Default)]
struct Restarts {
    intensity: Option<(u32, Duration)>,
    delays: Option<(Duration, Duration)>,
    quarantine: Option<(Duration, Duration)>,
}

impl Restarts {
    fn policy(self) -> Result<RestartPolicy, StartError> {
        let mut policy = match self.intensity {
            Some((restarts, window)) => RestartPolicy::counting(restarts, window),
            None => RestartPolicy::default(),
        };

        if let Some((first, longest)) = self.delays {
            if longest < first {
                let reason = "the longest delay must not be shorter than the first";
                return Err(StartError::Setting { setting: "restart_delays", reason });
            }
            policy.first_delay = first;
            policy.longest_delay = longest;
        }

        if let Some((after, retry)) = self.quarantine {
            policy.patience = Some(after);
            policy.quarantine_retry = retry;
        }
        Ok(policy)
    }
}

enum Source {
    Url(String),
    Membership(Arc<dyn Membership>),
}

/// # Start a member
impl<B: Backends> Supervisor<B> {
    /// Returns a builder for a supervisor in `scope`.
    pub fn builder(scope: impl Into<String>) -> Builder<B> {
        Builder::new(scope.into())
    }
}

/// # Join a cluster
impl<B: Backends> Builder<B> {
    /// Selects the backend by URL. This is an alternative to [`membership`](Self::membership).
    pub fn backend(mut self, url: impl Into<String>) -> Self {
        self.source = Some(Source::Url(url.into()));
        self
    }

    /// Uses an existing backend instance. This is an alternative to [`backend`](Self::backend).
    pub fn membership(mut self, membership: Arc<dyn Membership>) -> Self {
        self.source = Some(Source::Membership(membership));
        self
    }

    /// Sets the cluster name, which separates clusters that share a backend. Defaults to the name
    /// in the backend URL, or `pogo` if the URL has none. The start fails if the URL names another cluster.
    pub fn cluster(mut self, cluster: impl Into<String>) -> Self {
        self.cluster = Some(cluster.into());
        self
    }

    /// Sets the member name, which should be stable across restarts. Defaults to the host name. On a store, that default
    /// gets a suffix if a live member has it.
    pub fn name(mut self, name: impl Into<String>) -> Self {
        self.name = Some(name.into());
        self
    }

    /// Makes this process a client, such as a web server or a short-lived program. It can call and manage children,
    /// but runs none and counts towards no quorum. Its arrival, exit or crash moves no child and needs no cleanup.
    ///
    /// [`start`](Self::start) fails if no member is found within the [`join_timeout`](Self::join_timeout). The default
    /// name is the host name with a random suffix.
    pub const fn client(mut self) -> Self {
        self.is_client = true;
        self
    }

    /// Validates the settings, joins the cluster and starts the supervisor.
    ///
    /// Children run on the current tokio runtime, unless their kind is [isolated](Self::isolate). Use
    /// [`Supervisor::ready`] to wait until the member is active.
    ///
    /// In a test whose tokio clock is paused, a member on `memory://` runs in that virtual time. A member of a named in-memory
    /// cluster does so only if it has a scheduled job, and otherwise keeps its own clock.
    ///
    /// On a store, a process that restarts after a crash joins only once the lease of its predecessor has expired. This
    /// method checks the member and returns without that wait, so that a service can answer HTTP. Requests then wait for the
    /// join, and their timeouts begin after it. If the join still fails, the member stops, and
    /// [`Supervisor::shutdown_requested`] returns the error.
    ///
    /// A member with an explicit [`name`](Self::name) and no listener for calls does wait, because it cannot tell whether the
    /// other process is running.
    ///
    /// # Errors
    /// Returns [`StartError`] if a setting is invalid or the join fails. The member has then taken no child, and nothing is left running.
    ///
    /// The first process of a container ignores SIGTERM unless it has a handler. In that process, this method installs the
    /// handlers, and a signal during the join returns [`StartError::Interrupted`].
    ///
    /// # Cancel safety
    /// Dropping the future stops everything that it started.
    pub async fn start(self) -> Result<Supervisor<B>, StartError> {
        let has_own_startup = self.has_own_startup;
        let has_schedule = self.has_schedule;
        let is_private = matches!(&self.source, Some(Source::Url(url)) if url.trim_end_matches('/') == "memory:");
        let (mut plan, admission) = self.plan_with_admission()?;
        let role = admission.role;
        let backend = admission.membership.name();

        if !has_own_startup {
            plan.stop_request = are_signals_discarded().then(CancellationToken::new);
            if role == Role::Voter && admission.membership.capabilities().lease_ttl.is_some() {
                plan.preflight = Some(early_start::preflight(&plan, admission.clone())?);
            }
        }

        let may_follow_pause = backend == memory::NAME && (has_schedule || is_private);
        let launched = match may_follow_pause.then(PausedClock::of_current_runtime).flatten() {
            Some(clock) => launch_on_current_runtime(plan, Arc::new(clock)).await,
            None => launch(plan).await,
        };

        let (inner, joined) = match launched {
            Err(StartError::JoinTimeout { waited, last: None, .. }) if role == Role::Client => {
                return Err(StartError::NoCluster { backend, waited });
            }
            launched => launched?,
        };
        let member = Supervisor::new(Arc::new(inner));

        if let Some(joined) = joined {
            member.inner.runtime.spawn(early_start::admit_later(
                detached(&member),
                admission,
                joined,
            ));
            return Ok(member);
        }
        if let Err(error) = admission.check(&member.over()).await {
            member.shutdown().await;
            return Err(error);
        }

        // Sending fails only if the member has already stopped, which its handle then reports.
        drop(member.inner.commands.send(Command::ChecksPassed));
        Ok(member)
    }
}

/// # Register code and declare children
impl<B: Backends> Builder<B> {
    /// Runs `function` once in the cluster for each element of `args`. Every member makes the same call.
    ///
    /// The call registers `function` as [`kind_fn`](Self::kind_fn) does, and [declares](Self::declare) the set `kind` with
    /// one child `<kind>/<element>` for each element. A rolling deploy can therefore change the list. An empty list stops
    /// all children of the set. Each child is a singleton, unless [`configure`](Self::configure) or
    /// [`exclusivity`](Self::exclusivity) names a mode.
    ///
    /// Each element is stored as JSON, and `function` receives it decoded. A list of `&str` thus suits a function that takes
    /// a `String`. [`start`](Self::start) fails in these cases:
    ///
    /// * An element cannot be decoded as the function's argument.
    /// * Two elements display the same text.
    /// * An id has a control character or exceeds [`limits::ID_BYTES`].
    /// * The kind is invalid or is registered twice.
    ///
    /// # Examples
    /// ```
    /// # use pogo_runtime::{ChildContext, MemoryOnly};
    /// # type Supervisor = pogo_runtime::Supervisor<MemoryOnly>;
    /// # async fn example() -> Result<(), Box<dyn std::error::Error>> {
    /// let supervisor = Supervisor::builder("shop")
    ///     .backend("memory://example")
    ///     .tasks("monitor", ["billing", "search"], |service: String, cx: ChildContext| async move {
    ///         println!("monitoring {service} as {}", cx.id()); // such as `monitor/billing`
    ///         cx.stopping().await;
    ///         Ok(())
    ///     })
    ///     .start()
    ///     .await?;
    /// # Ok(())
    /// # }
    /// ```
    pub fn tasks<A, S, F, Fut>(
        self,
        kind: &str,
        args: impl IntoIterator<Item = impl fmt::Display + Serialize>,
        function: F,
    ) -> Self
    where
        F: Fn(A, ChildContext<S>) -> Fut + Send + Sync + 'static,
        Fut: Future<Output = Exit> + Send + 'static,
        A: DeserializeOwned + Send + 'static,
        S: 'static,
    {
        self.add_job(Job::for_list(kind, args), function)
    }

    /// Registers a child kind. `child` holds the resources that all children of this kind share on
    /// this member.
    pub fn kind<C: Child>(mut self, child: C) -> Self {
        self.kinds.push((C::KIND.to_owned(), Typed::erase(child)));
        self
    }

    /// Registers a child kind implemented by a closure. Its children become ready when first
    /// polled, unless the kind has [`max_starts`](Self::max_starts).
    pub fn kind_fn<A, S, F, Fut>(mut self, kind: impl Into<String>, code: F) -> Self
    where
        F: Fn(A, ChildContext<S>) -> Fut + Send + Sync + 'static,
        Fut: Future<Output = Exit> + Send + 'static,
        A: DeserializeOwned + Send + 'static,
        S: 'static,
    {
        self.kinds.push((kind.into(), Closure::erase(code)));
        self
    }

    /// Declares the children of the set `set`. Every member makes the same call, and the cluster runs each child once.
    ///
    /// A list takes effect once all live members that declare the set have the same one. During a rolling deploy, the
    /// children therefore keep their old arguments until the last old member has left. A rollback works the same way.
    /// If new arguments make a child fail, it therefore keeps failing until the rollback has reached every member.
    /// A new set starts immediately. A lasting disagreement is logged, and [`Supervisor::disagreements`] returns it.
    /// The arguments must serialize identically on every member, so use a `BTreeSet` instead of a `HashSet`.
    ///
    /// A changed child restarts with its state. A child that the list no longer has is stopped, and its state is kept
    /// until you declare it again or [terminate](Supervisor::terminate_child) it. Each member applies the list again
    /// when it starts, which undoes manual terminations and replacements. A [pause](Supervisor::pause_child) lasts.
    ///
    /// The children start in the background; [`Supervisor::wait_running`] waits for one. Several calls with the same
    /// name add to one list, which can have up to [`limits::SET_CHILDREN`] children.
    pub fn declare(
        mut self,
        set: impl Into<String>,
        specs: impl IntoIterator<Item = ChildSpec>,
    ) -> Self {
        self.sets.entry(set.into()).or_default().extend(specs);
        self
    }

    /// Adds initial children, which are created once and then left to operators. Each is started only if the cluster has
    /// no record of it, so terminated and completed children are not started again.
    ///
    /// An existing child keeps its spec, and a difference is logged. A deploy therefore cannot change these children.
    pub fn children(mut self, specs: impl IntoIterator<Item = ChildSpec>) -> Self {
        self.children.extend(specs);
        self
    }
}

/// # Describe this member
impl<B: Backends> Builder<B> {
    /// Adds a label to this member. A child can require labels of the member that runs it.
    pub fn label(mut self, label: impl Into<String>, value: impl Into<String>) -> Self {
        self.config.metadata.labels.insert(label.into(), value.into());
        self
    }

    /// Sets this member's share of children, relative to other members. Defaults to 1. A member
    /// with weight 0 runs no children, but can still vote. To only call and manage children, use [`client`](Self::client).
    pub const fn weight(mut self, weight: u16) -> Self {
        self.config.metadata.weight = weight;
        self
    }

    /// Sets the application version shown for this member. It is informational only.
    pub fn version(mut self, version: impl Into<String>) -> Self {
        self.config.metadata.version = version.into();
        self
    }

    /// Advertises the URL of this member's HTTP API, such as `http://10.0.0.5:7900` (at most
    /// 2 KiB). Other members use it to fetch data that only this member has.
    pub fn http(mut self, url: impl Into<String>) -> Self {
        self.config.http = Some(url.into());
        self
    }
}

/// # Prevent duplicate instances
impl<B: Backends> Builder<B> {
    /// Sets the exclusivity of children whose spec does not set one. Without this call, workers are singletons, and children that you
    /// write by hand are `Available`.
    ///
    /// [`Exclusivity::Singleton`] prevents duplicates on every backend. This member writes it into the specs that it stores.
    pub const fn exclusivity(mut self, exclusivity: Exclusivity) -> Self {
        self.config.exclusivity = exclusivity;
        self.has_named_mode = true;
        self
    }

    /// Allows strict children on a backend whose claims (lease-backed locks) are exclusive only as
    /// long as the store loses no acknowledged write.
    ///
    /// `accept_best_effort_claims=yes` in a PostgreSQL or Redis URL has the same effect.
    pub const fn accept_best_effort_claims(mut self) -> Self {
        self.config.accept_best_effort_claims = true;
        self
    }

    /// Keeps the process alive if a child still blocks a thread at its deadline. That child can then run beside its successor.
    ///
    /// A singleton, strict or quorum child must have stopped before its member's lease or quorum expires. Pogo cannot interrupt a
    /// thread. By default, it therefore aborts the process (`SIGABRT` on Unix) if such a child is blocking at that deadline:
    ///
    /// | Work of the child | Aborts the process |
    /// |---|---|
    /// | A poll or a closure of [`ChildContext::spawn_blocking`] that has lasted 200 ms | Yes |
    /// | The same after a pause of the whole process that has outlasted the deadline | If it lasts another second |
    /// | A future that is waiting | No. It is dropped |
    /// | Tokio's own `spawn_blocking`, which DNS lookups use | Only with [`abort_past_deadline`](Self::abort_past_deadline) |
    /// | Any work of an entity, or on `memory://` | Only with `abort_past_deadline`, and never for a sharded entity |
    ///
    /// With this setting, such a child is only reported as `Stuck`. Protect its writes with the [fencing token](ChildContext::token).
    pub const fn never_abort(mut self) -> Self {
        self.abort_policy = Some(AbortPolicy::Never);
        self
    }

    /// Aborts the process if a singleton, strict or quorum child has not exited by its deadline, for any reason.
    ///
    /// This extends the default, which [`never_abort`](Self::never_abort) describes, to all work that the child's exit waits for.
    /// A DNS lookup that hangs during an outage can then abort the process too. If you call both methods, the later call applies.
    pub const fn abort_past_deadline(mut self) -> Self {
        self.abort_policy = Some(AbortPolicy::AnyWork);
        self
    }

    /// Delays starting children until this many members have been present at the same time. Defaults to 1.
    ///
    /// A member that joins one which has met this minimum has met it too. After a stop of all members, it applies again.
    pub const fn min_members(mut self, members: u32) -> Self {
        self.min_members = members;
        self
    }
}

/// # Restart failed children
impl<B: Backends> Builder<B> {
    /// Sets the exponential backoff for restarting a failed child. The delay doubles from `first`
    /// up to `longest`, and resets after the child has run for a minute or has served a request. Defaults to 100 ms
    /// and 30 s.
    pub const fn restart_delays(mut self, first: Duration, longest: Duration) -> Self {
        self.restarts.delays = Some((first, longest));
        self
    }

    /// Quarantines a child that keeps failing for the duration `after` without ever running for a
    /// minute or serving a request. A quarantined child is retried every `retry`. Defaults to 10 min and 2 min.
    pub const fn quarantine(mut self, after: Duration, retry: Duration) -> Self {
        self.restarts.quarantine = Some((after, retry));
        self
    }

    /// Quarantines a child that needs more than `restarts` restarts within `window`. By default,
    /// the number of restarts is not limited.
    ///
    /// With this setting:
    ///
    /// * The backoff resets after the child has run for `window`, instead of a minute.
    /// * The longest delay is 10 s, unless [`restart_delays`](Self::restart_delays) is set.
    /// * Time-based quarantine is disabled, unless [`quarantine`](Self::quarantine) is set.
    pub const fn restart_intensity(mut self, restarts: u32, window: Duration) -> Self {
        self.restarts.intensity = Some((restarts, window));
        self
    }
}

/// # Balance and move children
impl<B: Backends> Builder<B> {
    /// Limits every member to `factor` times its weighted share of the load, rounded up. The load is the sum of the
    /// children's [costs](ChildSpec::cost), which default to 1. The shards of entities have a separate load with the same bound.
    /// `factor` is from 1 to 100; 1.0 gives the most even load, and 1.25 causes fewer moves.
    ///
    /// With a bound, a running child moves only to restore the balance. The default is 1.1 if this builder
    /// declares costs. Otherwise there is no bound, and the hash of a child's id determines its member.
    ///
    /// The bound counts all kinds together. To distribute one kind evenly, use [`ChildSpec::spread`].
    ///
    /// Set the same value on every member. If values differ, the lowest applies to all.
    pub const fn max_load(mut self, factor: f64) -> Self {
        self.max_load = Some(factor);
        self
    }

    /// Sets how long after a member leaves or fails no child moves just to fill an underloaded
    /// member. Defaults to 30 s, and applies only with [`max_load`](Self::max_load).
    ///
    /// If this exceeds one step of a rolling restart, most children move only once.
    pub const fn rebalance_delay(mut self, delay: Duration) -> Self {
        self.config.rebalance_delay = delay;
        self
    }

    /// Sets how long to wait for a crashed member to return before its children fail over. Defaults
    /// to zero.
    pub const fn failover_delay(mut self, delay: Duration) -> Self {
        self.config.failover_delay = delay;
        self
    }

    /// Limits the number of concurrent planned moves to this member. Defaults to 256.
    pub const fn max_moves(mut self, moves: u32) -> Self {
        self.max_moves = moves;
        self
    }
}

/// # Limit what is stored
impl<B: Backends> Builder<B> {
    /// Sets how long the cluster remembers a stopped or finished child. The default is 24 hours.
    ///
    /// After that, its records are garbage-collected and [`ending`](Supervisor::ending)
    /// returns `None`. Initial children are remembered for ever. Give all members the same value,
    /// and make it longer than any partition or outage that you expect.
    pub const fn retention(mut self, retention: Duration) -> Self {
        self.config.retention = retention;
        self
    }

    /// Sets how many bytes of state this member keeps for its idle and paused children on a store. Defaults to 64 MB.
    ///
    /// The member writes these copies back if the store loses data. Beyond the budget it discards the oldest, and only a
    /// snapshot can then restore those children after such a loss. States below 256 bytes are always kept.
    pub const fn idle_state_budget(mut self, bytes: usize) -> Self {
        self.config.idle_state_budget = bytes;
        self
    }

    /// Sets how many sharded entities this member keeps in memory. The default is 20,000, and the minimum is 4.
    ///
    /// At the limit, the least recently used entity stops before its idle timeout. If none can stop within a second, a call to
    /// another entity fails as busy. An eighth of the places is reserved for the receivers of messages, and due alarms take at
    /// most half.
    ///
    /// The checkpoints of these entities may have 16 KiB for each place in total, and at least 16 MiB.
    pub const fn max_running_entities(mut self, limit: usize) -> Self {
        self.host.max_running = limit;
        self
    }
}

/// # Set timeouts and intervals
impl<B: Backends> Builder<B> {
    /// Sets how long [`start`](Self::start) tries to join the cluster. Defaults to 15 s.
    ///
    /// With the built-in backends, the timeout restarts whenever part of the cluster's state arrives. On a store,
    /// the wait for the lease of a crashed process with the same name does not count. On gossip and libp2p, a member without
    /// records waits without a limit until it has met a running member, or every seed has answered.
    pub const fn join_timeout(mut self, timeout: Duration) -> Self {
        self.join_timeout = timeout;
        self
    }

    /// Sets how long a request such as a start or stop may go without progress before it fails.
    ///
    /// Defaults to 5 s. With gossip and libp2p, it defaults to two detection windows if that is
    /// longer: 10 s with the `lan` preset and 30 s with `wan`.
    pub const fn request_timeout(mut self, timeout: Duration) -> Self {
        self.request_timeout = Some(timeout);
        self
    }

    /// Sets how long a child may take to become ready. Defaults to 30 s.
    pub const fn start_timeout(mut self, timeout: Duration) -> Self {
        self.config.start_timeout = timeout;
        self
    }

    /// Sets how long a child released in a planned move waits for its new owner to start it.
    /// Defaults to 10 s.
    pub const fn handover_timeout(mut self, timeout: Duration) -> Self {
        self.config.handover_timeout = timeout;
        self
    }

    /// Sets the maximum time that starts wait for membership views to converge after a member is
    /// added. The default depends on the backend.
    ///
    /// If convergence takes longer, a child may start twice when a member joins or is uncordoned,
    /// and may miss the state of the other instance.
    pub const fn view_settle(mut self, bound: Duration) -> Self {
        self.config.view_settle = Some(bound);
        self
    }

    /// Sets the interval between full reconciliation passes. These are a safety net: changes are
    /// normally handled immediately. Defaults to 5 s.
    pub const fn sync_interval(mut self, interval: Duration) -> Self {
        self.config.sync_interval = interval;
        self
    }
}

impl<B: Backends> Builder<B> {
    fn new(scope: String) -> Self {
        let mut config = Config::default();
        config.check_moves = true;
        config.await_requests = true;

        Self {
            scope,
            cluster: None,
            name: None,
            source: None,
            kinds: Vec::new(),
            children: Vec::new(),
            sets: BTreeMap::new(),
            pollers: Vec::new(),
            polled_modes: Vec::new(),
            default_workers: Vec::new(),
            has_named_mode: false,
            has_schedule: false,
            settings: Vec::new(),
            isolated: Vec::new(),
            jobs: BTreeSet::new(),
            sharing_jobs: BTreeSet::new(),
            row_costs: BTreeMap::new(),
            start_limits: BTreeMap::new(),
            invalid_task: None,
            min_members: config.min_members.get(),
            max_moves: config.max_moves.get(),
            max_load: None,
            config,
            host: HostConfig::default(),
            restarts: Restarts::default(),
            join_timeout: Duration::from_secs(15),
            request_timeout: None,
            abort_policy: None,
            is_client: false,
            has_own_startup: false,
            backends: PhantomData,
        }
    }

    pub(super) fn plan(self) -> Result<Plan, StartError> {
        self.plan_with_admission().map(|(plan, _)| plan)
    }

    fn plan_with_admission(mut self) -> Result<(Plan, Admission), StartError> {
        let runtime = Handle::try_current().map_err(|_missing| StartError::NoRuntime)?;

        self = self.complete_jobs()?;
        self.check_settings()?;
        self.apply_start_limits()?;
        let mut kinds = self.checked_kinds()?;
        let sets = self.checked_sets(&kinds)?;
        let scope = Scope::new(self.scope.as_str())?;

        let backend = self.open()?;
        let role = if backend.membership.votes() { Role::Voter } else { Role::NonVoter };
        self.config.metadata.set_role(if self.is_client { Role::Client } else { role });
        self.config.pogo_version = Some(env!("CARGO_PKG_VERSION"));
        self.config.accept_best_effort_claims |= backend.membership.accepts_best_effort_claims();
        self.check_role_for_workers()?;
        let admission = self.admission(&backend, &kinds, &sets);
        let requirements = self.requirements(&backend, &sets, admission.protects_state);
        self.config.request_timeout = self
            .request_timeout
            .unwrap_or_else(|| backend.membership.capabilities().request_timeout);

        let cluster = self.cluster_name(backend.cluster)?;
        let name = self.name_choice(backend.name, backend.naming)?;

        let clock = Arc::new(SystemClock::start_now());
        let boot = BootId::from_random(u128::from_le_bytes(random()?));
        let seed = u64::from_le_bytes(random()?);
        let join = Join {
            cluster,
            scope,
            name,
            boot,
            metadata: self.config.metadata.clone(),
            within: self.join_timeout,
            clock: Arc::<SystemClock>::clone(&clock),
            needs_durability: admission.protects_state || admission.checks_claims,
        };

        // An in-memory cluster is usually a test, which must not abort, and whose paused clock must apply to its jobs.
        let mut default_abort_policy = AbortPolicy::BlockingCode;
        if backend.membership.name() == memory::NAME {
            default_abort_policy = AbortPolicy::Never;
            kinds.jobs.clear();
        }

        let joiner = Joiner { membership: backend.membership, join, seed };
        let plan = Plan {
            joiner,
            requirements,
            config: self.config,
            kinds,
            children: self.children,
            sets,
            clock,
            runtime,
            abort_policy: self.abort_policy.unwrap_or(default_abort_policy),
            preflight: None,
            stop_request: None,
        };
        Ok((plan, admission))
    }

    #[expect(clippy::match_same_arms, reason = "clippy reports a new variant in the wildcard")]
    fn name_choice(
        &self,
        in_url: Option<MemberName>,
        naming: Naming,
    ) -> Result<NameChoice, StartError> {
        let name = match (&self.name, in_url) {
            (Some(name), _) => MemberName::new(name.as_str())?,
            (None, Some(name)) => name,
            (None, None) if self.is_client => client_name(&host_name())?,
            (None, None) => MemberName::new(host_name())?,
        };

        Ok(match naming {
            Naming::Exact => NameChoice::Exactly(name),
            Naming::Suffixed => NameChoice::Suffixed(name),
            _ => NameChoice::Exactly(name),
        })
    }

    /// Returns the cluster's name. `in_url` is the default name if the URL has none.
    fn cluster_name(&self, in_url: Option<ClusterName>) -> Result<ClusterName, StartError> {
        let default = ClusterName::new("pogo")?;
        let in_url = in_url.filter(|name| *name != default);
        let in_code = self.cluster.as_deref().map(ClusterName::new).transpose()?;

        // If either name won silently, the member would join an environment that the other does not name.
        if in_code.is_some() && in_url.is_some() && in_code != in_url {
            let reason = "differs from the cluster in the backend URL: remove one of them. Without the name \
                          in the URL, the member stays in the cluster that the builder names";
            return Err(StartError::Setting { setting: "cluster", reason });
        }
        Ok(in_code.or(in_url).unwrap_or(default))
    }

    fn check_settings(&mut self) -> Result<(), StartError> {
        check_labels("labels", &self.config.metadata.labels).map_err(StartError::Labels)?;
        if !self.config.metadata.version.is_empty() {
            check_text("version", &self.config.metadata.version, limits::VERSION_BYTES)?;
        }

        self.config.restart = self.restarts.policy()?;
        for (setting, value) in [
            ("sync_interval", self.config.sync_interval),
            ("start_timeout", self.config.start_timeout),
            ("handover_timeout", self.config.handover_timeout),
            ("join_timeout", self.join_timeout),
            ("request_timeout", self.request_timeout.unwrap_or(self.config.request_timeout)),
            ("retention", self.config.retention),
            ("restart_intensity", self.config.restart.window),
            ("restart_delays", self.config.restart.first_delay),
            ("quarantine", self.config.restart.quarantine_retry),
        ] {
            if value.is_zero() {
                return Err(StartError::Setting { setting, reason: "must not be zero" });
            }
        }

        if self.host.max_running < HostConfig::MIN_RUNNING {
            return Err(StartError::Setting {
                setting: "max_running_entities",
                reason: "must be at least 4",
            });
        }

        self.config.min_members = positive("min_members", self.min_members)?;
        self.config.max_moves = positive("max_moves", self.max_moves)?;
        let invalid = StartError::Setting { setting: "max_load", reason: MaxLoadError::REASON };
        self.config.max_load = self.max_load.map(MaxLoad::new).transpose().or(Err(invalid))?;
        Ok(())
    }

    /// Builds the registry of kinds and validates the initial children against it.
    fn checked_kinds(&mut self) -> Result<Kinds, StartError> {
        let mut kinds = Kinds::default();
        kinds.host = self.host;
        kinds.isolated = self.checked_isolation()?;
        kinds.jobs = self.checked_jobs()?;

        for (kind, code) in std::mem::take(&mut self.kinds) {
            let kind = Kind::new(kind)?;
            if let Some(settings) = code.entity_settings().filter(|settings| settings.is_sharded)
                && let Err(reason) = settings.shard_template(&kind)
            {
                return Err(StartError::Sharding { kind, reason: reason.to_owned() });
            }
            if !kinds.add(kind.clone(), code) {
                return Err(StartError::DuplicateKind { kind });
            }
        }

        for child in &self.children {
            kinds
                .check(child)
                .and_then(|()| Ok(child.fits(self.config.exclusivity)?))
                .map_err(|source| StartError::Child { id: child.id.clone(), source })?;
        }

        self.advertise(&kinds)?;
        self.config.missing_state = kinds.missing_state();
        self.config.entities = kinds.entities();
        Ok(kinds)
    }

    /// Validates the declared lists, and publishes their digests (R36).
    fn checked_sets(&mut self, kinds: &Kinds) -> Result<Vec<Arc<DeclaredSet>>, StartError> {
        let mut sets = Vec::new();
        let mut seen = BTreeSet::new();
        for (name, specs) in std::mem::take(&mut self.sets) {
            let set = DeclaredSet::new(&name, specs, kinds, &self.config, &mut seen)?;
            self.config.declared_lists.insert(set.name.clone(), set.digest);
            sets.push(Arc::new(set));
        }
        Ok(sets)
    }

    /// Sets the kinds, allow-lists and HTTP URL that this member publishes (R28).
    fn advertise(&mut self, kinds: &Kinds) -> Result<(), StartError> {
        let allow_lists = kinds.allow_lists();
        if !AllowList::fit(&allow_lists) {
            let reason = "must not have more than 50,000 values in total";
            return Err(StartError::Setting { setting: "allow-lists", reason });
        }

        let is_offered = |kind: &Kind| !allow_lists.get(kind).is_some_and(AllowList::hides_kind);
        self.config.metadata.kinds =
            kinds.names().filter(|kind| is_offered(kind)).cloned().collect();
        self.config.allow_lists = allow_lists;

        if let Some(url) = self.config.http.as_ref().filter(|url| !url.is_empty()) {
            check_text("HTTP URL", url, limits::ENDPOINT_BYTES)?;
        }
        Ok(())
    }

    fn open(&mut self) -> Result<Backend, StartError> {
        match self.source.take() {
            None => Err(StartError::NoBackend),
            Some(Source::Url(url)) => Ok(B::open(&url)?),
            Some(Source::Membership(membership)) => {
                Ok(Backend { membership, cluster: None, name: None, naming: Naming::Exact })
            }
        }
    }

    fn admission(&self, backend: &Backend, kinds: &Kinds, sets: &[Arc<DeclaredSet>]) -> Admission {
        let capabilities = backend.membership.capabilities();
        Admission {
            membership: Arc::clone(&backend.membership),
            role: self.config.metadata.role(),
            timeout: self.join_timeout,
            protects_state: kinds.have_state()
                && !self.is_client
                && !is_loss_accepted(&capabilities),
            checks_claims: !self.config.accept_best_effort_claims && self.needs_claims(sets),
            default_workers: self.default_workers.clone(),
        }
    }

    fn needs_claims(&self, sets: &[Arc<DeclaredSet>]) -> bool {
        self.modes(sets).any(|mode| matches!(mode, Exclusivity::Strict | Exclusivity::Singleton))
    }

    fn requirements(
        &self,
        backend: &Backend,
        sets: &[Arc<DeclaredSet>],
        needs_durability: bool,
    ) -> Requirements {
        let membership = &*backend.membership;
        let loss_risk = durability::check_loss_risk(membership).err().filter(|_| needs_durability);
        // Without a store, a name identifies a voter and its disk.
        let has_store = membership.capabilities().lease_ttl.is_some();

        let refusal = self.check_exclusivity(membership, sets).err();
        let refusal =
            refusal.map(|error| worker_mode::explain(error, self.default_workers.first()));

        Requirements {
            unmet: refusal.or(loss_risk),
            may_change_name: has_store && self.name.is_none() && backend.name.is_none(),
            needs_claims: self.needs_claims(sets),
            needs_calls: self.is_client || !self.config.entities.is_empty(),
        }
    }

    /// Returns the exclusivity of the scope, of each initial or declared child, and of singleton entities.
    fn modes<'a>(&'a self, sets: &'a [Arc<DeclaredSet>]) -> impl Iterator<Item = Exclusivity> {
        let children = self.children.iter().chain(sets.iter().flat_map(|set| &set.specs));
        let of_entities = self.config.entities.values().filter_map(|entity| entity.exclusivity);

        std::iter::once(self.config.exclusivity)
            .chain(children.filter_map(|child| child.exclusivity))
            .chain(self.polled_modes.iter().copied())
            .chain(self.default_workers.iter().map(|_| Exclusivity::Singleton))
            .chain(of_entities.filter(|mode| *mode == Exclusivity::Singleton))
    }

    /// Checks that the backend supports the exclusivity of the scope and of each initial or declared child.
    #[expect(clippy::match_same_arms, reason = "clippy reports a new variant in the wildcard")]
    fn check_exclusivity(
        &self,
        membership: &dyn Membership,
        sets: &[Arc<DeclaredSet>],
    ) -> Result<(), StartError> {
        let claims = membership.capabilities().claims;
        let enough = match claims {
            Guarantee::Linearizable => true,
            Guarantee::BestEffort => {
                self.config.accept_best_effort_claims
                    || membership.capabilities().join_decides_claims
            }
            Guarantee::None => false,
            _ => false,
        };

        let backend = membership.name();
        let capabilities = membership.capabilities();
        for (kind, entity) in &self.config.entities {
            if entity.consistency == Consistency::Linearizable
                && self.config.may_fork(*entity, &capabilities)
                && !is_loss_accepted(&capabilities)
            {
                return Err(StartError::NeedsQuorum { kind: kind.clone(), backend });
            }
        }

        for exclusivity in self.modes(sets) {
            let exclusivity = match (exclusivity, capabilities.quorum) {
                (Exclusivity::Singleton, Some(size)) => Exclusivity::Quorum { size },
                (Exclusivity::Singleton, None) if claims != Guarantee::None => Exclusivity::Strict,
                (other, _) => other,
            };

            match (exclusivity, capabilities.lease_ttl) {
                (Exclusivity::Quorum { .. }, ttl) if ttl.is_none() && !capabilities.contacts => {
                    return Err(StartError::QuorumNotOffered { backend });
                }
                (Exclusivity::Strict, _) if !enough => {
                    return Err(StartError::ClaimsTooWeak { backend, claims });
                }
                (Exclusivity::Strict, Some(ttl)) if !is_long_enough_a_lease(ttl) => {
                    return Err(StartError::LeaseTooShort { backend, ttl });
                }
                (Exclusivity::Singleton, _) => {
                    return Err(StartError::SingletonNeedsQuorum { backend });
                }
                _ => {}
            }
        }
        Ok(())
    }
}

/// Makes `start` wait for the join in every case, and install no signal handler. The agent answers its probes and
/// handles signals meanwhile.
pub const fn with_own_startup<B>(mut builder: Builder<B>) -> Builder<B> {
    builder.has_own_startup = true;
    builder
}

/// Makes the children of `kind` strict if they have the string `argument`, name no mode, and run on a store with locks.
pub fn strict_with_argument<B>(
    mut builder: Builder<B>,
    kind: &str,
    argument: &'static str,
) -> Builder<B> {
    builder.config.strict_arguments.extend(Kind::new(kind).map(|kind| (kind, argument)));
    builder
}

/// Returns `base` with a random suffix.
fn client_name(base: &str) -> Result<MemberName, StartError> {
    Ok(MemberName::new(format!("{base:.40}-client-{:08x}", u32::from_le_bytes(random()?)))?)
}

fn positive(setting: &'static str, value: u32) -> Result<NonZeroU32, StartError> {
    NonZeroU32::new(value).ok_or(StartError::Setting { setting, reason: "must not be zero" })
}

/// Returns random bytes from the operating system. The node itself has no source of randomness.
fn random<const N: usize>() -> Result<[u8; N], StartError> {
    pogo_backend::random().map_err(|source| StartError::System { what: "random bytes", source })
}

#[cfg(unix)]
fn host_name() -> String {
    rustix::system::uname().nodename().to_string_lossy().into_owned()
}

#[cfg(not(unix))]
fn host_name() -> String {
    std::env::var("COMPUTERNAME").unwrap_or_default()
}

impl<B> fmt::Debug for Builder<B> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Builder")
            .field("scope", &self.scope)
            .field("config", &self.config)
            .finish_non_exhaustive()
    }
}
