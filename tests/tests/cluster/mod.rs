//! An in-process test cluster on `memory://` or loopback gossip that uses only the public API.

mod backend;
#[path = "../../../pogo-cli/src/lab/demo/crash.rs"]
mod crash;
mod events;

use std::{
    collections::BTreeSet,
    fmt::Debug,
    ops::Deref,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use futures_util::future::join_all;
use pogo::{
    Args, Builder, Child, ChildContext, ChildId, ChildInfo, ChildSpec, Exit, Listing, Status,
    Supervisor,
    cluster::{MemberName, MemberView, Started},
};
use pogo_core::placement::{Candidate, ChildKey, owner};
use pogo_membership_memory::{HubConfig, MemoryBackend};
use pogo_runtime::internal;
pub(crate) use pogo_test_support::ledger::{Ledger, Order};
use pogo_test_support::wait::{retry, timed_out};
use tokio::{runtime, task::spawn_blocking, time::timeout};

use self::{
    backend::Backend,
    crash::{Crash, Crashable},
};
pub(crate) use self::{
    backend::{On, on_every_backend},
    events::{listen, next},
};

/// The scope of every cluster here.
const SCOPE: &str = "tests";

/// Timeout for any wait, chosen generously for busy machines.
pub(crate) const WITHIN: Duration = Duration::from_secs(20);

/// Polls until the closure returns `Ok`. Panics with the last error on timeout.
pub(crate) async fn eventually<T, S: Debug>(
    what: &str,
    poll: impl AsyncFnMut() -> Result<T, S>,
) -> T {
    let result = retry(Duration::from_millis(5), WITHIN, poll).await;
    result.unwrap_or_else(|state| timed_out(what, WITHIN, &state))
}

/// An isolated cluster for one test, with a record of its children's runs.
#[derive(Debug, Clone)]
pub(crate) struct Cluster {
    name: String,
    backend: Backend,
    sync_interval: Option<Duration>,
    pub(crate) ledger: Ledger,
}

impl Cluster {
    /// Creates an empty cluster on `memory://`.
    pub(crate) fn new(test: &str) -> Self {
        Self::on(On::Memory, test)
    }

    /// Creates an empty cluster on the given backend.
    pub(crate) fn on(on: On, test: &str) -> Self {
        static USED: AtomicUsize = AtomicUsize::new(0);
        let name = format!("{test}-{}", USED.fetch_add(1, Ordering::Relaxed));
        Self { name, backend: Backend::new(on), sync_interval: None, ledger: Ledger::default() }
    }

    /// Postpones periodic reconciliation, so that a test times out if progress depends on it.
    pub(crate) fn without_periodic_sync(self) -> Self {
        Self { sync_interval: Some(Duration::from_secs(3600)), ..self }
    }

    /// Creates a cluster on a private in-memory backend with custom capabilities. Members reach it
    /// through [`Self::killable`] or [`Self::directly`], not by URL.
    pub(crate) fn with_config(test: &str, config: HubConfig) -> Self {
        Self { backend: Backend::Memory(MemoryBackend::with_config(config)), ..Self::new(test) }
    }

    /// Configures `builder` with this cluster's backend object instead of a URL.
    pub(crate) fn directly(&self, builder: Builder) -> Builder {
        builder.cluster(&self.name).membership(self.backend.membership())
    }

    pub(crate) fn url(&self) -> String {
        format!("memory://{}", self.name)
    }

    /// Forcibly ends a member's session.
    pub(crate) fn evict(&self, member: &str) {
        let cluster = self.name.parse().expect("valid cluster name");
        let Backend::Memory(backend) = &self.backend else {
            panic!("eviction needs the memory backend")
        };
        let faults = backend.faults(&cluster, &SCOPE.parse().expect("valid scope"));
        faults.evict(&member.parse().expect("valid name"));
    }

    /// Returns a supervisor builder with the [`Steady`] kind registered.
    pub(crate) fn builder(&self, member: &str) -> Builder {
        let builder =
            Supervisor::builder(SCOPE).name(member).kind(Steady { ledger: self.ledger.clone() });
        let builder = match self.sync_interval {
            Some(interval) => builder.sync_interval(interval),
            None => builder,
        };
        match &self.backend {
            Backend::Memory(_) => builder.backend(self.url()),
            // Use a short timeout, because some seeds may have left permanently.
            Backend::Gossip(_) => self.directly(builder).join_timeout(Duration::from_secs(2)),
        }
    }

    /// Starts a member with default settings and waits until it is ready.
    pub(crate) async fn member(&self, name: &str) -> Supervisor {
        started(self.builder(name)).await
    }

    /// Starts members concurrently and waits until they see each other.
    pub(crate) async fn members<const N: usize>(&self, names: [&str; N]) -> [Supervisor; N] {
        let members = join_all(names.map(|name| self.member(name))).await;
        let members: [Supervisor; N] = members.try_into().expect("one member per name");
        wait_for_members(&members).await;
        members
    }

    /// Starts a member that can be killed. Its children run on a dedicated runtime.
    pub(crate) async fn killable(&self, name: &str) -> KillableMember {
        self.killable_with(self.builder(name)).await
    }

    /// Like [`killable`](Self::mortal), with other settings.
    pub(crate) async fn killable_with(&self, builder: Builder) -> KillableMember {
        let runtime = runtime::Builder::new_multi_thread()
            .worker_threads(2)
            .enable_all()
            .build()
            .expect("failed to build runtime");
        let (backend, crash) = Crashable::new(self.backend.membership());
        let builder = builder.cluster(&self.name).membership(Arc::new(backend));
        let supervisor = runtime.spawn(started(builder)).await.expect("start panicked");
        KillableMember { supervisor, crash, runtime: Some(runtime) }
    }

    /// Starts killable members concurrently and waits until they see each other.
    pub(crate) async fn killable_members<const N: usize>(
        &self,
        names: [&str; N],
    ) -> [KillableMember; N] {
        let members = join_all(names.map(|name| self.killable(name))).await;
        let members: [KillableMember; N] = members.try_into().expect("one member per name");
        wait_for_members(&members.each_ref().map(|member| Supervisor::clone(member))).await;
        members
    }

    /// Waits until every member lists exactly `ids` as running, and the ledger confirms that each
    /// runs once on the listed member.
    pub(crate) async fn settled(&self, members: &[&Supervisor], ids: &[ChildId]) {
        let wanted: BTreeSet<_> = ids.iter().cloned().collect();
        eventually("every child runs once and every member lists that", async || {
            let mut listings = Vec::new();
            for member in members {
                listings.push(member.which_children(Listing::Global).await.expect("no listing"));
            }
            let first = listings.first().cloned().unwrap_or_default();
            let listed: BTreeSet<_> = first.iter().map(|child| child.id.clone()).collect();
            let running = first.iter().all(|child| child.status == Status::Running);
            let places: Vec<_> =
                first.iter().filter_map(|it| Some((it.id.clone(), it.member.clone()?))).collect();
            let equal = listings.iter().all(|listing| *listing == first);
            if listed == wanted && running && equal && places == self.ledger.live() {
                return Ok(());
            }
            let wrong: Vec<_> = first.into_iter().filter(|it| it.status != Status::Running).collect();
            let lacking: Vec<_> = wanted.difference(&listed).cloned().collect();
            let live = self.ledger.live();
            Err(format!(
                "equal: {equal}, listed {}, lacking {lacking:?}, not running {wrong:#?}, live {}: {:?}",
                listed.len(),
                live.len(),
                live.iter().filter(|it| !places.contains(it)).collect::<Vec<_>>()
            ))
        })
        .await;
    }
}

/// A member that can be killed.
#[derive(Debug)]
pub(crate) struct KillableMember {
    supervisor: Supervisor,
    crash: Crash,
    runtime: Option<runtime::Runtime>,
}

impl KillableMember {
    /// Kills the member if `dies` is true, and shuts it down gracefully otherwise.
    pub(crate) async fn kill_or_shut_down(self, dies: bool) {
        if dies {
            self.kill().await;
        } else {
            self.shutdown().await;
        }
    }

    /// Simulates `kill -9`: drops the children without notifying peers or releasing claims.
    pub(crate) async fn kill(mut self) {
        self.crash.freeze();
        if let Some(runtime) = self.runtime.take() {
            // Shutting down a runtime blocks, so it must not run on an async worker.
            spawn_blocking(move || runtime.shutdown_timeout(WITHIN))
                .await
                .expect("runtime shutdown failed");
        }
        self.crash.drop_session();
        timeout(WITHIN, self.supervisor.shutdown()).await.expect("shutdown timed out");
    }
}

impl Deref for KillableMember {
    type Target = Supervisor;

    fn deref(&self) -> &Supervisor {
        &self.supervisor
    }
}

impl Drop for KillableMember {
    fn drop(&mut self) {
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
        }
    }
}

