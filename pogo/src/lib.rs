// The README links to manual pages that are not packaged with the crate. These definitions take
// precedence because they come first, and redirect the links to API items.
#![doc = "[attribute]: macro@entity"]
#![doc = "[entities]: mod@entity"]
#![doc = "[index]: api_index"]
#![doc = "[modes]: Exclusivity"]
#![doc = "[urls]: backend::AllBackends"]
#![doc = ""]
#![doc = include_str!("../README.md")]
#![cfg_attr(docsrs, feature(doc_cfg))]

mod backends;
mod call_all;
#[cfg(feature = "http")]
pub mod http;
mod metrics;
mod modules;
mod prepare;
mod workers;

pub use pogo_core::{
    id::{ChildId, FencingToken},
    node::{ChildInfo, Listing, Status, StopReason},
    spec::{Args, ChildSpec, Exclusivity, Restart, Shutdown, limits},
};
pub use pogo_runtime::{
    CallError, Callable, Child, ChildContext, ChildError, ChildKinds, ChildRef, CustomerError,
    Exit, Job, StartError, Stopped,
};

pub use self::{
    call_all::SupervisorExt,
    modules::{backend, child, cluster, error, monitor, snapshot},
    prepare::prepare,
    workers::Workers,
};

// Second paths to two modules of `backend`, which programs written after the examples of 0.8.0 use.
#[doc(hidden)]
pub use pogo_core::{id, membership};

/// One member of a cluster, with every backend of this build.
#[cfg(not(doc))]
pub type Supervisor = pogo_runtime::Supervisor<backend::AllBackends>;

/// Configures and starts a [`Supervisor`].
#[cfg(not(doc))]
pub type Builder = pogo_runtime::Builder<backend::AllBackends>;

// The page of a type alias has no methods without JavaScript, and no link leads to it. The documentation therefore
// shows the generic types in place of their aliases.
/// One member of a cluster, which runs its share of the children. Create it with [`Supervisor::builder`].
///
/// Write `pogo::Supervisor` without the parameter `B`, which is fixed to [`backend::AllBackends`]. For another `B`,
/// use [`backend::SupervisorOver`].
///
#[cfg(doc)]
#[doc(inline)]
pub use pogo_runtime::Supervisor;

/// Configures and starts a [`Supervisor`].
///
/// Write `pogo::Builder` without the parameter `B`, and get one from [`Supervisor::builder`].
///
#[cfg(doc)]
#[doc(inline)]
pub use pogo_runtime::Builder;

#[doc(inline)]
pub use pogo_entity as entity;
#[doc = include_str!("entity_attribute.md")]
pub use pogo_macros::entity;
/// The etcd backend: configuration and the fencing token epoch.
#[cfg(any(feature = "etcd", feature = "etcd-ring"))]
pub use pogo_membership_etcd as etcd;
/// The gossip backend: configuration, cluster keys and traffic statistics.
#[cfg(feature = "gossip")]
pub use pogo_membership_gossip as gossip;
/// The libp2p backend: configuration, peer identities and traffic statistics.
#[cfg(feature = "libp2p")]
pub use pogo_membership_libp2p as libp2p;
/// The PostgreSQL backend: configuration, the schema, its migration and the fencing token epoch.
#[cfg(any(feature = "postgres", feature = "postgres-ring"))]
pub use pogo_membership_postgres as postgres;
/// The Redis backend: configuration and the fencing token epoch.
#[cfg(any(feature = "redis", feature = "redis-ring"))]
pub use pogo_membership_redis as redis;
/// Jobs that run once per due time in the cluster.
#[cfg(feature = "schedule")]
pub use pogo_schedule as schedule;

