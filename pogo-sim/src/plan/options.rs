//! The settings of a simulated cluster. A printed plan lists all of them.

use std::{collections::BTreeSet, fmt, num::NonZeroU32, str::FromStr, time::Duration};

use pogo_core::{
    id::{ChildId, MemberName},
    node::RestartPolicy,
    placement::MaxLoad,
    spec::Exclusivity,
};
use pogo_gossip::timing::Timing;

use super::{PlanError, Profile, millis, parse_millis, parse_word};
use crate::store::Strength;

macro_rules! options {
    ($($(#[$doc:meta])* $field:ident: $type:ty = $default:expr, $key:literal;)*) => {
        /// The settings of a simulated cluster.
        #[derive(Debug, Clone, PartialEq, Eq)]
        #[non_exhaustive]
        pub struct Options {
            $($(#[$doc])* pub $field: $type,)*
        }

        impl Default for Options {
            fn default() -> Self {
                Self { $($field: $default,)* }
            }
        }

        impl Options {
            /// Parses and applies one `key=value` setting.
            pub(super) fn set(&mut self, text: &str) -> Result<(), PlanError> {
                let (key, value) = text.split_once('=').ok_or_else(|| PlanError::word(text))?;
                match key {
                    $($key => self.$field = Setting::read(value)?,)*
                    _ => return Err(PlanError::word(text)),
                }
                Ok(())
            }
        }

        impl fmt::Display for Options {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                $(writeln!(f, "set {}={}", $key, self.$field.text())?;)*
                Ok(())
            }
        }
    };
}

options! {
    /// The membership backend.
    backend: BackendKind = BackendKind::Hub, "backend";
    /// The mean round-trip time to the backend or, on gossip, between members. A request is applied
    /// halfway through.
    latency: Duration = Duration::from_millis(2), "latency";
    /// Backend requests per 1,000 that are applied but lose their response.
    lost_replies: u32 = 0, "lost-replies";
    /// Packets per 1,000 that are lost. Streams retransmit them (gossip only).
    loss: u32 = 0, "loss";
    /// Datagrams per 1,000 that are duplicated (gossip only).
    copies: u32 = 0, "copies";
    /// Whether messages are encoded and decoded in the wire format (gossip only).
    encoded: bool = false, "encoded";
    /// Whether each member has a data directory (gossip only).
    disks: bool = false, "disks";
    /// How many of the first members serve as seeds; 0 means all (gossip only).
    seeds: u32 = 0, "seeds";
    /// How long a joining member looks for peers before it forms a cluster alone (gossip only).
    join_within: Duration = Duration::from_secs(2), "join-within";
    /// The delay from a backend change to its event. On gossip, an extra one-way network delay.
    delay: Duration = Duration::from_millis(2), "delay";
    /// The time that the backend takes to detect a silent crash or a partition.
    detection: Duration = Duration::from_secs(5), "detection";
    /// The consistency level of the store (store backend only).
    strength: Strength = Strength::Linearizable, "strength";
    /// The longest wait for views to agree after a member joins.
    view_settle: Duration = Duration::from_millis(500), "view-settle";
    /// The largest offset of a member's wall clock from the true time, in either direction.
    clock_skew: Duration = Duration::from_millis(500), "clock-skew";
    /// The largest drift of a member's monotonic clock, in parts per million.
    drift: u32 = 0, "drift";
    /// Messages per 1,000 that get an extra delay of 200 ms to 5 s (gossip only).
    tail: u32 = 0, "tail";
    /// The number of datagrams in flight per link above which more are dropped; 0 means unlimited
    /// (gossip only).
    in_flight: u32 = 0, "in-flight";
    /// The exclusivity mode of children whose spec sets none.
    mode: Exclusivity = Exclusivity::Available, "mode";
    /// The lease time (hub and store). A store detects a silent crash up to one second after the
    /// lease expires.
    lease_ttl: Duration = Duration::from_secs(10), "lease-ttl";
    /// How long to wait for a crashed member before its children fail over.
    failover_delay: Duration = Duration::ZERO, "failover-delay";
    /// The members that are healed at the end of the plan; empty means all. The others end up
    /// crashed, paused or isolated.
    core: BTreeSet<MemberName> = BTreeSet::new(), "core";
    /// The number of members that must be seen before any child starts.
    min_members: NonZeroU32 = NonZeroU32::MIN, "min-members";
    /// The time that an instance has to become ready.
    start_timeout: Duration = Duration::from_secs(5), "start-timeout";
    /// How long a released child stays reserved for its successor.
    handover_timeout: Duration = Duration::from_secs(10), "handover-timeout";
    /// How long a member retries a client request.
    request_timeout: Duration = Duration::from_secs(5), "request-timeout";
    /// Whether clients retry a request that was not applied. A retry hides a wrong "not applied".
    retry_unapplied: bool = true, "retry-unapplied";
    /// Planned stops per 1,000 during which a random member calls the child.
    calls: u32 = 0, "calls";
    /// The size of each state that an instance hands over, in kB. With 0, a state has eight bytes.
    state_size: u32 = 0, "state-size";
    /// How fast a member can write state or, on gossip, send to one peer, in kB per second; 0 means unlimited.
    bandwidth: u32 = 0, "bandwidth";
    /// The interval between a node's full reconciliation passes.
    sync_interval: Duration = Duration::from_secs(5), "sync-interval";
    /// The maximum number of concurrent moves to one member.
    max_moves: NonZeroU32 = NonZeroU32::MIN.saturating_add(255), "max-moves";
    /// Whether a member checks a child before it requests it, as a supervisor does. Random plans set this. It is off by
    /// default, which keeps the timing of saved plans.
    check_moves: bool = false, "check-moves";
    /// The load bound, if any.
    max_load: Option<MaxLoad> = None, "max-load";
    /// How long after a member's departure underloaded members are not filled.
    rebalance_delay: Duration = Duration::from_secs(5), "rebalance-delay";
    /// Whether members have zones, and children have `spread`, `colocate` and `prefer` rules.
    groups: bool = false, "groups";
    /// How long a child may keep failing before it is quarantined. With 0, the number of failures
    /// decides instead.
    patience: Duration = Duration::ZERO, "patience";
    /// Whether members use the product's restart policy, instead of one that fits a short plan. This overrides `patience`.
    default_restarts: bool = false, "default-restarts";
    /// How long the records of a stopped or finished child are kept.
    retention: Duration = Duration::from_hours(24), "retention";
    /// The time allowed for convergence after all faults have healed.
    settle: Duration = Duration::from_secs(60), "settle";
    /// How long the cluster must stay in steady state after it has converged.
    quiet: Duration = Duration::from_secs(10), "quiet";
    /// The quorum size of the backend, as with `quorum=N` in its URL (gossip only). Entities use it.
    quorum: Option<NonZeroU32> = None, "quorum";
    /// Whether a spec names `Singleton` instead of the mode to which that resolves.
    singletons: bool = false, "singletons";
    /// How long the real children of a process run before its node does, when a pause ends.
    thaw_lag: Duration = Duration::ZERO, "thaw-lag";
    /// The children that are the only ones of their kind. All other scripted children share one kind.
    own_kinds: BTreeSet<ChildId> = BTreeSet::new(), "own-kinds";
    /// The values of `failover=F` that the processes get in turn. With 0, a process does not have the parameter.
    failover: Vec<Duration> = Vec::new(), "failover";
    /// Whether children have different costs.
    costs: bool = false, "costs";
    /// The most children of the kind `sim` that start at once on one member, if there is a limit.
    max_starts: Option<NonZeroU32> = None, "max-starts";
    /// How long the operator takes to accept the loss of a checkpoint for which a child waits.
    operator_delay: Duration = Duration::from_secs(1), "operator-delay";
    /// The profile that has generated the plan. If there is one, only the promises and the assertions judge the run.
    profile: Option<Profile> = None, "profile";
    /// Whether the members have `accept_loss=yes`, with which a timeout founds a cluster (gossip only). The profiles turn it
    /// off, as a deployment does by default.
    accept_loss: bool = true, "accept-loss";
    /// Members per 1,000 that get a proof of death after another member's process is killed (gossip and store).
    proofs: u32 = 0, "proofs";
}

/// The membership backend of a simulated cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum BackendKind {
    /// The in-memory backend of `memory://`, shared by all members.
    Hub,
    /// The real gossip engine in each process, over a simulated network.
    Gossip,
    /// A model of a store such as etcd or Redis, with a client in each process.
    Store,
}

impl fmt::Display for BackendKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Hub => "hub",
            Self::Gossip => "gossip",
            Self::Store => "store",
        })
    }
}