/// The default test child. It runs until its supervisor or the test stops it.
#[derive(Debug)]
pub(crate) struct Steady {
    ledger: Ledger,
}

impl Child for Steady {
    const KIND: &'static str = "steady";
    type Args = u32;
    type State = ();

    async fn run(&self, args: u32, cx: ChildContext) -> Exit {
        let mut span = self.ledger.open(&cx, args);
        cx.ready_at(span.address());
        tokio::select! {
            reason = cx.stopping() => {
                span.record_stop(reason);
                Ok(())
            }
            order = span.order() => match order {
                Order::Finish => Ok(()),
                Order::Fail => Err("ordered to fail".into()),
                Order::Panic => panic!("ordered to panic"),
            },
        }
    }
}

/// Returns a [`Steady`] spec with the ID `steady/<name>`.
pub(crate) fn steady(name: &str) -> ChildSpec {
    steady_with(name, 0)
}

pub(crate) fn steady_with(name: &str, args: u32) -> ChildSpec {
    ChildSpec::new::<Steady>(name, &args).expect("valid spec")
}

/// Returns `count` [`Steady`] specs and their IDs.
pub(crate) fn steady_specs(prefix: &str, count: usize) -> (Vec<ChildSpec>, Vec<ChildId>) {
    let specs: Vec<_> = (0..count).map(|n| steady(&format!("{prefix}{n}"))).collect();
    let ids = specs.iter().map(|spec| spec.id.clone()).collect();
    (specs, ids)
}

