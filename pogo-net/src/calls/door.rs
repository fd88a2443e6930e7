//! The port of a process for calls, and who may come in.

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

/// An open port, which closes when this is dropped.
pub(super) struct Door {
    /// Where it listens.
    pub(super) addr: SocketAddr,
    pub(super) realm: Realm,
    pub(super) switchboard: Arc<Switchboard>,
    /// Ends the thread when it is dropped.
    open: Option<oneshot::Sender<()>>,
    thread: Option<JoinHandle<()>>,
}

/// A port that is shared by all of this process who ask for the same.
struct Shared {
    config: CallsConfig,
    cluster: ClusterName,
    door: Weak<Door>,
}

static OPEN: OnceLock<Mutex<Vec<Shared>>> = OnceLock::new();

impl Door {
    /// The port with these settings. One that another member of this process has just given up may still be closing.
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

    /// A thread of its own, so that it is open whatever runtimes come and go.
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
                        // Its sender says nothing: it goes.
                        _ = closed => Ok(()),
                        kept = keep => kept,
                    }
                })
            });
            if let Err(error) = kept {
                tracing::error!(target: LOG, %addr, %error, "cannot be asked for children");
            }
        })?;
        Ok(Self { addr, realm, switchboard, open: Some(open), thread: Some(thread) })
    }
}

impl Drop for Door {
    fn drop(&mut self) {
        drop(self.open.take());
        // It waits for nothing, so that the port is free from here on.
        let ended = self.thread.take().map(JoinHandle::join);
        debug_assert!(!matches!(ended, Some(Err(_))), "the door does not panic");
    }
}

impl fmt::Debug for Door {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Door").field("addr", &self.addr).finish_non_exhaustive()
    }
}

/// Takes streams in for as long as it is polled.
async fn keep(listener: TcpListener, realm: Realm, board: Arc<Switchboard>) -> io::Result<()> {
    let listener = tokio::net::TcpListener::from_std(listener)?;
    let realm = Arc::new(realm);
    let handshake = |tcp| {
        let (realm, board) = (Arc::clone(&realm), Arc::clone(&board));
        async move {
            match timeout(HANDSHAKE, welcome(tcp, Realms { links: None, calls: &realm })).await {
                // Whoever asked for a member that is not here was told.
                Ok(Ok((proved, Purpose::Calls))) => {
                    drop(board.connect(Sealed::new(proved), Sealed::pass).await);
                }
                Ok(Err(Some(refusal))) => {
                    tracing::debug!(target: LOG, %refusal, "turned a connection away");
                }
                Ok(Ok((_, Purpose::Links)) | Err(None)) | Err(_) => {}
            }
        }
    };
    let failed = |error| tracing::warn!(target: LOG, %error, "cannot accept a connection");
    accept_all(&listener, handshake, || {}, failed).await;
    Ok(())
}

/// Why a port cannot be had, for people.
#[expect(clippy::wildcard_enum_match_arm, reason = "the system has errors without number")]
pub(super) fn why_not(addr: SocketAddr, error: &io::Error) -> String {
    match error.kind() {
        io::ErrorKind::AddrInUse => format!(
            "`calls` is {addr}, which is in use by another program, perhaps another member: stop that one or give \
             this one another port"
        ),
        io::ErrorKind::AddrNotAvailable => format!(
            "`calls` is {addr}, which is no address of this machine: listen on one of its own, and set \
             `calls_advertise` to the address that others reach it by"
        ),
        _ => format!("cannot listen on {addr} for `calls`: {error}"),
    }
}