impl FromStr for BackendKind {
    type Err = PlanError;

    fn from_str(text: &str) -> Result<Self, PlanError> {
        match text {
            "hub" => Ok(Self::Hub),
            "gossip" => Ok(Self::Gossip),
            "store" => Ok(Self::Store),
            _ => Err(PlanError::word(text)),
        }
    }
}

/// Formats a mode as `available`, `quorum:SIZE` or `strict`.
pub(crate) fn mode_text(mode: Exclusivity) -> String {
    match mode {
        Exclusivity::Quorum { size } => format!("quorum:{size}"),
        other => other.to_string(),
    }
}

/// Parses `available`, `quorum:SIZE` or `strict`.
///
/// # Errors
/// Returns an error for any other string.
pub fn parse_mode(text: &str) -> Result<Exclusivity, PlanError> {
    match text.split_once(':') {
        None if text == "available" => Ok(Exclusivity::Available),
        None if text == "strict" => Ok(Exclusivity::Strict),
        Some(("quorum", size)) => Ok(Exclusivity::Quorum { size: parse_word(size)? }),
        _ => Err(PlanError::word(text)),
    }
}

/// The bytes that can precede a small message on a gossip link: its window, and one more state.
const LINK_QUEUE_BYTES: usize = 3 * 1024 * 1024;
/// The retransmission delay for a lost stream segment.
pub(crate) const RESEND: Duration = Duration::from_millis(200);
/// The largest extra delay of a message with tail latency.
pub(crate) const TAIL: Duration = Duration::from_secs(5);

