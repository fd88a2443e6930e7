//! Fixtures for real Redis servers, with administration and fault injection.
//!
//! Servers are managed through `redis-cli`, so the fixtures do not depend on the code under test.

mod access;
mod conformance;
mod cost;
mod durability;
mod faults;
pub(crate) mod fixture;
mod lockout;
mod memory;
mod planned_changes;
mod replicas;
mod sentinel;
mod shared_syncs;
mod topologies;

use std::{
    fmt::Write as _,
    net::SocketAddr,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU32, Ordering},
    },
    time::Duration,
};

use pogo_membership_redis::{RedisConfig, RedisMembership, Servers};

pub(crate) use self::faults::claim;
use crate::{
    etcd::Identity,
    members::{TTL, WITHIN},
    proxy::{Proxy, Route},
    server_host::{Engine, Machine, Ports, Subnet, Targets, Traffic},
    wait::eventually,
};

/// Starts Redis through `sh`. Otherwise the official image switches to a user that cannot write to
/// the data directory.
const COMMAND: &[&str] = &["sh", "-c", "exec redis-server \"$0\" \"$@\""];
static REDIS: Engine = Engine {
    name: "redis",
    command: COMMAND,
    trailing_args: &[],
    settings: "redis.conf",
    refuses_root: false,
    ports: Ports { client: 6379, metrics: 6380, peer: 6381 },
};
const READY_WITHIN: Duration = Duration::from_secs(30);
/// User name for servers with authentication.
pub(crate) const USER: &str = "member";
pub(crate) const PASSWORD: &str = "a password";

/// Optional server settings.
#[derive(Debug, Clone, Default)]
pub(crate) struct Settings {
    /// Disables persistence.
    pub(crate) no_persistence: bool,
    /// If set, requires mutual TLS with this server identity and CA certificate.
    pub(crate) tls: Option<(Identity, String)>,
    /// Extra lines for `redis.conf`.
    pub(crate) lines: Vec<String>,
}

/// A Redis server whose client address stays stable across restarts.
#[derive(Debug)]
pub(crate) struct RedisServer {
    machine: Box<dyn Machine>,
    subnet: Subnet,
    settings: Settings,
    targets: Targets,
    front: Proxy,
    /// Suffix of the current data files. A wipe or restore increments it.
    data: AtomicU32,
    /// Whether the next start loads a backup.
    is_restored: AtomicBool,
}

impl RedisServer {
    pub(crate) async fn start() -> Arc<Self> {
        Self::start_with(Settings::default()).await
    }

    pub(crate) async fn start_with(settings: Settings) -> Arc<Self> {
        Self::start_on(Subnet::default(), settings).await
    }

    /// Starts two servers that may connect to each other.
    async fn start_pair(settings: Settings) -> (Arc<Self>, Arc<Self>) {
        let subnet = Subnet::private(&REDIS, Traffic::All).await;
        let start = || Self::start_on(subnet.clone(), settings.clone());
        tokio::join!(start(), start())
    }

    /// Starts a primary and its replica, and waits until the replica is synchronized.
    async fn start_with_replica() -> (Arc<Self>, Arc<Self>) {
        let (primary, replica) = Self::start_pair(Settings::default()).await;
        let [host, port] = primary.host_and_port().await;
        replica.admin(&["replicaof", &host, &port]).await;
        sentinel::wait_for_replication(&replica).await;

        // The primary can list the replica as online later than the replica reports its connection.
        eventually("the primary counts the replica", WITHIN, || async {
            let info = primary.admin(&["info", "replication"]).await;
            if info.contains("state=online") { Ok(()) } else { Err(info) }
        })
        .await;
        (primary, replica)
    }

    async fn start_on(subnet: Subnet, settings: Settings) -> Arc<Self> {
        let targets = Targets::default();
        let server = Self {
            machine: subnet.add_machine(&REDIS).await,
            subnet,
            settings,
            front: Proxy::before(&targets.client).await,
            targets,
            data: AtomicU32::new(0),
            is_restored: AtomicBool::new(false),
        };
        server.start_again().await;
        Arc::new(server)
    }

    /// Returns the client address, which stays stable across restarts.
    pub(crate) fn endpoint(&self) -> String {
        self.front.address().to_string()
    }

