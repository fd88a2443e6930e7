//! The sockets of a session to one host.
//!
//! Each lane prefers a login of its own, because an older socket may be dead or lead to a former primary. If the login
//! fails, the lanes take turns on the sockets that are open.

use std::{
    fmt,
    sync::{Arc, Mutex},
    time::Duration,
};

use pogo_backend::store::{
    lock,
    log_store::{ErrorKind, StoreError},
};
use tokio::{
    sync::{Notify, Semaphore, watch},
    time::{Instant, sleep},
};

use crate::{
    LOG, address::Address, config::PostgresConfig, error::retryable, pacing::IDLE_PAUSE,
    socket::Socket,
};

/// The number of lanes that every connection uses. Beyond this many sockets, those without a lane are closed.
const KEPT_SOCKETS: usize = 4;
/// The delay after a failed login, while other sockets work.
const LOGIN_INTERVAL: Duration = Duration::from_secs(1);
/// For this long after a failed login, a lane shares a socket without waiting for another login.
const REFUSED_FOR: Duration = Duration::from_secs(10);
/// A server counts as reachable for this long after a response. The feed polls more often.
const REACHABLE_FOR: Duration = IDLE_PAUSE.saturating_add(Duration::from_millis(500));
/// If two lanes share their sockets, the second one is closed once it has been unused for this long.
const SECOND_SOCKET_FOR: Duration = Duration::from_secs(10);
/// The longest wait for a shared socket. Each of the other lanes may first wait for a lock.
const TURN_WITHIN: Duration = Duration::from_secs(8);

pub(crate) struct Pool {
    pub(crate) config: Arc<PostgresConfig>,
    address: Address,
    state: Mutex<State>,
    /// Has one permit for each idle socket. It is fair, so writes cannot starve lease renewals.
    turns: Semaphore,
    /// Has one receiver for each open socket.
    open: watch::Sender<()>,
}

#[derive(Default)]
struct State {
    /// Each socket with the end of its last request. The least recently used one is the first.
    idle: Vec<(Socket, Instant)>,
    last_response: Option<Instant>,
    /// The time and the error of the last login, if it has failed.
    refusal: Option<(Instant, StoreError)>,
    is_retrying: bool,
    has_warned: bool,
}

impl Pool {
    pub(crate) fn new(config: Arc<PostgresConfig>, address: Address) -> Self {
        Self {
            config,
            address,
            state: Mutex::default(),
            turns: Semaphore::new(0),
            open: watch::Sender::new(()),
        }
    }

    /// Returns an idle socket for the lane that `owner` identifies.
    pub(crate) async fn take(self: &Arc<Self>, owner: &Arc<Notify>) -> Result<Socket, StoreError> {
        let owner = Arc::downgrade(owner);
        let own =
            self.take_at(|idle| idle.iter().rposition(|(socket, _)| socket.owner().ptr_eq(&owner)));
        // A server or pooler may have closed an idle socket.
        if let Some(socket) = own.filter(|socket| !socket.is_closed()) {
            return Ok(socket);
        }

        let login = match self.recent_refusal() {
            Some(refusal) => Err(refusal),
            None => Box::pin(self.log_in()).await,
        };
        let socket = match login {
            Ok(socket) => socket,
            Err(failure) if self.is_unreachable(&failure) => return Err(failure),
            Err(refusal) => Box::pin(self.share(refusal)).await?,
        };

        socket.set_owner(owner);
        Ok(socket)
    }

    /// Opens a socket that never joins the pool.
    pub(crate) async fn open_private(&self) -> Result<Socket, StoreError> {
        Socket::open(&self.config, &self.address, &watch::Sender::new(())).await
    }

    /// Takes back a socket whose request has its response.
    pub(crate) fn put(&self, socket: Socket) {
        let mut state = lock(&self.state);
        state.idle.push((socket, Instant::now()));
        state.last_response = Some(Instant::now());
        drop(state);
        self.turns.add_permits(1);

        if self.open.receiver_count() > KEPT_SOCKETS {
            drop(self.take_at(first_spare));
        }
        drop(self.take_at(first_surplus));
    }