impl Options {
    /// Returns the restart policy. Without `default_restarts`, its times are scaled down to fit a short plan.
    pub(crate) fn restarts(&self) -> RestartPolicy {
        if self.default_restarts {
            return RestartPolicy::default();
        }
        if self.patience.is_zero() {
            return RestartPolicy::counting(5, Duration::from_secs(60));
        }

        let mut restarts = RestartPolicy::default();
        restarts.window = self.patience / 6;
        restarts.longest_delay = self.patience / 15;
        restarts.patience = Some(self.patience);
        restarts
    }

    /// Returns the longest time for a backend event to arrive without a partition, given the
    /// current `delay`.
    pub(crate) fn feed_delay(&self, delay: Duration) -> Duration {
        match self.backend {
            BackendKind::Hub => delay * 2,
            BackendKind::Gossip => {
                let queued = self.transfer_time(LINK_QUEUE_BYTES);
                delay * 2 + self.longest_way() + self.resend() + self.longest_tail() + queued
            }
            // A snapshot is already stale by its transfer time.
            BackendKind::Store => delay * 2 + self.longest_way(),
        }
    }

    /// Returns how long a member takes to send this many bytes of state.
    pub(crate) fn transfer_time(&self, bytes: usize) -> Duration {
        let micros = (bytes as u64 * 1_000).checked_div(self.bandwidth.into());
        Duration::from_micros(micros.unwrap_or(0))
    }

    /// Returns the longest one-way latency. Random latencies are capped at ten times their mean.
    pub(crate) fn longest_way(&self) -> Duration {
        self.latency * 5
    }

    /// Returns the time that message delays may add to an exchange between members.
    pub(crate) fn slack(&self) -> Duration {
        match self.backend {
            BackendKind::Hub | BackendKind::Store => 4 * (self.delay + self.latency * 10),
            // A gossip write waits up to 100 ms for acknowledgements (R3).
            BackendKind::Gossip => 4 * self.feed_delay(self.delay) + Duration::from_millis(200),
        }
    }

    /// Returns the longest time for an accepted change to reach all connected members.
    pub(crate) fn spread(&self) -> Duration {
        match self.backend {
            BackendKind::Hub | BackendKind::Store => self.delay * 4 + self.latency * 10,
            BackendKind::Gossip => self.slack() + self.timing().compare_interval,
        }
    }

    /// Returns how long a request to another member may miss an accepted change.
    pub(crate) fn lag(&self) -> Duration {
        match self.backend {
            BackendKind::Hub | BackendKind::Store => Duration::ZERO,
            BackendKind::Gossip => self.spread(),
        }
    }

    /// Returns the fastest gossip preset whose detection window covers `detection`.
    pub(crate) fn timing(&self) -> Timing {
        [Timing::LOCAL, Timing::LAN]
            .into_iter()
            .find(|timing| self.detection <= timing.detection)
            .unwrap_or(Timing::WAN)
    }