    /// Creates a private route to the server for one member.
    pub(crate) async fn route(&self) -> Route {
        Route::to([&self.targets.client]).await
    }

    /// Starts the server with its existing data and waits until it responds.
    pub(crate) async fn start_again(&self) {
        let mut files = vec![(REDIS.settings.to_owned(), self.config().into_bytes())];
        if let Some((identity, authority)) = &self.settings.tls {
            files.push(("server.crt".to_owned(), identity.cert.clone().into()));
            files.push(("server.key".to_owned(), identity.key.clone().into()));
            files.push(("ca.crt".to_owned(), authority.clone().into()));
        }
        let reached = self.machine.start(&files).await;
        self.targets.set_closed(reached);
        eventually("redis is ready", READY_WITHIN, || async {
            match self.redis_cli(&["ping"]).await {
                Ok(answer) if answer == "PONG" => Ok(()),
                Ok(answer) => Err(answer),
                Err(why) => Err(format!("{why}; {}", self.machine.log().await)),
            }
        })
        .await;
        if self.is_restored.swap(false, Ordering::Relaxed) {
            // Enabling the append-only file writes the restored data to it.
            self.admin(&["config", "set", "appendonly", "yes"]).await;
        }
        self.targets.open();
    }

    /// Kills the server with SIGKILL.
    pub(crate) async fn kill(&self) {
        self.machine.kill().await;
        self.targets.clear();
        self.front.break_connections();
    }

    /// Suspends or resumes the server without closing its connections.
    pub(crate) async fn set_paused(&self, is_paused: bool) {
        self.machine.set_paused(is_paused).await;
    }

    /// Restarts the server without its data.
    pub(crate) async fn wipe(&self) {
        self.kill().await;
        self.data.fetch_add(1, Ordering::Relaxed);
        self.start_again().await;
    }

    /// Takes an RDB backup, replacing any earlier one.
    pub(crate) async fn back_up(&self) {
        self.admin(&["save"]).await;
        let copy = self.machine.read(&self.dump());
        self.machine.write("backup.rdb", &copy);
    }

    /// Restarts the server from the backup.
    pub(crate) async fn restore(&self) {
        let copy = self.machine.read("backup.rdb");
        self.kill().await;
        self.data.fetch_add(1, Ordering::Relaxed);
        self.machine.write(&self.dump(), &copy);
        self.is_restored.store(true, Ordering::Relaxed);
        self.start_again().await;
    }

    fn dump(&self) -> String {
        format!("dump-{}.rdb", self.data.load(Ordering::Relaxed))
    }

    /// Runs a command through `redis-cli`.
    pub(crate) async fn redis_cli(&self, args: &[&str]) -> Result<String, String> {
        let address: SocketAddr = self.machine.binds().client.parse().expect("valid address");
        let port = address.port().to_string();
        let mut command = vec!["redis-cli", "-h", "127.0.0.1", "-p", &port];
        let files = ["server.crt", "server.key", "ca.crt"].map(|file| self.machine.path(file));
        if self.settings.tls.is_some() {
            let [cert, key, ca] = &files;
            command.extend(["--tls", "--cert", cert, "--key", key, "--cacert", ca]);
        }
        command.extend(args);
        let command: Vec<String> = command.into_iter().map(ToOwned::to_owned).collect();
        let answer = self.machine.run(&command).await?;
        // `redis-cli` exits with 0 even if the server returns an error.
        let refuses = ["ERR ", "(error)", "NOAUTH", "NOPERM", "OOM ", "MISCONF"];
        if refuses.iter().any(|it| answer.starts_with(it)) { Err(answer) } else { Ok(answer) }
    }

    pub(crate) async fn admin(&self, args: &[&str]) -> String {
        self.redis_cli(args).await.unwrap_or_else(|error| panic!("{args:?}: {error}"))
    }

    /// Runs the commands of `script`, which has one on each line. The server must not use TLS.
    pub(crate) async fn load(&self, script: &str) {
        let address: SocketAddr = self.machine.binds().client.parse().expect("valid address");
        self.machine.write("script", script.as_bytes());
        let command = format!("redis-cli -p {} <{}", address.port(), self.machine.path("script"));

        let replies = self.machine.run(&["sh".to_owned(), "-c".to_owned(), command]).await;
        let replies = replies.unwrap_or_else(|error| panic!("{error}"));
        assert!(!replies.contains("ERR") && !replies.contains("Invalid"), "{replies}");
    }

