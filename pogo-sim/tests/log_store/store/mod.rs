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
use pogo_core::{
    id::{BootId, ClusterName, MemberName, Scope},
    membership::{
        Capabilities, Durability, Guarantee, Join, MemberMetadata, Membership, MembershipError,
        NameChoice, Session, Switchboard,
    },
    store::{
        JoinProgress, capabilities, lock,
        log_store::{self, LogStore, RetainedStates},
    },
};

use self::{calls::WithCalls, requests::Store};
pub(crate) use self::{
    data::digest,
    server::{Route, Server},
};
use crate::virtual_time::SECOND;

const NAME: &str = "log-store";
/// The name of the default cluster and scope.
pub(crate) const SCOPE: &str = "pogo";
pub(crate) const TTL: Duration = Duration::from_secs(5);

/// The backend of all members in a test.
#[derive(Debug, Default)]
pub(crate) struct Backend {
    seed: u64,
    servers: Mutex<BTreeMap<(ClusterName, Scope), Server>>,
    retained: RetainedStates,
    progress: JoinProgress,
    switchboard: Arc<Switchboard>,
}

impl Backend {
    pub(crate) fn new(seed: u64) -> Arc<Self> {
        Arc::new(Self { seed, ..Self::default() })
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
        let store = Store { server, member: join.name.wished().clone() };
        let connection = store.connect(None, 0).await?;
        let session =
            log_store::join(store, connection, &join, &self.retained, &self.progress).await?;

        let switchboard = Arc::clone(&self.switchboard);
        let presence =
            Arc::new(WithCalls { inner: session.presence, boot: join.boot, switchboard });
        Ok(Session { presence, ..session })
    }
}