/// The in-memory backend, which lets tests inject partitions, outages and evictions.
///
/// Members in one process that have the same `memory://NAME` URL form a cluster. Give each its own [name](Builder::name).
/// The URL `memory://` alone gives a member a private cluster. If tokio's clock is paused at its start, it runs in that virtual time.
///
/// To inject faults, pass one [`MemoryBackend`](memory::MemoryBackend) to [`Builder::membership`] of each member, and get the switches from its
/// [`faults`](memory::MemoryBackend::faults).
///
/// # Examples
///
/// A partition duplicates a child, and one instance remains after it heals:
///
/// ```rust
/// use std::sync::Arc;
///
/// use pogo::{ChildInfo, Status, Stopped, memory::MemoryBackend, prelude::*};
///
/// /// Waits until `member` sees the child running on `holder`.
/// async fn sees(member: &Supervisor, id: &ChildId, holder: &str) -> Result<(), Stopped> {
///     let mut child = member.watch(id).await?;
///     while child.changed().await {
///         let is_there = |it: ChildInfo| {
///             it.status == Status::Running && it.member.is_some_and(|name| name.as_str() == holder)
///         };
///         if child.latest().is_some_and(is_there) {
///             return Ok(());
///         }
///     }
///     Err(Stopped)
/// }
///
/// #[tokio::main]
/// async fn main() -> Result<(), Box<dyn std::error::Error>> {
///     let backend = MemoryBackend::isolated();
///     let faults = backend.faults(&"pogo".parse()?, &"test".parse()?); // the cluster and its scope
///     let member = |name| {
///         let builder = Supervisor::builder("test").name(name).membership(Arc::new(backend.clone()));
///         let idle = |(): (), cx: ChildContext| async move {
///             cx.stopping().await;
///             Ok(())
///         };
///         builder.kind_fn("idle", idle).start()
///     };
///     let a = member("a").await?;
///     let b = member("b").await?;
///     let id: ChildId = "idle/x".parse()?;
///     a.start_child(ChildSpec::of_kind(id.clone(), "idle".parse()?, Args::new(&())?)).await?;
///
///     faults.partition(&[["a".parse()?].into(), ["b".parse()?].into()]);
///     sees(&a, &id, "a").await?;
///     sees(&b, &id, "b").await?;
///     faults.heal();
///     tokio::select! { // placement decides which instance survives
///         it = async { sees(&a, &id, "b").await } => it?,
///         it = async { sees(&b, &id, "a").await } => it?,
///     }
///     Ok(())
/// }
/// ```
///
/// With tokio's `test-util` feature, a child's timers can fire immediately. In a named cluster, a supervisor without scheduled
/// jobs has its own clock, so the timeouts of `wait_running` and `wait_gone` still use real time.
///
/// ```rust
/// use std::time::Duration;
///
/// use pogo::prelude::*;
///
/// #[tokio::main(flavor = "current_thread", start_paused = true)] // or `tokio::test`
/// async fn main() -> Result<(), Box<dyn std::error::Error>> {
///     let daily = |(): (), cx: ChildContext| async move {
///         tokio::time::sleep(Duration::from_secs(24 * 60 * 60)).await;
///         cx.set_status(&"a day has passed")?;
///         cx.stopping().await;
///         Ok(())
///     };
///     let builder = Supervisor::builder("test").backend("memory://days").kind_fn("daily", daily);
///     let member = builder.start().await?;
///     let id: ChildId = "daily/x".parse()?;
///     member.start_child(ChildSpec::of_kind(id.clone(), "daily".parse()?, Args::new(&())?)).await?;
///     member.wait_running(&id, Duration::from_secs(5)).await?;
///
///     let mut child = member.watch(&id).await?;
///     while child.changed().await {
///         if child.latest().is_some_and(|it| it.app_status.is_some()) {
///             break;
///         }
///     }
///     member.shutdown().await;
///     Ok(())
/// }
/// ```
pub mod memory {
    pub use pogo_membership_memory::{Backup, Faults, HubConfig, MemoryBackend};
}

#[cfg(doc)]
#[doc = include_str!("api_index.md")]
#[doc = ""]
#[doc = "[attribute]: macro@crate::entity"]
// If a feature is off, its items link to the section that names the feature.
#[cfg_attr(
    not(feature = "http"),
    doc = "[`http::EntityRoutes`]: crate#next-steps",
    doc = "[`http::router`]: crate#next-steps",
    doc = "[`http::serve`]: crate#next-steps",
    doc = "[`http::serve_until_shutdown`]: crate#next-steps"
)]
#[cfg_attr(
    not(feature = "schedule"),
    doc = "[`schedule::BuilderExt::cron`]: crate#next-steps",
    doc = "[`schedule::Schedule::run`]: crate#next-steps"
)]
pub mod api_index {}

/// The most commonly used types, for `use pogo::prelude::*`.
pub mod prelude {
    #[cfg(feature = "schedule")]
    #[doc(no_inline)]
    pub use crate::schedule::BuilderExt as _;
    #[doc(no_inline)]
    pub use crate::{
        Args, Callable, Child, ChildContext, ChildId, ChildSpec, CustomerError, Exclusivity, Exit,
        FencingToken, Job, Listing, Restart, Shutdown, StopReason, Supervisor, SupervisorExt as _,
        Workers,
    };
}

/// Compiles the examples of the manual as doctests.
#[cfg(doctest)]
mod manual {
    #[doc = include_str!("../../docs/guide/entities.md")]
    mod guide_entities {}
    #[doc = include_str!("../../docs/library/tasks.md")]
    mod tasks {}
    #[doc = include_str!("../../docs/library/outbox.md")]
    mod outbox {}
    #[doc = include_str!("../../docs/library/state.md")]
    mod state {}
    #[doc = include_str!("../../docs/library/by-hand.md")]
    mod by_hand {}
}