    /// Returns the value of `failover` for the start number `start` of a member. A restart usually changes it.
    pub(crate) fn failover_of(&self, member: &MemberName, start: u64) -> Option<Duration> {
        let turn = member.as_str().bytes().map(u64::from).sum::<u64>() + start;
        let index = usize::try_from(turn.checked_rem(self.failover.len() as u64)?).ok()?;

        self.failover.get(index).copied().filter(|failover| !failover.is_zero())
    }

    /// Like [`failover_of`](Self::failover_of), but only on a store, and only if it shortens the lease (R50).
    pub(crate) fn hold_of(&self, member: &MemberName, start: u64) -> Option<Duration> {
        let failover = self.failover_of(member, start)?;
        (self.backend == BackendKind::Store && failover < self.lease_ttl).then_some(failover)
    }

    /// Returns the longest time until a silent member is declared failed. On gossip, this is at
    /// least the preset's window.
    pub(crate) fn noticed_within(&self) -> Duration {
        match self.backend {
            BackendKind::Hub => self.detection,
            BackendKind::Store => self.detection.max(self.lease_ttl + Duration::from_secs(1)),
            BackendKind::Gossip => self.timing().detection.max(self.detection),
        }
    }

    const fn longest_tail(&self) -> Duration {
        if self.tail == 0 { Duration::ZERO } else { TAIL }
    }

    const fn resend(&self) -> Duration {
        if self.loss == 0 { Duration::ZERO } else { RESEND }
    }
}

/// Converts an option value to and from its text form.
trait Setting: Sized {
    fn read(text: &str) -> Result<Self, PlanError>;
    fn text(&self) -> String;
}

impl Setting for Duration {
    fn read(text: &str) -> Result<Self, PlanError> {
        parse_millis(text)
    }
    fn text(&self) -> String {
        millis(*self)
    }
}

impl Setting for u32 {
    fn read(text: &str) -> Result<Self, PlanError> {
        parse_word(text)
    }
    fn text(&self) -> String {
        self.to_string()
    }
}

impl Setting for NonZeroU32 {
    fn read(text: &str) -> Result<Self, PlanError> {
        parse_word(text)
    }
    fn text(&self) -> String {
        self.to_string()
    }
}

impl<T: FromStr + fmt::Display + Copy> Setting for Option<T> {
    fn read(text: &str) -> Result<Self, PlanError> {
        (text != "none").then(|| parse_word(text)).transpose()
    }
    fn text(&self) -> String {
        self.map_or_else(|| "none".to_owned(), |value| value.to_string())
    }
}

impl Setting for bool {
    fn read(text: &str) -> Result<Self, PlanError> {
        parse_word(text)
    }
    fn text(&self) -> String {
        self.to_string()
    }
}

impl Setting for BackendKind {
    fn read(text: &str) -> Result<Self, PlanError> {
        parse_word(text)
    }
    fn text(&self) -> String {
        self.to_string()
    }
}

impl Setting for Exclusivity {
    fn read(text: &str) -> Result<Self, PlanError> {
        parse_mode(text)
    }
    fn text(&self) -> String {
        mode_text(*self)
    }
}

impl<T: FromStr + fmt::Display + Ord> Setting for BTreeSet<T> {
    fn read(text: &str) -> Result<Self, PlanError> {
        text.split(',').filter(|name| !name.is_empty()).map(parse_word).collect()
    }
    fn text(&self) -> String {
        let names: Vec<String> = self.iter().map(T::to_string).collect();
        names.join(",")
    }
}

impl Setting for Vec<Duration> {
    fn read(text: &str) -> Result<Self, PlanError> {
        text.split(',').filter(|value| !value.is_empty()).map(parse_millis).collect()
    }
    fn text(&self) -> String {
        let values: Vec<String> = self.iter().copied().map(millis).collect();
        values.join(",")
    }
}

impl Setting for Strength {
    fn read(text: &str) -> Result<Self, PlanError> {
        match text {
            "linearizable" => Ok(Self::Linearizable),
            "best-effort" => Ok(Self::BestEffort),
            _ => Err(PlanError::word(text)),
        }
    }
    fn text(&self) -> String {
        match self {
            Self::Linearizable => "linearizable",
            Self::BestEffort => "best-effort",
        }
        .to_owned()
    }
}