    /// Returns the number of entries in the stream `log`.
    pub(crate) async fn length(&self, log: &str) -> u64 {
        self.admin(&["xlen", log]).await.parse().expect("valid number")
    }

    /// Returns the keys that match `pattern`.
    pub(crate) async fn keys(&self, pattern: &str) -> Vec<String> {
        let keys = self.admin(&["--scan", "--pattern", pattern]).await;
        keys.lines().map(ToOwned::to_owned).collect()
    }

    /// Waits until this Redis Cluster node reports `cluster_state:ok`.
    pub(crate) async fn serves_cluster(&self) {
        eventually("the cluster is ready", READY_WITHIN, || async {
            let info = self.admin(&["cluster", "info"]).await;
            if info.contains("cluster_state:ok") { Ok(()) } else { Err(info) }
        })
        .await;
    }

    /// Joins the cluster of another node.
    pub(crate) async fn meets(&self, other: &Self) {
        let [host, port] = other.host_and_port().await;
        self.admin(&["cluster", "meet", &host, &port, &other.bus_port()]).await;
        self.serves_cluster().await;
    }

    /// Returns the port on which Redis Cluster nodes talk to each other.
    fn bus_port(&self) -> String {
        let address: SocketAddr = self.machine.binds().peer.parse().expect("valid address");
        address.port().to_string()
    }

    /// Returns the host and port that other servers and redirected clients use.
    pub(crate) async fn host_and_port(&self) -> [String; 2] {
        let address: SocketAddr = self.machine.binds().client.parse().expect("valid address");
        let host = if address.ip().is_unspecified() {
            let ask = ["sh", "-c", "hostname -i"].map(ToOwned::to_owned);
            let all = self.machine.run(&ask).await.expect("no IP address");
            all.split_whitespace().next().expect("no IP address").to_owned()
        } else {
            address.ip().to_string()
        };
        [host, address.port().to_string()]
    }

    fn config(&self) -> String {
        let address: SocketAddr = self.machine.binds().client.parse().expect("valid address");
        let data = self.data.load(Ordering::Relaxed);
        let mut text = String::new();
        let path = |file: &str| self.machine.path(file);
        let appends = !self.settings.no_persistence && !self.is_restored.load(Ordering::Relaxed);
        let port = if self.settings.tls.is_some() { "tls-port" } else { "port" };
        let mut add_line = |line: String| writeln!(text, "{line}").expect("write to a String");
        add_line(format!("bind {}", address.ip()));
        add_line(format!("{port} {}", address.port()));
        if let Some((_, _)) = &self.settings.tls {
            add_line("port 0".to_owned());
            add_line(format!("tls-cert-file {}", path("server.crt")));
            add_line(format!("tls-key-file {}", path("server.key")));
            add_line(format!("tls-ca-cert-file {}", path("ca.crt")));
        }
        add_line("protected-mode no".to_owned());
        add_line(format!("cluster-port {}", self.bus_port()));
        add_line("repl-diskless-sync-delay 0".to_owned());
        add_line(format!("dir {}", path("")));
        add_line(format!("dbfilename {}", self.dump()));
        add_line("save \"\"".to_owned());
        add_line(format!("appendonly {}", if appends { "yes" } else { "no" }));
        add_line("appendfsync always".to_owned());
        add_line(format!("appenddirname changes-{data}"));
        for line in &self.settings.lines {
            add_line(line.clone());
        }
        text
    }
}

/// Returns the default test configuration for Redis at `endpoints`.
pub(crate) fn config(endpoints: &[String]) -> RedisConfig {
    let config = RedisConfig::new(endpoints, Servers::Plain).expect("valid addresses");
    config.ttl(TTL).expect("valid TTL").new_store().calls(None)
}

/// Creates an independent Redis backend, as a separate process would.
pub(crate) fn process(endpoints: &[String]) -> Arc<RedisMembership> {
    Arc::new(RedisMembership::new(config(endpoints)))
}