    /// Removes the idle socket that `find` selects, unless waiting lanes need all of them.
    fn take_at(&self, find: impl Fn(&[(Socket, Instant)]) -> Option<usize>) -> Option<Socket> {
        let mut state = lock(&self.state);
        let index = find(&state.idle)?;

        self.turns.try_acquire().ok()?.forget();
        Some(state.idle.remove(index).0)
    }

    fn recent_refusal(&self) -> Option<StoreError> {
        let (at, refusal) = lock(&self.state).refusal.clone()?;
        let can_share = !self.open.is_closed() && !self.is_unreachable(&refusal);

        (can_share && at.elapsed() < REFUSED_FOR).then_some(refusal)
    }

    /// Starts another login if one is due. It may be slow, so no lane waits for it.
    fn retry_login(self: &Arc<Self>) {
        let mut state = lock(&self.state);
        let is_early = state.refusal.as_ref().is_some_and(|(at, _)| at.elapsed() < LOGIN_INTERVAL);
        if is_early || state.is_retrying {
            return;
        }

        state.is_retrying = true;
        let pool = Arc::clone(self);
        tokio::spawn(async move {
            if let Ok(socket) = pool.log_in().await {
                pool.put(socket);
            }
            lock(&pool.state).is_retrying = false;
        });
    }

    async fn log_in(&self) -> Result<Socket, StoreError> {
        let result = Socket::open(&self.config, &self.address, &self.open).await;

        let mut state = lock(&self.state);
        state.refusal = result.as_ref().err().map(|failure| (Instant::now(), failure.clone()));
        state.has_warned &= result.is_err();
        result
    }

    /// Returns whether the open sockets are probably dead too, so that trying them would delay a recovery.
    fn is_unreachable(&self, failure: &StoreError) -> bool {
        let last_response = lock(&self.state).last_response;
        failure.kind == ErrorKind::Broken
            && last_response.is_none_or(|at| at.elapsed() > REACHABLE_FOR)
    }

    /// Waits for the socket of another lane, or for a login that succeeds.
    async fn share(self: &Arc<Self>, refusal: StoreError) -> Result<Socket, StoreError> {
        let logins = async {
            loop {
                self.retry_login();
                sleep(LOGIN_INTERVAL).await;
            }
        };

        tokio::select! {
            biased;
            never = logins => never,
            Some(socket) = self.next_idle() => {
                self.warn_once(&refusal);
                Ok(socket)
            }
            () = self.open.closed() => Err(refusal),
            () = sleep(TURN_WITHIN) => Err(StoreError { error: retryable(refusal.error), ..refusal }),
        }
    }

    async fn next_idle(&self) -> Option<Socket> {
        loop {
            self.turns.acquire().await.ok()?.forget();

            let idle = &mut lock(&self.state).idle;
            let (socket, _) = idle.remove(first_spare(idle).unwrap_or(0));
            if !socket.is_closed() {
                return Some(socket);
            }
        }
    }

    fn warn_once(&self, refusal: &StoreError) {
        if !std::mem::replace(&mut lock(&self.state).has_warned, true) {
            tracing::warn!(
                target: LOG,
                open = self.open.receiver_count(),
                reason = %refusal.error,
                "cannot open another connection; continuing with the open ones"
            );
        }
    }
}

/// Finds a socket without a lane.
fn first_spare(idle: &[(Socket, Instant)]) -> Option<usize> {
    idle.iter().position(|(socket, _)| socket.owner().strong_count() == 0)
}

/// Finds a socket whose lanes have long used only another one.
fn first_surplus(idle: &[(Socket, Instant)]) -> Option<usize> {
    let (latest, _) = idle.last().filter(|(socket, _)| socket.owner().strong_count() > 0)?;
    idle.iter().position(|(socket, used_at)| {
        used_at.elapsed() > SECOND_SOCKET_FOR && socket.owner().ptr_eq(&latest.owner())
    })
}

impl fmt::Debug for Pool {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Pool").field("address", &self.address).finish_non_exhaustive()
    }
}
