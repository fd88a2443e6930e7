//! An in-memory store behind an unreliable network, and the backend that joins it.

mod calls;
mod data;
mod requests;
mod server;

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex},
    time::Duration,
};

use async_trait::async_trait;
use pogo_backend::store::{
    JoinProgress, capabilities, lock,
    log_store::{self, LogStore, RetainedStates},
};
use pogo_core::{
    id::{BootId, ClusterName, MemberName, Scope},
    membership::{
        Capabilities, Durability, Guarantee, Join, MemberMetadata, Membership, MembershipError,
        NameChoice, Session,
    },
};

use self::{
    calls::{Streams, WithCalls},
    requests::Store,
};
pub(crate) use self::{
    data::digest,
    server::{Route, Server},
};
use crate::virtual_time::SECOND;

const NAME: &str = "log-store";
/// The name of the default cluster and scope.
pub(crate) const SCOPE: &str = "pogo";
pub(crate) const TTL: Duration = Duration::from_secs(5);
/// Exceeds every epoch that a member derives from its clock.
const LATER_EPOCH: u64 = 10_000;

/// The backend of all members in a test.
#[derive(Debug, Default)]
pub(crate) struct Backend {
    seed: u64,
    servers: Mutex<BTreeMap<(ClusterName, Scope), Server>>,
    retained: RetainedStates,
    progress: JoinProgress,
    streams: Arc<Streams>,
}

impl Backend {
    pub(crate) fn new(seed: u64) -> Arc<Self> {
        Arc::new(Self { seed, ..Self::default() })
    }

    /// Returns a backend for the same servers that shares no memory with this one.
    pub(crate) fn for_another_process(&self) -> Arc<Self> {
        let servers = Mutex::new(lock(&self.servers).clone());
        Arc::new(Self { servers, streams: Arc::clone(&self.streams), ..Self::default() })
    }

    /// Closes the call streams of a member, as the operating system does when its process ends.
    pub(crate) fn close_streams(&self, member: &str) {
        self.streams.close(member);
    }

    /// Sets the epoch as `pogo epoch` does, if the store has none.
    pub(crate) async fn set_missing_epoch(&self) {
        let store = Store { server: self.server(), member: MemberName::new("operator").unwrap() };
        if log_store::read_epoch(&store).await.unwrap().is_none() {
            log_store::bump_epoch(&store, Some(LATER_EPOCH)).await.unwrap();
        }
    }

    pub(crate) fn server_of(&self, cluster: &ClusterName, scope: &Scope) -> Server {
        let key = (cluster.clone(), scope.clone());
        lock(&self.servers).entry(key).or_insert_with(|| Server::new(self.seed)).clone()
    }

    /// Returns the server of the default scope.
    pub(crate) fn server(&self) -> Server {
        self.server_of(&ClusterName::new(SCOPE).unwrap(), &Scope::new(SCOPE).unwrap())
    }

    /// Returns the parameters with which a new process joins the default scope.
    pub(crate) fn new_process(&self, name: &str) -> Join {
        let server = self.server();
        Join {
            cluster: ClusterName::new(SCOPE).unwrap(),
            scope: Scope::new(SCOPE).unwrap(),
            name: NameChoice::Exactly(MemberName::new(name).unwrap()),
            boot: BootId::from_random(server.random_u64().into()),
            metadata: MemberMetadata::default(),
            within: TTL * 3,
            clock: server.clock,
            needs_durability: false,
        }
    }
}

#[async_trait]
impl Membership for Backend {
    fn name(&self) -> &'static str {
        NAME
    }

    fn capabilities(&self) -> Capabilities {
        let mut capabilities =
            capabilities(TTL, SECOND / 2, Guarantee::Linearizable, Durability::Disk);
        capabilities.dumps = true;
        capabilities.expels = true;
        capabilities
    }

    fn is_join_progressing(&self) -> bool {
        self.progress.is_progressing()
    }

    async fn join(&self, join: Join) -> Result<Session, MembershipError> {
        let server = self.server_of(&join.cluster, &join.scope);
        let network = server.network.clone();
        let store = Store { server, member: join.name.wished().clone() };
        let connection = store.connect(None, 0).await?;
        let session =
            log_store::join(store, connection, &join, &self.retained, &self.progress).await?;

        let streams = Arc::clone(&self.streams);
        let me = session.me.clone();
        let presence = Arc::new(WithCalls { inner: session.presence, me, streams, network });
        Ok(Session { presence, ..session })
    }
}
