//! A conformance suite harness for any real store server.
//!
//! Cases share one server under separate cluster names, and it stops with its last user. Cases that
//! disrupt the server get a dedicated one.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Mutex, Weak},
    thread,
    time::Duration,
};

use async_trait::async_trait;
use pogo_conformance::{Case, Cluster, HarnessError, Means, Need, Process, cases};
use pogo_core::{
    id::{ClusterName, MemberName},
    membership::{Capabilities, Membership},
};
use pogo_membership_redis::CallsConfig;
use tokio::sync::OnceCell;

use crate::{etcd::Authority, members::TTL, proxy::Route};

/// Extra time allowed because concurrent tests compete for CPU.
pub(crate) const SLACK: Duration = Duration::from_secs(3);

/// The cases that run many members on one thread, and in which no lease may expire. A busy machine can delay their
/// renewals by more than [`TTL`].
const LONG_LEASE_CASES: [&str; 1] = ["claim_has_one_owner_among_many_racers"];
const LONG_TTL: Duration = Duration::from_secs(30);

/// What kind of server a cluster needs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    /// The server shared by all non-disruptive cases.
    Shared,
    Own,
    /// A dedicated server that requires authentication.
    WithLogin,
    Encrypted,
    /// A dedicated server with little space.
    Small,
}

/// Administration and fault injection for a store server.
#[async_trait]
pub(crate) trait Server: Send + Sync + Sized + 'static {
    type Backend: Membership;

    /// Returns the slot for the shared server, which stops when its last user drops it.
    fn shared() -> &'static tokio::sync::Mutex<Weak<Self>>;

    async fn start_for(kind: Kind, authority: &Authority) -> Arc<Self>;

    /// Returns the capabilities expected of a backend on this server.
    fn promises(ttl: Duration) -> Capabilities;

    /// Creates an independent backend for `endpoints`.
    async fn process(
        kind: Kind,
        ttl: Duration,
        authority: &Authority,
        cluster: &ClusterName,
        endpoints: &[String],
    ) -> Self::Backend;

    async fn new_route(&self) -> Route;

    async fn kill_server(&self);

    async fn restart_server(&self);

    async fn wipe_data(&self);

    async fn take_backup(&self);

    async fn restore_backup(&self);

    /// Waits in the background for new writes, discards their change history, and reconnects
    /// `routes`.
    async fn discard_unread_changes(self: Arc<Self>, cluster: ClusterName, routes: Vec<Arc<Route>>);

    /// Exhausts or frees the space of a [`Kind::Small`] server.
    async fn set_full(&self, is_full: bool) -> Result<(), HarnessError>;

    /// Returns a backend with a wrong password.
    async fn intruder(&self) -> Arc<dyn Membership>;

    /// Returns the storage used by members' status reports, in bytes.
    async fn reported_bytes(&self, cluster: &ClusterName) -> u64;
}

/// The backend and route of one simulated process.
struct Joined<B> {
    route: Arc<Route>,
    backend: Arc<B>,
}

/// One named test cluster on a store server.
pub(crate) struct Store<S: Server> {
    name: ClusterName,
    kind: Kind,
    ttl: Duration,
    authority: Authority,
    server: OnceCell<Arc<S>>,
    processes: Mutex<BTreeMap<Process, Joined<S::Backend>>>,
}

/// Returns the supported fault-injection capabilities.
pub(crate) fn means() -> BTreeSet<Means> {
    [
        Means::CutOff,
        Means::Outage,
        Means::Restart,
        Means::Wipe,
        Means::Restore,
        Means::LoseFeed,
        Means::Intruder,
        Means::OtherWire,
        Means::Measure,
        Means::DelayReplies,
        Means::DropReplies,
        Means::Fill,
        Means::Calls,
    ]
    .into()
}

/// Returns the settings for calls on a free loopback port.
/// Members do not expel each other, because some cases need a dropped session to keep its lease.
pub(crate) fn calls() -> CallsConfig {
    CallsConfig::new(([127, 0, 0, 1], 0).into(), None).expect("loopback needs no key").expel(false)
}

/// Returns the case that is running. The thread name identifies it.
fn this_case() -> Option<&'static Case> {
    let thread = thread::current();
    let name = thread.name()?.rsplit("::").next()?;
    cases().iter().find(|case| case.name == name)
}

impl Kind {
    /// Returns the kind that the current case needs.
    fn of_this_case() -> Self {
        let Some(case) = this_case() else { return Self::Own };
        if case.needs.contains(&Need::Means(Means::Intruder)) {
            return Self::WithLogin;
        }
        if case.needs.contains(&Need::Means(Means::Fill)) {
            return Self::Small;
        }
        let is_harmless = |need: &Need| match need {
            Need::Means(means) => matches!(
                means,
                Means::CutOff
                    | Means::OtherWire
                    | Means::DelayReplies
                    | Means::DropReplies
                    | Means::Calls
            ),
            _ => true,
        };
        if case.needs.iter().all(is_harmless) { Self::Shared } else { Self::Own }
    }
}

