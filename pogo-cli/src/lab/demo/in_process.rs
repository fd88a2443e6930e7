//! A demo cluster whose members all run in this process.
//!
//! Each member runs its children on a separate tokio runtime, so killing a member stops exactly its
//! own children.

use std::{
    collections::BTreeMap,
    future::Future,
    io,
    sync::Arc,
    time::{Duration, Instant},
};

use futures_util::future::join_all;
use pogo::{ChildSpec, Supervisor, backend::Backend, cluster::Batch};
use tokio::{runtime, task::spawn_blocking, time::timeout};

use super::{
    DemoError,
    cluster::DemoCluster,
    crash::{Crash, Crashable},
    event::ProcessInfo,
};
use crate::kinds::service_monitor::ServiceMonitor;

/// The live members of an in-process demo.
#[derive(Debug)]
pub(crate) struct InProcessCluster {
    backend: Backend,
    monitor: ServiceMonitor,
    members: BTreeMap<String, Member>,
}

#[derive(Debug)]
struct Member {
    supervisor: Supervisor,
    crash: Crash,
    runtime: ChildRuntime,
}

/// How long to wait for children that block their thread.
const STOP_TIMEOUT: Duration = Duration::from_secs(10);

impl InProcessCluster {
    /// Creates an empty cluster.
    pub(crate) const fn new(backend: Backend, monitor: ServiceMonitor) -> Self {
        Self { backend, monitor, members: BTreeMap::new() }
    }
}

impl DemoCluster for InProcessCluster {
    async fn start_all(&mut self, names: &[String]) -> Result<(), DemoError> {
        for name in names {
            self.start(name).await?;
        }
        Ok(())
    }

    async fn start(&mut self, name: &str) -> Result<Duration, DemoError> {
        let begun = Instant::now();
        let runtime = ChildRuntime::new()?;
        let (membership, crash) = Crashable::new(Arc::clone(&self.backend.membership));
        let mut builder = Supervisor::builder("demo")
            .name(name)
            .membership(Arc::new(membership))
            .kind(self.monitor.clone());
        if let Some(cluster) = &self.backend.cluster {
            builder = builder.cluster(cluster.as_str());
        }
        let supervisor = runtime.run(builder.start()).await??;
        supervisor.ready().await?;
        self.members.insert(name.to_owned(), Member { supervisor, crash, runtime });
        Ok(begun.elapsed())
    }

    async fn uncordon(&self, name: &str) -> Result<(), DemoError> {
        let member = self.members.get(name).ok_or(DemoError::NoMember)?;
        let name = name
            .parse::<pogo::cluster::MemberName>()
            .map_err(io::Error::other)
            .map_err(DemoError::System)?;
        member.supervisor.uncordon(&name).await.map_err(io::Error::other).map_err(DemoError::System)
    }

    fn process(&self, _: &str) -> Option<ProcessInfo> {
        None
    }

    async fn start_children(&mut self, specs: Vec<ChildSpec>) -> Result<(), DemoError> {
        let member = self.members.values().next().ok_or(DemoError::NoMember)?;
        for started in member.supervisor.start_children(specs, Batch::AllOrNothing).await {
            started?;
        }
        Ok(())
    }

    /// Simulates a crash: stops the member's children, then drops its session without leaving.
    async fn kill(&mut self, name: &str) -> Result<Duration, DemoError> {
        let at = self.monitor.ledger.now();
        if let Some(Member { supervisor, crash, runtime }) = self.members.remove(name) {
            crash.freeze();
            runtime.stop().await;
            crash.drop_session();
            // The supervisor has no children or session left, so the demo need not wait for its exit.
            tokio::spawn(async move { supervisor.shutdown().await });
        }
        Ok(at)
    }

    fn fallen(&self) -> Option<String> {
        None
    }

    async fn shutdown(&mut self) {
        let members = std::mem::take(&mut self.members).into_values();
        join_all(members.map(|member| async move {
            drop(timeout(STOP_TIMEOUT, member.supervisor.shutdown()).await);
            member.runtime.stop().await;
        }))
        .await;
    }
}

/// The tokio runtime for one member's children.
#[derive(Debug)]
struct ChildRuntime(Option<runtime::Runtime>);

impl ChildRuntime {
    fn new() -> Result<Self, DemoError> {
        runtime::Builder::new_multi_thread()
            .worker_threads(1)
            .thread_name("pogo-children")
            .enable_all()
            .build()
            .map(|runtime| Self(Some(runtime)))
            .map_err(DemoError::System)
    }

    /// Runs `task` on this runtime.
    async fn run<T: Send + 'static>(
        &self,
        task: impl Future<Output = T> + Send + 'static,
    ) -> Result<T, DemoError> {
        match &self.0 {
            Some(runtime) => {
                runtime.spawn(task).await.map_err(io::Error::other).map_err(DemoError::System)
            }
            None => Err(DemoError::System(io::Error::other("the member's runtime has stopped"))),
        }
    }

    /// Shuts down the runtime and waits until all children are dropped.
    async fn stop(mut self) {
        if let Some(runtime) = self.0.take() {
            // Joining the runtime's threads blocks, so do it on a blocking thread.
            drop(spawn_blocking(move || runtime.shutdown_timeout(STOP_TIMEOUT)).await);
        }
    }
}

impl Drop for ChildRuntime {
    fn drop(&mut self) {
        if let Some(runtime) = self.0.take() {
            runtime.shutdown_background();
        }
    }
}

#[cfg(test)]
mod tests {
    use pogo::{
        backend::{AllBackends, Backends, membership::DownReason},
        monitor::{Event, EventItem},
    };

    use super::*;

    #[tokio::test]
    async fn killed_member_is_reported_as_failed_and_can_restart() {
        let backend = AllBackends::open("memory://killed-member").unwrap();
        let mut cluster = InProcessCluster::new(backend, ServiceMonitor::default());
        cluster.start_all(&["pogo-1", "pogo-2"].map(str::to_owned)).await.unwrap();
        let other = cluster.members["pogo-2"].supervisor.clone();
        let mut events = other.events();
        // Receiving the snapshot confirms that the subscription is active.
        events.next().await;
        cluster.kill("pogo-1").await.unwrap();
        let reason = loop {
            let item = events.next().await;
            if let Some(EventItem::Event(Event::MemberGone { member, reason })) = item {
                assert_eq!(member.name.as_str(), "pogo-1");
                break reason;
            }
        };
        assert_eq!(reason, DownReason::Failed, "a killed member should be reported as failed");
        cluster.start("pogo-1").await.unwrap();
        assert_eq!(other.members().await.unwrap().len(), 2);
        cluster.shutdown().await;
    }
}
