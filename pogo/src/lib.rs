// The README links to manual pages that are not packaged with the crate. These definitions take
// precedence because they come first, and redirect the links to API items.
#![doc = "[calls]: SupervisorOver::call"]
#![doc = "[kit]: ChildKinds"]
#![doc = "[library]: SupervisorOver"]
#![doc = "[promises]: Exclusivity"]
#![doc = ""]
#![doc = include_str!("../README.md")]
//!
//! Rule numbers in the backend documentation, such as R13, refer to `docs/development/algorithm/`
//! in the repository.

mod backends;
#[cfg(feature = "http")]
pub mod http;
mod metrics;

/// Computes which member owns a child.
pub use pogo_core::placement;
/// Types for implementing a custom backend.
pub use pogo_core::{id, membership, record, time};
pub use pogo_core::{
    id::{
        BootId, ChildId, ClusterName, FencingToken, Generation, IdError, Incarnation, Kind,
        MemberId, MemberName, RunId, Scope, SetName,
    },
    membership::{DownReason, Health, MemberStatus, Membership, MembershipError},
    node::{
        AllowListError, ChildInfo, DrainReport, Drained, Ending, Event, Exclusion, ExitReason,
        Explanation, FailedChild, Feature, LeavePlan, Listing, MemberView, MissingState, Only,
        PendingReason, RequestError, StartChildError, Started, Status, StopDelay, StopReason,
        StuckWrites, Terminated,
    },
    runtime::{
        ApplyError, ApplyOptions, ApplyReport, Backend, BackendError, BackendUrl, Backends, Batch,
        Builder as BuilderOver, BusyGuard, CallError, Callable, Calling, Child, ChildContext,
        ChildError, ChildKinds, ChildRef, ChildState, ChildStateError, ChildWatch, ClusterSnapshot,
        DrainOutcome, EventItem, Events, Exit, HandOverError, Histogram, KeepError, MemoryOnly,
        Metrics, Naming, Replied, ReplyTo, RestoreOptions, RestoreReport, Snapshot, SnapshotError,
        SnapshotFile, SnapshotFormatError, SnapshotStream, SnapshotSummary, StartError,
        StateChoice, StateError, StateVersion, StopDeadline, Stopped, Supervisor as SupervisorOver,
        WaitError,
    },
    spec::{
        Args, ChildSpec, Exclusivity, Finding, FindingError, Handover, Labels, PlacementRules,
        Restart, Shutdown, SpecError,
    },
};

pub use pogo_core::spec::limits;

pub use self::{
    backends::AllBackends,
    metrics::{metrics_text, traffic_metrics, traffic_text},
};

/// The etcd backend: configuration and the fencing token epoch.
#[cfg(feature = "etcd")]
pub use pogo_membership_etcd as etcd;
/// The gossip backend: configuration, cluster keys and traffic statistics.
#[cfg(feature = "gossip")]
pub use pogo_membership_gossip as gossip;
/// The libp2p backend: configuration, peer identities and traffic statistics.
#[cfg(feature = "libp2p")]
pub use pogo_membership_libp2p as libp2p;
/// The Redis backend: configuration and the fencing token epoch.
#[cfg(feature = "redis")]
pub use pogo_membership_redis as redis;
/// Jobs that run once per due time in the cluster.
#[cfg(feature = "schedule")]
pub use pogo_schedule as schedule;

/// The in-memory backend, which lets tests inject partitions, outages and evictions.
///
/// See the [example in the crate documentation](crate#test-your-children).
pub mod memory {
    pub use pogo_core::memory::{Backup, Faults, HubConfig, MemoryBackend};
}

/// A cloneable handle to one cluster member, which runs its share of the children.
///
/// The methods are documented on [`SupervisorOver`]. Use that type directly for custom
/// [`Backends`].
///
/// # Examples
///
/// ```
/// use std::time::Duration;
///
/// use pogo::{Args, prelude::*};
///
/// # #[tokio::main]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// let worker = |(): (), cx: ChildContext| async move {
///     cx.stopping().await;
///     Ok(())
/// };
/// let builder = Supervisor::builder("jobs").backend("memory://jobs").kind_fn("worker", worker);
/// let supervisor = builder.start().await?;
///
/// let id: ChildId = "worker/1".parse()?;
/// let spec = ChildSpec::of_kind(id.clone(), "worker".parse()?, Args::new(&())?);
/// supervisor.start_child(spec).await?;
/// supervisor.wait_running(&id, Duration::from_secs(30)).await?;
/// supervisor.terminate_child(&id).await?;
/// supervisor.shutdown().await;
/// # Ok(())
/// # }
/// ```
#[doc(alias = "DynamicSupervisor", alias = "member")]
pub type Supervisor = pogo_core::runtime::Supervisor<AllBackends>;

/// Configures and starts a [`Supervisor`]. The methods are documented on [`BuilderOver`].
///
/// # Examples
///
/// ```
/// # async fn example() -> Result<(), pogo::StartError> {
/// let supervisor = pogo::Supervisor::builder("jobs")
///     .backend("gossip://0.0.0.0:7946?key=pogo.key&seeds=10.0.0.1,10.0.0.2")
///     .name("shop-1")
///     .label("disk", "ssd")
///     .min_members(2)
///     .start()
///     .await?;
/// # Ok(())
/// # }
/// ```
pub type Builder = pogo_core::runtime::Builder<AllBackends>;

/// The most commonly used types, for `use pogo::prelude::*`.
pub mod prelude {
    pub use crate::{
        Child, ChildContext, ChildId, ChildSpec, Exit, Listing, Restart, Shutdown, StopReason,
        Supervisor,
    };
}
