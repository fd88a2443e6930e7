//! Tests Redis Sentinel failover from a primary to its replica.

use std::{net::SocketAddr, sync::Arc, time::Duration};

use futures_util::future::join_all;
use pogo_core::record::Key;
use pogo_membership_redis::{RedisConfig, RedisMembership, Servers};

use super::{COMMAND, RedisServer, faults::claim};
use crate::{
    members::{Member, TTL, all_work},
    proxy::Proxy,
    server_host::{Engine, Machine, Ports, Targets},
    wait::eventually,
};

static SENTINEL: Engine = Engine {
    name: "redis",
    command: COMMAND,
    trailing_args: &["--sentinel"],
    settings: "sentinel.conf",
    refuses_root: false,
    ports: Ports { client: 26379, metrics: 26380, peer: 26381 },
};
/// The name under which Sentinel monitors the primary.
pub(super) const MASTER: &str = "main";
/// Timeout for Sentinel to react to a failed or recovered primary.
pub(super) const FAILOVER: Duration = Duration::from_secs(60);

#[derive(Debug)]
pub(super) struct Sentinel {
    machine: Box<dyn Machine>,
    front: Proxy,
}

impl Sentinel {
    pub(super) async fn of(primary: &RedisServer) -> Self {
        let machine = primary.subnet.add_machine(&SENTINEL).await;
        let [host, port] = primary.host_and_port().await;
        let address = machine.binds().client;
        let (bind, own) = address.rsplit_once(':').expect("valid address");
        let text = format!(
            "bind {bind}\nport {own}\nprotected-mode no\ndir {}\nsentinel monitor {MASTER} {host} {port} 1\n\
             sentinel down-after-milliseconds {MASTER} 2000\nsentinel failover-timeout {MASTER} 3000\n",
            machine.path("")
        );
        let targets = Targets::default();
        let reached = machine.start(&[(SENTINEL.settings.to_owned(), text.into_bytes())]).await;
        targets.set_closed(reached);
        targets.open();
        Self { machine, front: Proxy::before(&targets.client).await }
    }

    pub(super) fn backend(&self) -> Arc<RedisMembership> {
        let servers = Servers::Sentinels { master: MASTER.to_owned() };
        let config = RedisConfig::new([self.endpoint()], servers);
        let config = config.expect("valid address").ttl(TTL).expect("valid TTL");
        Arc::new(RedisMembership::new(config.new_store().calls(None)))
    }

    /// Waits until Sentinel discovers the replica. It polls the primary every ten seconds.
    pub(super) async fn knows_replica_of(&self, primary: &RedisServer) {
        eventually("the sentinel knows the replica", FAILOVER, || async {
            let [host, port] = primary.host_and_port().await;
            let args = ["sentinel", "replicas", MASTER];
            let known = self.redis_cli(&args).await;
            let is_of = known.contains(&host) && known.contains(&format!("master-port\n{port}"));
            if is_of && known.contains("master-link-status\nok") { Ok(()) } else { Err(known) }
        })
        .await;
    }

    /// Waits until `replica` is promoted to primary.
    pub(super) async fn wait_for_promotion(&self, replica: &RedisServer) {
        eventually("the replica takes over", FAILOVER, || async {
            // Sentinel disconnects clients when it changes the role, so errors are retried.
            let role = replica.redis_cli(&["role"]).await?;
            if role.starts_with("master") { Ok(()) } else { Err(role) }
        })
        .await;
    }

    pub(super) fn endpoint(&self) -> String {
        self.front.address().to_string()
    }

    pub(super) async fn kill(&self) {
        self.machine.kill().await;
    }

    pub(super) async fn redis_cli(&self, args: &[&str]) -> String {
        let address: SocketAddr = self.machine.binds().client.parse().expect("valid address");
        let port = address.port().to_string();
        let command = ["redis-cli", "-h", "127.0.0.1", "-p", &port];
        let command = command.iter().chain(args).map(|word| (*word).to_owned());
        let command: Vec<String> = command.collect();
        self.machine.run(&command).await.unwrap_or_default()
    }
}

pub(super) async fn wait_for_replication(replica: &RedisServer) {
    eventually("the replica is in sync", FAILOVER, || async {
        // Sentinel disconnects clients when it changes the role, so errors are retried.
        let role = replica.redis_cli(&["role"]).await?;
        if role.contains("connected") { Ok(()) } else { Err(role) }
    })
    .await;
}

/// The primary crashes before its last acknowledged write is replicated.
#[tokio::test]
async fn members_detect_writes_lost_in_a_failover() {
    let (primary, replica) = RedisServer::start_with_replica().await;
    let sentinel = Sentinel::of(&primary).await;
    let mut members = Vec::new();
    for name in ["ash", "birch", "cedar"] {
        members.push(Member::join(&sentinel.backend(), "failover", name).await);
    }
    for member in &members {
        member.sees("all members", |observed| observed.up.len() == 3).await;
    }
    let before = claim(&members[0], "one").await;
    sentinel.knows_replica_of(&primary).await;
    replica.set_paused(true).await;
    // Close the replication link so that the write is not buffered in the replica's socket.
    primary.admin(&["client", "kill", "type", "replica"]).await;
    members[0].writes("last", "word").await;
    let last = Key::new("last");
    for member in &members {
        member.sees("the last write", |observed| observed.shared.contains_key(&last)).await;
    }
    primary.kill().await;
    replica.set_paused(false).await;
    sentinel.wait_for_promotion(&replica).await;
    let members = join_all(members.into_iter().map(Member::back)).await;
    for member in &members {
        member.sees("all members again", |observed| observed.up.len() == 3).await;
    }
    all_work(&members).await;
    let after = claim(&members[0], "one").await;
    assert!(after > before, "token {after} should exceed {before}");
    // The backend only reports the rollback. Restoring the records is the supervisor's job.
    assert!(members.iter().all(|it| it.observed().resets == [true]), "{members:?}");
}