/// Returns the member that placement chooses for `id`.
pub(crate) fn owner_among<'a>(id: &ChildId, members: &[&'a str]) -> &'a str {
    let names: Vec<MemberName> =
        members.iter().map(|name| name.parse().expect("valid name")).collect();
    let candidates: Vec<_> = names.iter().map(|name| Candidate::new(name, 1)).collect();
    let owner = owner(ChildKey::new(id.as_str()), &candidates).expect("an owner").name();
    members.iter().find(|name| **name == owner.as_str()).expect("the owner should be a member")
}

/// Returns `count` specs that placement assigns to `member`.
pub(crate) fn owned_by(member: &str, members: &[&str], count: usize) -> Vec<ChildSpec> {
    let all = (0..).map(|n| steady(&format!("c{n}")));
    all.filter(|spec| owner_among(&spec.id, members) == member).take(count).collect()
}

/// Starts a member and waits until it is ready.
pub(crate) async fn started(builder: Builder) -> Supervisor {
    let supervisor = builder.start().await.expect("start failed");
    timeout(WITHIN, supervisor.ready()).await.expect("ready timed out").expect("ready failed");
    supervisor
}

/// Waits until all `members` see each other.
pub(crate) async fn wait_for_members(members: &[Supervisor]) {
    for member in members {
        eventually("the members see each other", async || {
            let seen = members_of(member).await;
            if seen.len() == members.len() { Ok(()) } else { Err(seen) }
        })
        .await;
    }
}

pub(crate) async fn members_of(member: &Supervisor) -> Vec<MemberView> {
    member.members().await.expect("members failed")
}

/// Starts new children and asserts that each is accepted.
pub(crate) async fn accepted(member: &Supervisor, specs: impl IntoIterator<Item = ChildSpec>) {
    for started in member.start_children(specs, pogo::cluster::Batch::EachAlone).await {
        assert_eq!(started.expect("start failed"), Started::Accepted);
    }
}

/// Waits until a child runs.
pub(crate) async fn running(member: &Supervisor, id: &ChildId) -> ChildInfo {
    member.wait_running(id, WITHIN).await.expect("child should run")
}

/// Waits until a child is running and returns its member.
pub(crate) async fn holder(member: &Supervisor, id: &ChildId) -> MemberName {
    running(member, id).await.member.expect("a running child has a member")
}

/// Returns a spec of the given kind without arguments.
pub(crate) fn of_kind(kind: &str, id: &str) -> ChildSpec {
    let args = Args::new(&()).expect("valid args");
    ChildSpec::of_kind(id.parse().expect("valid id"), kind.parse().expect("valid kind"), args)
}

/// Returns `member`'s current view of a child.
pub(crate) async fn seen(member: &Supervisor, id: &ChildId) -> Option<ChildInfo> {
    internal::lookup_child(member, id).await.expect("lookup failed")
}
