//! Test helpers for starting supervisors and waiting for conditions.

use std::{
    fmt::Debug,
    future::Future,
    sync::{
        Arc,
        atomic::{AtomicU32, Ordering},
    },
    time::Duration,
};

use pogo_core::{
    id::{ChildId, Kind},
    spec::{Args, ChildSpec},
};
use pogo_membership_memory::{Faults, HubConfig, MemoryBackend};
use pogo_runtime::MemoryOnly;
use pogo_test_support::wait::eventually_every;
use serde::Serialize;
use tokio::time::timeout;

pub(crate) type Supervisor = pogo_runtime::Supervisor<MemoryOnly>;
pub(crate) type Builder = pogo_runtime::Builder<MemoryOnly>;

/// A timeout that is generous even on a busy machine.
pub(crate) const WITHIN: Duration = Duration::from_secs(30);

/// An isolated in-memory cluster.
#[derive(Clone)]
pub(crate) struct Cluster(Arc<MemoryBackend>);

impl Cluster {
    pub(crate) fn new() -> Self {
        Self::with(HubConfig::default())
    }

    pub(crate) fn with(config: HubConfig) -> Self {
        // `tracing` can cache a call site as disabled if it is first used while a subscriber is being installed.
        crate::logging::listen();
        Self(Arc::new(MemoryBackend::with_config(config)))
    }

    pub(crate) fn faults(&self) -> Faults {
        self.0.faults(&"pogo".parse().unwrap(), &"test".parse().unwrap())
    }

    pub(crate) fn member(&self, name: &str) -> Builder {
        let settle = Duration::from_millis(50);
        let backend = Arc::<MemoryBackend>::clone(&self.0);
        Supervisor::builder("test").membership(backend).name(name).view_settle(settle)
    }
}

/// Returns a builder for a single-member cluster.
pub(crate) fn alone() -> Builder {
    Cluster::new().member("a")
}

pub(crate) async fn ready(builder: Builder) -> Supervisor {
    let supervisor = builder.start().await.expect("did not start");
    timeout(WITHIN, supervisor.ready()).await.expect("not ready").expect("the supervisor stopped");
    supervisor
}

pub(crate) fn id(text: &str) -> ChildId {
    ChildId::new(text).unwrap()
}

pub(crate) fn child(kind: &str, name: &str, args: &impl Serialize) -> ChildSpec {
    ChildSpec::of_kind(id(name), Kind::new(kind).unwrap(), Args::new(args).unwrap())
}

/// Polls until the closure returns `Ok`. On timeout, panics with the last error.
pub(crate) async fn eventually<T, S: Debug, Fut>(what: &str, look: impl FnMut() -> Fut) -> T
where
    Fut: Future<Output = Result<T, S>>,
{
    eventually_every(Duration::from_millis(5), what, WITHIN, look).await
}

/// A counter shared between a test and its children.
#[derive(Debug, Clone, Default)]
pub(crate) struct Count(Arc<AtomicU32>);

impl Count {
    pub(crate) fn add(&self) {
        self.0.fetch_add(1, Ordering::SeqCst);
    }

    pub(crate) fn now(&self) -> u32 {
        self.0.load(Ordering::SeqCst)
    }

    /// Returns a guard that increments the counter when dropped.
    pub(crate) fn on_drop(&self) -> OnDrop {
        OnDrop(self.clone())
    }

    pub(crate) async fn reaches(&self, number: u32) {
        eventually("counted so far", || async {
            if self.now() >= number { Ok(()) } else { Err(self.now()) }
        })
        .await;
    }
}

pub(crate) struct OnDrop(Count);

impl Drop for OnDrop {
    fn drop(&mut self) {
        self.0.add();
    }
}
