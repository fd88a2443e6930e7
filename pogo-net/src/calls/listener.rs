//! The TCP listener that accepts and authenticates call connections.

use std::{
    fmt, io,
    net::{SocketAddr, TcpListener},
    sync::{Arc, Mutex, OnceLock, Weak},
    thread::{self, JoinHandle},
    time::Duration,
};

use pogo_core::{id::ClusterName, membership::Switchboard};
use tokio::{runtime::Builder, sync::oneshot, time::timeout};

use super::{CallsConfig, LOG, lock};
use crate::{
    accept::accept_all,
    stream::{Purpose, SecureStream, SecurityContexts, accept_handshake},
    wire::SecurityContext,
};

/// How long a handshake may take.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(2);

/// A running listener. Dropping it closes the port.
pub(super) struct Listener {
    /// The bound address.
    pub(super) addr: SocketAddr,
    pub(super) security: SecurityContext,
    pub(super) switchboard: Arc<Switchboard>,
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
    pub(super) fn open(config: &CallsConfig, cluster: &ClusterName) -> io::Result<Arc<Self>> {
        let mut open = lock(OPEN.get_or_init(Mutex::default));
        open.retain(|it| it.listener.strong_count() > 0);
        let is_same = |it: &&Shared| {
            config.bind.port() != 0 && it.config == *config && it.cluster == *cluster
        };
        if let Some(listener) = open.iter().find(is_same).and_then(|it| it.listener.upgrade()) {
            return Ok(listener);
        }
        let listener = Arc::new(Self::start(config, cluster)?);
        let config = config.clone();
        let cluster = cluster.clone();
        open.push(Shared { config, cluster, listener: Arc::downgrade(&listener) });
        Ok(listener)
    }

    /// Starts the listener on its own thread, so that it does not depend on any member's runtime.
    fn start(config: &CallsConfig, cluster: &ClusterName) -> io::Result<Self> {
        let listener = TcpListener::bind(config.bind)?;
        listener.set_nonblocking(true)?;
        let addr = listener.local_addr()?;
        let security = SecurityContext::with_keys(cluster, config.keys.clone())
            .legacy_handshake(config.legacy_handshake)
            .for_calls();
        let switchboard = Arc::new(Switchboard::default());
        let (open, closed) = oneshot::channel();
        let accept_loop = accept_loop(listener, security.clone(), Arc::clone(&switchboard));
        let thread = thread::Builder::new().name("pogo-calls".to_owned()).spawn(move || {
            let result = Builder::new_current_thread().enable_all().build().and_then(|runtime| {
                runtime.block_on(async {
                    tokio::select! {
                        // Completes when the sender is dropped.
                        _ = closed => Ok(()),
                        result = accept_loop => result,
                    }
                })
            });
            if let Err(error) = result {
                tracing::error!(target: LOG, %addr, %error, "the listener for calls from other members failed");
            }
        })?;
        Ok(Self { addr, security, switchboard, open: Some(open), thread: Some(thread) })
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

/// Runs the accept loop until dropped.
async fn accept_loop(
    listener: TcpListener,
    security: SecurityContext,
    board: Arc<Switchboard>,
) -> io::Result<()> {
    let listener = tokio::net::TcpListener::from_std(listener)?;
    let security = Arc::new(security);
    let handshake = |tcp| {
        let security = Arc::clone(&security);
        let board = Arc::clone(&board);
        async move {
            match timeout(
                HANDSHAKE_TIMEOUT,
                accept_handshake(tcp, SecurityContexts { links: None, calls: &security }),
            )
            .await
            {
                // If the requested member is not here, the caller has already been told.
                Ok(Ok((authenticated, Purpose::Calls))) => {
                    drop(board.connect(SecureStream::new(authenticated), SecureStream::pass).await);
                }
                Ok(Err(Some(refusal))) => {
                    tracing::debug!(target: LOG, %refusal, "rejected an inbound connection");
                }
                Ok(Ok((_, Purpose::Links)) | Err(None)) | Err(_) => {}
            }
        }
    };
    let failed = |error| tracing::warn!(target: LOG, %error, "cannot accept a connection");
    accept_all(&listener, handshake, || {}, failed).await;
    Ok(())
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