impl<S: Server> Store<S> {
    /// Creates a cluster for the case that is running on this thread.
    pub(crate) fn of_this_case(name: &ClusterName) -> Self {
        let has_long_lease = this_case().is_some_and(|case| LONG_LEASE_CASES.contains(&case.name));
        Self::new(name, Kind::of_this_case(), if has_long_lease { LONG_TTL } else { TTL })
    }

    fn new(name: &ClusterName, kind: Kind, ttl: Duration) -> Self {
        Self {
            name: name.clone(),
            kind,
            ttl,
            authority: Authority::new("conformance"),
            server: OnceCell::new(),
            processes: Mutex::default(),
        }
    }

    async fn server(&self) -> Arc<S> {
        let make = || async {
            if self.kind != Kind::Shared {
                return S::start_for(self.kind, &self.authority).await;
            }
            let mut shared = S::shared().lock().await;
            if let Some(server) = shared.upgrade() {
                return server;
            }
            let server = S::start_for(self.kind, &self.authority).await;
            *shared = Arc::downgrade(&server);
            server
        };
        Arc::clone(self.server.get_or_init(make).await)
    }

    /// Returns the routes of all past and present processes with this member name.
    fn routes(&self, member: &MemberName) -> Vec<Arc<Route>> {
        let processes = self.processes.lock().expect("no panic under this lock");
        let theirs = processes.iter().filter(|(process, _)| process.member == *member);
        theirs.map(|(_, joined)| Arc::clone(&joined.route)).collect()
    }
}

#[async_trait]
impl<S: Server> Cluster for Store<S> {
    fn promises(&self) -> Capabilities {
        S::promises(self.ttl)
    }

    async fn backend(&self, process: &Process) -> Result<Arc<dyn Membership>, HarnessError> {
        let known = {
            let processes = self.processes.lock().expect("no panic under this lock");
            processes.get(process).map(|joined| Arc::clone(&joined.backend))
        };
        if let Some(backend) = known {
            return Ok(backend);
        }
        let route = Arc::new(self.server().await.new_route().await);
        let backend =
            S::process(self.kind, self.ttl, &self.authority, &self.name, &route.endpoints()).await;
        let backend = Arc::new(backend);
        let joined = Joined { route, backend: Arc::clone(&backend) };
        self.processes.lock().expect("no panic under this lock").insert(process.clone(), joined);
        Ok(backend)
    }

    async fn cut_off(&self, member: &MemberName) -> Result<(), HarnessError> {
        for route in self.routes(member) {
            route.cut_off();
        }
        Ok(())
    }

    async fn reconnect(&self, member: &MemberName) -> Result<(), HarnessError> {
        for route in self.routes(member) {
            route.reconnect();
        }
        Ok(())
    }

    async fn delay_replies(
        &self,
        member: &MemberName,
        delay: Duration,
    ) -> Result<(), HarnessError> {
        for route in self.routes(member) {
            route.set_reply_delay(delay);
        }
        Ok(())
    }

    async fn drop_replies(
        &self,
        member: &MemberName,
        is_dropping: bool,
    ) -> Result<(), HarnessError> {
        for route in self.routes(member) {
            if !is_dropping {
                route.break_connections();
            }
            route.set_replies_held(is_dropping);
        }
        Ok(())
    }

    async fn set_full(&self, is_full: bool) -> Result<(), HarnessError> {
        self.server().await.set_full(is_full).await
    }

    async fn set_outage(&self, outage: bool) -> Result<(), HarnessError> {
        let server = self.server().await;
        if outage {
            server.kill_server().await;
        } else {
            server.restart_server().await;
        }
        Ok(())
    }

    async fn restart(&self) -> Result<(), HarnessError> {
        let server = self.server().await;
        server.kill_server().await;
        server.restart_server().await;
        Ok(())
    }

    async fn wipe(&self) -> Result<(), HarnessError> {
        self.server().await.wipe_data().await;
        Ok(())
    }

    async fn back_up(&self) -> Result<(), HarnessError> {
        self.server().await.take_backup().await;
        Ok(())
    }

    async fn restore(&self) -> Result<(), HarnessError> {
        self.server().await.restore_backup().await;
        Ok(())
    }

    async fn lose_feed(&self, member: &MemberName) -> Result<(), HarnessError> {
        let routes = self.routes(member);
        for route in &routes {
            route.cut_off();
        }
        self.server().await.discard_unread_changes(self.name.clone(), routes).await;
        Ok(())
    }

    async fn intruder(&self) -> Result<Arc<dyn Membership>, HarnessError> {
        Ok(self.server().await.intruder().await)
    }

    async fn other_wire(&self) -> Result<Box<dyn Cluster>, HarnessError> {
        Ok(Box::new(Self::new(&self.name, Kind::Encrypted, self.ttl)))
    }

    async fn stored_bytes(&self) -> Result<u64, HarnessError> {
        Ok(self.server().await.reported_bytes(&self.name).await)
    }
}
