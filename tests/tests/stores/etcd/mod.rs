//! Fixtures for real etcd servers, with administration and fault injection.
//!
//! Servers run in containers, or as local processes with `POGO_ETCD=process`. They are managed
//! through `etcdctl`, so the fixtures do not depend on the code under test.

mod certificates;
mod cluster;
mod ctl;
mod disk;
pub(crate) mod fixture;
mod gateway;
mod quota;
mod restore;

use std::{
    net::SocketAddr,
    process::Stdio,
    sync::{
        Arc, Mutex,
        atomic::{AtomicU32, Ordering},
    },
    time::Duration,
};

use serde_json::{Value, json};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
    time::Instant,
};

use self::{certificates::JwtKeys, ctl::Login, disk::HungDisk};
pub(crate) use self::{
    certificates::{Authority, Identity},
    cluster::EtcdCluster,
    ctl::{PASSWORD, UNPRIVILEGED_USER, USER},
    restore::Restored,
};
use crate::{
    proxy::{Proxy, Route},
    server_host::{Engine, Machine, Ports, Subnet, Targets},
    support::on_shared_runtime,
    wait::eventually,
};

pub(crate) static ETCD: Engine = Engine {
    name: "etcd",
    command: &["etcd", "--config-file"],
    trailing_args: &[],
    settings: "etcd.json",
    refuses_root: false,
    ports: Ports { client: 2379, metrics: 2381, peer: 2380 },
};
/// Timeout for a server to become healthy.
const READY_WITHIN: Duration = Duration::from_secs(30);
/// The initial cluster token. etcd derives the cluster ID from it and the peer addresses.
const TOKEN: &str = "pogo-stores";

/// Optional server settings.
#[derive(Debug, Clone, Default)]
pub(crate) struct Settings {
    /// Maximum request size in bytes.
    pub(crate) max_request_bytes: Option<u32>,
    /// If set, the server accepts only TLS clients.
    pub(crate) tls: Option<ServerTls>,
    /// Storage quota in bytes. The server rejects writes once it is reached.
    pub(crate) quota_bytes: Option<u64>,
    /// If set, auth tokens are JWTs with this lifetime.
    pub(crate) token_ttl: Option<Duration>,
    /// If set, the server listens here, which leaves its usual address to a proxy.
    pub(crate) inner_address: Option<SocketAddr>,
}

/// A server's TLS certificates and client authentication settings.
#[derive(Debug, Clone)]
pub(crate) struct ServerTls {
    pub(crate) identity: Identity,
    /// CA for client certificates, or `None` if clients need no certificate.
    pub(crate) client_authority: Option<String>,
    /// Client certificate for `etcdctl`.
    pub(crate) operator: Identity,
    /// CA that signed the server certificate.
    pub(crate) authority: String,
}

/// Counts of the gRPC messages that a server has received.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Messages {
    /// Renewals of leases.
    pub(crate) renewals: u64,
    /// All messages other than lease renewals.
    pub(crate) others: u64,
}

/// An etcd server whose client address stays stable across restarts.
#[derive(Debug)]
pub(crate) struct EtcdServer {
    name: String,
    /// Must be dropped before `machine`. Killing a server that `strace` is delaying hangs both
    /// processes.
    hung: Mutex<Option<HungDisk>>,
    machine: Box<dyn Machine>,
    settings: Settings,
    jwt_keys: JwtKeys,
    /// The value of etcd's `initial-cluster` setting.
    peers: String,
    targets: Targets,
    front: Proxy,
    metrics: Proxy,
    /// Number of the current data directory. A wipe or restore increments it.
    data: AtomicU32,
    /// Number of the data directory whose token determines the cluster ID.
    id_from: AtomicU32,
    login: Login,
}

impl EtcdServer {
    /// Starts a server and waits until it is ready.
    pub(crate) async fn start() -> Arc<Self> {
        Self::start_with(Settings::default()).await
    }

    /// Starts a server with `settings` and waits until it is ready.
    pub(crate) async fn start_with(settings: Settings) -> Arc<Self> {
        let machine = Subnet::default().add_machine(&ETCD).await;
        let peers = format!("etcd=http://{}", machine.binds().peer_outside);
        let keys = JwtKeys::new(&settings);
        let server = Self::on(machine, "etcd".to_owned(), peers, settings, keys).await;
        server.start_again().await;
        Arc::new(server)
    }

