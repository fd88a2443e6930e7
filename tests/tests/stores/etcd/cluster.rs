//! A three-server etcd cluster fixture.

use std::{sync::Arc, time::Duration};

use futures_util::future::join_all;

use super::{
    ETCD, EtcdServer, JwtKeys, Restored, Settings,
    gateway::burst,
    quota::free_space,
    restore::{borrowed, restore},
};
use crate::{
    proxy::Route,
    server_host::{Subnet, Traffic},
    support::shared_runtime,
    wait::eventually,
};

/// Timeout for a leader election on a busy machine.
const LEADER_WITHIN: Duration = Duration::from_secs(30);

/// Three etcd servers whose addresses stay stable across restarts.
#[derive(Debug)]
pub(crate) struct EtcdCluster {
    servers: Vec<Arc<EtcdServer>>,
}

impl EtcdCluster {
    /// Starts a cluster and waits until it is ready.
    pub(crate) async fn start() -> Self {
        Self::start_with(Settings::default()).await
    }

    /// Starts a cluster with `settings` and waits until it is ready.
    pub(crate) async fn start_with(settings: Settings) -> Self {
        let keys = JwtKeys::new(&settings);
        let subnet = Subnet::private(&ETCD, Traffic::Peers).await;
        let machines = join_all((0..3).map(|_| subnet.add_machine(&ETCD))).await;
        let names = (1..).map(|at| format!("etcd-{at}"));
        let each: Vec<_> = names.zip(machines).collect();
        let urls =
            each.iter().map(|(name, it)| format!("{name}=http://{}", it.binds().peer_outside));
        let peers = urls.collect::<Vec<_>>().join(",");
        let mut servers = Vec::new();
        for (name, machine) in each {
            let peers = peers.clone();
            let settings = settings.clone();
            let keys = keys.clone();
            let server = EtcdServer::on(machine, name, peers, settings, keys).await;
            servers.push(Arc::new(server));
        }
        // Launch all servers first: none becomes ready without a quorum.
        join_all(servers.iter().map(|server| server.launch())).await;
        join_all(servers.iter().map(|server| server.ready())).await;
        Self { servers }
    }

    pub(crate) fn servers(&self) -> &[Arc<EtcdServer>] {
        &self.servers
    }

    /// Returns the client addresses of all servers.
    pub(crate) fn endpoints(&self) -> Vec<String> {
        self.servers.iter().map(|server| server.endpoint()).collect()
    }

    /// Creates a private route to all servers for one member.
    pub(crate) async fn route(&self) -> Route {
        Route::to(self.servers.iter().map(|server| &server.targets.client)).await
    }

    /// Kills all servers at once, as in a power failure.
    pub(crate) async fn kill(&self) {
        join_all(self.servers.iter().map(|server| server.kill())).await;
    }

    /// Starts all servers without waiting for readiness.
    pub(crate) async fn launch(&self) {
        join_all(self.servers.iter().map(|server| server.launch())).await;
    }

    pub(crate) async fn ready(&self) {
        join_all(self.servers.iter().map(|server| server.ready())).await;
    }

    /// Restores all servers from the snapshot that `source` took.
    pub(crate) async fn restore_as(&self, source: &EtcdServer, restored: Restored) {
        restore(&borrowed(&self.servers), source, restored).await;
    }

    /// Deletes the filler data and reclaims its space.
    pub(crate) async fn free_space(&self) {
        free_space(&borrowed(&self.servers)).await;
    }

    /// Hangs the leader's disk, waits for a new leader, and returns the old one.
    pub(crate) async fn hang_leader(&self) -> Arc<EtcdServer> {
        let hung = self.leader().await;
        hung.hang_disk().await;
        // The leader blocks only when it syncs, so trigger a write.
        let others = self.servers.iter().filter(|server| !Arc::ptr_eq(server, &hung));
        for address in others.map(|server| server.operators_address()) {
            shared_runtime().spawn(burst(address, 1, 1));
        }
        self.leader().await;
        hung
    }

    /// Waits for a leader and returns it. Skips servers with a hung disk, which may still claim to
    /// lead.
    pub(crate) async fn leader(&self) -> Arc<EtcdServer> {
        eventually("one server leads", LEADER_WITHIN, || async {
            let mut found = Vec::new();
            for server in self.servers.iter().filter(|server| !server.disk_hangs()) {
                let is_leader = server.is_leader().await;
                if is_leader == Ok(true) {
                    return Ok(Arc::clone(server));
                }
                found.push(is_leader);
            }
            Err(found)
        })
        .await
    }

    /// Returns the index of `server` in this cluster's routes.
    pub(crate) fn position(&self, server: &EtcdServer) -> usize {
        let is_it = |it: &Arc<EtcdServer>| std::ptr::eq(it.as_ref(), server);
        self.servers.iter().position(is_it).expect("server is not in this cluster")
    }

    /// Returns all servers except the leader.
    pub(crate) async fn followers(&self) -> Vec<Arc<EtcdServer>> {
        let leader = self.leader().await;
        let others = self.servers.iter().filter(|server| !Arc::ptr_eq(server, &leader));
        others.cloned().collect()
    }
}
