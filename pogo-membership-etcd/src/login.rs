//! Lets a slow login outlive the connection attempt that began it.
//!
//! A password check is expensive, and etcd completes it even if the client has given up. If each retry began another
//! login, the members would keep a small server overloaded. A retry therefore resumes the pending login.
//! It also reuses a slow login that has succeeded, because the overload makes requests time out and leases expire.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex},
    time::Duration,
};

use etcd_client::Client;
use pogo_backend::store::lock;
use tokio::{
    sync::watch,
    time::{Instant, timeout},
};
use tokio_util::task::AbortOnDropHandle;

use crate::error::Failure;

/// How long after its start a login is awaited or reused.
const LIFETIME: Duration = Duration::from_secs(90);

/// The traffic on a connection. Only attempts with the same purpose share a login, and thus a connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Purpose {
    /// Lease renewals and small requests.
    Session,
    /// The watch.
    Feed,
    /// Large requests.
    Bulk,
}

/// An endpoint's index, and the purpose of the connection to it.
type Slot = (usize, Purpose);

/// The logins that are pending or were slow. Clones share them.
#[derive(Clone, Default)]
pub(crate) struct Logins(Arc<Mutex<BTreeMap<Slot, Arc<Login>>>>);

/// A login that runs in the background.
pub(crate) struct Login {
    result: watch::Receiver<Option<Result<Client, Failure>>>,
    started: Instant,
    _task: AbortOnDropHandle<()>,
}

impl Logins {
    /// Returns the slot's login, or starts `connect` if that login has failed or expired.
    pub(crate) fn resume_or_start(
        &self,
        slot: Slot,
        connect: impl Future<Output = Result<Client, Failure>> + Send + 'static,
    ) -> Arc<Login> {
        let mut logins = lock(&self.0);
        if let Some(login) = logins.get(&slot).filter(|login| login.is_usable()) {
            return Arc::clone(login);
        }

        let (sender, result) = watch::channel(None);
        let task = tokio::spawn(async move {
            let result =
                timeout(LIFETIME, connect).await.unwrap_or(Err(Failure::TimedOut(LIFETIME)));
            sender.send_replace(Some(result));
        });

        let started = Instant::now();
        let login = Arc::new(Login { result, started, _task: AbortOnDropHandle::new(task) });
        logins.insert(slot, Arc::clone(&login));
        login
    }

    /// Removes a login, so that the next attempt opens a new connection.
    pub(crate) fn remove(&self, login: &Arc<Login>) {
        lock(&self.0).retain(|_, known| !Arc::ptr_eq(known, login));
    }
}

impl Login {
    /// Returns the time since the login began.
    pub(crate) fn age(&self) -> Duration {
        self.started.elapsed()
    }

    fn is_usable(&self) -> bool {
        self.age() < LIFETIME && !matches!(*self.result.borrow(), Some(Err(_)))
    }

    /// Waits for the authenticated client. Dropping the future does not cancel the login.
    pub(crate) async fn client(&self) -> Result<Client, Failure> {
        let mut receiver = self.result.clone();
        let result =
            receiver.wait_for(Option::is_some).await.ok().and_then(|result| result.clone());
        result.unwrap_or_else(|| Err(Failure::Broken("the login was cancelled".to_owned())))
    }
}