    /// Starts a server whose endpoint is `etcd grpc-proxy`, and returns it with the proxy's process.
    pub(crate) async fn start_behind_grpc_proxy() -> (Arc<Self>, tokio::process::Child) {
        let inner = pogo_conformance::free_address().expect("a free port");
        let server =
            Self::start_with(Settings { inner_address: Some(inner), ..Settings::default() }).await;
        let inner = inner.to_string();
        let outer = server.machine.binds().client;
        let args = ["etcd", "grpc-proxy", "start", "--endpoints", &inner, "--listen-addr", &outer];
        let mut command = server.machine.command(&args.map(str::to_owned));
        let proxy = command
            .stdin(Stdio::null())
            .stderr(Stdio::null())
            .kill_on_drop(true)
            .spawn()
            .expect("the proxy starts");
        eventually("the proxy is ready", READY_WITHIN, || server.etcdctl(&["get", "probe"])).await;
        (server, proxy)
    }

    /// Creates a server on `machine` without starting it.
    async fn on(
        machine: Box<dyn Machine>,
        name: String,
        peers: String,
        settings: Settings,
        jwt_keys: JwtKeys,
    ) -> Self {
        let targets = Targets::default();
        Self {
            name,
            machine,
            settings,
            jwt_keys,
            peers,
            front: Proxy::before(&targets.client).await,
            metrics: Proxy::before(&targets.metrics).await,
            targets,
            data: AtomicU32::new(0),
            id_from: AtomicU32::new(0),
            login: Login::default(),
            hung: Mutex::default(),
        }
    }

    /// Returns the client address, which stays stable across restarts.
    pub(crate) fn endpoint(&self) -> String {
        self.front.address().to_string()
    }

    /// Creates a private route to the server for one member.
    pub(crate) async fn route(&self) -> Route {
        Route::to([&self.targets.client]).await
    }

    /// Starts the server with its existing data and waits until it is healthy.
    pub(crate) async fn start_again(&self) {
        self.launch().await;
        self.ready().await;
    }

    /// Starts the server without waiting for readiness.
    pub(crate) async fn launch(&self) {
        self.launch_closed().await;
        self.open();
    }

    /// Starts the server for administration only. Clients cannot connect until `open` is called.
    async fn launch_closed(&self) {
        let reached = self.machine.start(&self.files()).await;
        self.targets.set_closed(reached);
    }

    fn open(&self) {
        self.targets.open();
    }

    fn operators_address(&self) -> SocketAddr {
        self.targets.operators.address().expect("server should be running")
    }

    pub(crate) async fn ready(&self) {
        let deadline = Instant::now() + READY_WITHIN;
        eventually("etcd is ready", READY_WITHIN, || async {
            let health = self.health().await;
            // On timeout, the server log is more useful than the health check error.
            if health.is_err() && Instant::now() > deadline {
                return Err(self.machine.log().await);
            }
            health
        })
        .await;
    }

    /// Kills the server with SIGKILL.
    pub(crate) async fn kill(&self) {
        self.release_disk();
        self.machine.kill().await;
        self.targets.clear();
        // A port forwarder may keep client connections open, so close them explicitly.
        self.front.break_connections();
    }

    /// Suspends the server without closing its connections.
    pub(crate) async fn pause(&self) {
        self.machine.set_paused(true).await;
    }

    pub(crate) async fn unpause(&self) {
        self.machine.set_paused(false).await;
    }

    /// Blocks the server's fsync calls, so that it stalls on its next write.
    pub(crate) async fn hang_disk(&self) {
        let hung = HungDisk::of(self.machine.process().await).await;
        *self.hung.lock().expect("no panic under this lock") = Some(hung);
    }

    pub(crate) fn disk_hangs(&self) -> bool {
        self.hung.lock().expect("no panic under this lock").is_some()
    }

    /// Undoes `hang_disk`.
    pub(crate) fn release_disk(&self) {
        drop(self.hung.lock().expect("no panic under this lock").take());
    }

    /// Partitions the server from its peers, or heals the partition. Clients can still connect.
    pub(crate) async fn set_partitioned(&self, is_partitioned: bool) {
        self.machine.set_partitioned(is_partitioned).await;
    }

    /// Restarts the server with an empty data directory.
    pub(crate) async fn wipe(&self) {
        self.kill().await;
        self.data.fetch_add(1, Ordering::Relaxed);
        self.id_from.store(0, Ordering::Relaxed);
        self.start_again().await;
    }

    pub(crate) async fn is_leader(&self) -> Result<bool, String> {
        let metrics = self.http("/metrics").await?;
        Ok(metrics.lines().any(|line| line == "etcd_server_is_leader 1"))
    }

