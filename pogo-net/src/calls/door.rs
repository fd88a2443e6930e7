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
    stream::{Purpose, Realms, Sealed, welcome},
    wire::Realm,
};

/// How long a handshake may take.
const HANDSHAKE: Duration = Duration::from_secs(2);

/// A running listener. Dropping it closes the port.
pub(super) struct Door {
    /// The bound address.
    pub(super) addr: SocketAddr,
    pub(super) realm: Realm,
    pub(super) switchboard: Arc<Switchboard>,
    /// Dropping this sender stops the listener thread.
    open: Option<oneshot::Sender<()>>,
    thread: Option<JoinHandle<()>>,
}

/// A registry entry, by which members with equal settings share a listener.
struct Shared {
    config: CallsConfig,
    cluster: ClusterName,
    door: Weak<Door>,
}

static OPEN: OnceLock<Mutex<Vec<Shared>>> = OnceLock::new();

impl Door {
    /// Returns the listener for these settings, starting it if needed. May fail while a previous
    /// listener on the port is still closing.
    pub(super) fn open(config: &CallsConfig, cluster: &ClusterName) -> io::Result<Arc<Self>> {
        let mut open = lock(OPEN.get_or_init(Mutex::default));
        open.retain(|it| it.door.strong_count() > 0);
        let is_same = |it: &&Shared| {
            config.bind.port() != 0 && it.config == *config && it.cluster == *cluster
        };
        if let Some(door) = open.iter().find(is_same).and_then(|it| it.door.upgrade()) {
            return Ok(door);
        }
        let door = Arc::new(Self::start(config, cluster)?);
        let (config, cluster) = (config.clone(), cluster.clone());
        open.push(Shared { config, cluster, door: Arc::downgrade(&door) });
        Ok(door)
    }

    /// Starts the listener on its own thread, so that it does not depend on any member's runtime.
    fn start(config: &CallsConfig, cluster: &ClusterName) -> io::Result<Self> {
        let listener = TcpListener::bind(config.bind)?;
        listener.set_nonblocking(true)?;
        let addr = listener.local_addr()?;
        let realm = Realm::new(cluster, config.key.as_ref()).for_calls();
        let switchboard = Arc::new(Switchboard::default());
        let (open, closed) = oneshot::channel();
        let keep = keep(listener, realm.clone(), Arc::clone(&switchboard));
        let thread = thread::Builder::new().name("pogo-calls".to_owned()).spawn(move || {
            let kept = Builder::new_current_thread().enable_all().build().and_then(|runtime| {
                runtime.block_on(async {
                    tokio::select! {
                        // Completes when the sender is dropped.
                        _ = closed => Ok(()),
                        kept = keep => kept,
                    }
                })
            });
            if let Err(error) = kept {
                tracing::error!(target: LOG, %addr, %error, "the listener for calls from other members failed");
            }
        })?;
        Ok(Self { addr, realm, switchboard, open: Some(open), thread: Some(thread) })
    }
}

impl Drop for Door {
    fn drop(&mut self) {
        drop(self.open.take());
        // Join the thread so that the port is free on return. It exits promptly.
        let ended = self.thread.take().map(JoinHandle::join);
        debug_assert!(!matches!(ended, Some(Err(_))), "the listener thread panicked");
    }
}

impl fmt::Debug for Door {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Listener").field("addr", &self.addr).finish_non_exhaustive()
    }
}

/// Runs the accept loop until dropped.
async fn keep(listener: TcpListener, realm: Realm, board: Arc<Switchboard>) -> io::Result<()> {
    let listener = tokio::net::TcpListener::from_std(listener)?;
    let realm = Arc::new(realm);
    let handshake = |tcp| {
        let (realm, board) = (Arc::clone(&realm), Arc::clone(&board));
        async move {
            match timeout(HANDSHAKE, welcome(tcp, Realms { links: None, calls: &realm })).await {
                // If the requested member is not here, the caller has already been told.
                Ok(Ok((proved, Purpose::Calls))) => {
                    drop(board.connect(Sealed::new(proved), Sealed::pass).await);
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
pub(super) fn why_not(addr: SocketAddr, error: &io::Error) -> String {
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
