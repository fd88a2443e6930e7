//! The TCP listener that accepts and authenticates call connections.

use std::{
    fmt, io,
    net::{IpAddr, SocketAddr, TcpListener},
    sync::{Arc, Mutex, OnceLock, Weak},
    thread::{self, JoinHandle},
    time::Duration,
};

use futures_util::future::try_join_all;
use pogo_core::id::ClusterName;
use tokio::{net::TcpStream, runtime::Builder, sync::oneshot, time::timeout};

use super::{
    CallsConfig, LOG,
    address::bind_advertised,
    admission::{Callees, Request},
    credentials::Credentials,
    lock,
};
use crate::accept::accept_all;

/// How long a handshake may take. The request that follows it may take as long again.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(2);

/// A running listener. Dropping it closes the port.
pub(super) struct Listener {
    /// The bound address.
    pub(super) addr: SocketAddr,
    pub(super) credentials: Arc<Credentials>,
    pub(super) callees: Arc<Callees>,
    /// Dropping this sender stops the listener thread.
    open: Option<oneshot::Sender<()>>,
    thread: Option<JoinHandle<()>>,
}

/// A registry entry, by which members with equal settings share a listener.
struct Shared {
    config: CallsConfig,
    cluster: ClusterName,
    listener: Weak<Listener>,
}

static OPEN: OnceLock<Mutex<Vec<Shared>>> = OnceLock::new();

impl Listener {
    /// Returns the listener for these settings, starting it if needed. May fail while a previous
    /// listener on the port is still closing.
    pub(super) fn open(
        config: &CallsConfig,
        cluster: &ClusterName,
        advertised_ips: &[IpAddr],
    ) -> io::Result<Arc<Self>> {
        // Scopes that differ only in these settings share a port.
        let config =
            &CallsConfig { is_optional: false, expels: true, failover: None, ..config.clone() };
        let mut open = lock(OPEN.get_or_init(Mutex::default));
        open.retain(|it| it.listener.strong_count() > 0);
        let is_same = |it: &&Shared| {
            config.bind.port() != 0 && it.config == *config && it.cluster == *cluster
        };
        if let Some(listener) = open.iter().find(is_same).and_then(|it| it.listener.upgrade()) {
            return Ok(listener);
        }
        let listener = Arc::new(Self::start(config, cluster, advertised_ips)?);
        let config = config.clone();
        let cluster = cluster.clone();
        open.push(Shared { config, cluster, listener: Arc::downgrade(&listener) });
        Ok(listener)
    }

    /// Starts the listener on its own thread, so that it does not depend on any member's runtime.
    fn start(
        config: &CallsConfig,
        cluster: &ClusterName,
        advertised_ips: &[IpAddr],
    ) -> io::Result<Self> {
        let listener = bind(config)?;
        let addr = listener.local_addr()?;
        let advertised_port = config.advertise.as_ref().and_then(|advertise| advertise.port);
        let mut sockets = bind_advertised(addr, advertised_ips, advertised_port);
        sockets.push(listener);

        let credentials = Arc::new(Credentials::new(config, cluster)?);
        let callees = Arc::default();
        let serve = |socket| accept_loop(socket, Arc::clone(&credentials), Arc::clone(&callees));
        let accept_loops = try_join_all(sockets.into_iter().map(serve));

        let (open, closed) = oneshot::channel();
        let thread = thread::Builder::new().name("pogo-calls".to_owned()).spawn(move || {
            let result = Builder::new_current_thread().enable_all().build().and_then(|runtime| {
                runtime.block_on(async {
                    tokio::select! {
                        // Completes when the sender is dropped.
                        _ = closed => Ok(()),
                        result = accept_loops => result.map(drop),
                    }
                })
            });
            if let Err(error) = result {
                tracing::error!(target: LOG, %addr, %error, "the listener for calls from other members failed");
            }
        })?;
        Ok(Self { addr, credentials, callees, open: Some(open), thread: Some(thread) })
    }
}

impl Drop for Listener {
    fn drop(&mut self) {
        drop(self.open.take());
        // Join the thread so that the port is free on return. It exits promptly.
        let ended = self.thread.take().map(JoinHandle::join);
        debug_assert!(!matches!(ended, Some(Err(_))), "the listener thread panicked");
    }
}

impl fmt::Debug for Listener {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Listener").field("addr", &self.addr).finish_non_exhaustive()
    }
}

/// Binds the configured address. With `calls=auto`, a free port replaces one that is in use.
fn bind(config: &CallsConfig) -> io::Result<TcpListener> {
    // An advertised port would not lead to the free one.
    let is_port_advertised = config.advertise.as_ref().is_some_and(|it| it.port.is_some());
    let may_use_any_port = config.is_auto && !is_port_advertised;

    match TcpListener::bind(config.bind) {
        Err(error) if may_use_any_port && error.kind() == io::ErrorKind::AddrInUse => {
            TcpListener::bind((config.bind.ip(), 0))
        }
        bound => bound,
    }
}

/// Runs the accept loop until dropped.
async fn accept_loop(
    listener: TcpListener,
    credentials: Arc<Credentials>,
    callees: Arc<Callees>,
) -> io::Result<()> {
    listener.set_nonblocking(true)?;
    let listener = tokio::net::TcpListener::from_std(listener)?;

    // A caller that waits for admission counts towards the limit on pending handshakes.
    let handshake = |tcp| {
        let credentials = Arc::clone(&credentials);
        let callees = Arc::clone(&callees);
        async move {
            if let Err(refusal) = accept(tcp, &credentials, &callees).await {
                tracing::debug!(target: LOG, %refusal, "rejected an inbound connection");
            }
        }
    };
    let failed = |error| tracing::warn!(target: LOG, %error, "cannot accept a connection");
    accept_all(&listener, handshake, || {}, failed).await;
    Ok(())
}

async fn accept(tcp: TcpStream, credentials: &Credentials, callees: &Callees) -> io::Result<()> {
    let (stream, key) = timeout(HANDSHAKE_TIMEOUT, credentials.accept(tcp)).await??;
    let request = timeout(HANDSHAKE_TIMEOUT, Request::read(stream, key)).await??;
    callees.deliver(request).await
}

/// Formats a bind error with a suggested remedy.
#[expect(
    clippy::wildcard_enum_match_arm,
    reason = "only a few I/O error kinds have specific advice"
)]
pub(super) fn describe_bind_error(addr: SocketAddr, error: &io::Error) -> String {
    match error.kind() {
        io::ErrorKind::AddrInUse => format!(
            "`calls` is {addr}, which is in use by another program, perhaps another member: stop that program \
             or choose another port"
        ),
        io::ErrorKind::AddrNotAvailable => format!(
            "`calls` is {addr}, which is not an address of this machine: listen on a local address, and set \
             `calls_advertise` to the address that other members should use"
        ),
        _ => format!("cannot listen on {addr} for `calls`: {error}"),
    }
}