    /// Returns the numbers of messages received since the server started.
    pub(crate) async fn messages(&self) -> Result<Messages, String> {
        let metrics = self.http("/metrics").await?;
        let mut messages = Messages { renewals: 0, others: 0 };
        let counts =
            metrics.lines().filter_map(|it| it.strip_prefix("grpc_server_msg_received_total"));
        for (labels, count) in counts.filter_map(|it| it.rsplit_once(' ')) {
            let count: u64 = count.parse().map_err(|error| format!("{count}: {error}"))?;
            let is_renewal = labels.contains(r#"grpc_method="LeaseKeepAlive""#);
            *(if is_renewal { &mut messages.renewals } else { &mut messages.others }) += count;
        }
        Ok(messages)
    }

    /// Returns the number of logins that the server has begun.
    pub(crate) async fn logins(&self) -> u64 {
        let metrics = self.http("/metrics").await.expect("no metrics");
        let name = r#"grpc_server_started_total{grpc_method="Authenticate""#;
        let count = metrics.lines().find_map(|it| it.strip_prefix(name)?.rsplit_once(' '));
        count.map_or(0, |(_, count)| count.parse().expect("valid number"))
    }

    /// Returns whether the server responds and has a leader.
    pub(crate) async fn answers(&self) -> bool {
        self.health().await.is_ok()
    }

    async fn health(&self) -> Result<(), String> {
        let health = self.http("/health").await?;
        if health.contains(r#""health":"true""#) { Ok(()) } else { Err(health) }
    }

    /// Fetches `path` from the metrics port, which uses neither TLS nor authentication.
    async fn http(&self, path: &str) -> Result<String, String> {
        let address = self.metrics.address();
        let path = path.to_owned();
        let asking = async move {
            let mut stream = TcpStream::connect(address).await?;
            let request = format!("GET {path} HTTP/1.0\r\nHost: etcd\r\n\r\n");
            stream.write_all(request.as_bytes()).await?;
            let mut answer = Vec::new();
            stream.read_to_end(&mut answer).await?;
            Ok(String::from_utf8_lossy(&answer).into_owned())
        };
        let asking = tokio::time::timeout(Duration::from_secs(2), asking);
        let answer: Result<std::io::Result<String>, _> = on_shared_runtime(asking).await;
        let answer = answer.map_err(|_late| "no answer from etcd's metrics".to_owned())?;
        answer.map_err(|error| format!("etcd's metrics: {error}"))
    }

    fn files(&self) -> Vec<(String, Vec<u8>)> {
        let mut files = vec![(ETCD.settings.to_owned(), self.config().to_string().into_bytes())];
        files.extend(self.jwt_keys.files());
        if let Some(tls) = &self.settings.tls {
            let mut add = |name: &str, pem: &str| files.push((name.to_owned(), pem.into()));
            add("server.crt", &tls.identity.cert);
            add("server.key", &tls.identity.key);
            add("operator.crt", &tls.operator.cert);
            add("operator.key", &tls.operator.key);
            add("ca.crt", &tls.authority);
            if let Some(authority) = &tls.client_authority {
                add("clients.crt", authority);
            }
        }
        files
    }

    fn data_dir(&self, data: u32) -> String {
        self.machine.path(&format!("data-{data}"))
    }

    fn scheme(&self) -> &'static str {
        if self.settings.tls.is_some() { "https" } else { "http" }
    }

    /// Returns the contents of etcd's configuration file.
    fn config(&self) -> Value {
        let binds = self.machine.binds();
        let address = self.settings.inner_address.map_or(binds.client, |it| it.to_string());
        let clients = format!("{}://{address}", self.scheme());
        let mut config = json!({
            "name": self.name,
            "data-dir": self.data_dir(self.data.load(Ordering::Relaxed)),
            "listen-client-urls": clients,
            "advertise-client-urls": clients,
            "listen-metrics-urls": format!("http://{}", binds.metrics),
            "listen-peer-urls": format!("http://{}", binds.peer),
            "initial-advertise-peer-urls": format!("http://{}", binds.peer_outside),
            "initial-cluster": self.peers,
            "initial-cluster-token": TOKEN,
            "initial-cluster-state": "new",
            "enable-grpc-gateway": true,
            // Use the minimum: at the default cost, each login takes 100 ms of CPU time.
            "bcrypt-cost": 4,
            "logger": "zap",
            "log-outputs": ["stderr"],
        });
        if let Some(bytes) = self.settings.max_request_bytes {
            config["max-request-bytes"] = bytes.into();
        }
        if let Some(bytes) = self.settings.quota_bytes {
            config["quota-backend-bytes"] = bytes.into();
        }
        if let Some(duration) = self.settings.token_ttl {
            config["auth-token"] =
                JwtKeys::setting(duration, |file| self.machine.path(file)).into();
        }
        if let Some(tls) = &self.settings.tls {
            let mut security = json!({
                "cert-file": self.machine.path("server.crt"),
                "key-file": self.machine.path("server.key"),
            });
            if tls.client_authority.is_some() {
                security["client-cert-auth"] = true.into();
                security["trusted-ca-file"] = self.machine.path("clients.crt").into();
            }
            config["client-transport-security"] = security;
        }
        config
    }
}
