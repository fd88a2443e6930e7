//! Wraps a store's `Presence` to add call streams.

use std::{
    collections::BTreeMap,
    io,
    sync::{Arc, Mutex, Weak},
    time::Duration,
};

use async_trait::async_trait;
use bytes::Bytes;
use futures_util::{
    FutureExt,
    future::{BoxFuture, ready},
};
use pogo_core::{
    id::{BootId, MemberId},
    membership::{
        CALLS_ADDRESS, ChallengeRecords, ExpelOutcome, Incoming, MemberStatus, MembershipError,
        MissingProof, OwnedUpdate, Presence, Stream, Suspects, holds::Holds,
    },
    record::Key,
    time::Timestamp,
};
use tokio::{
    sync::mpsc,
    time::{Instant, MissedTickBehavior, interval, timeout},
};
use tokio_util::task::AbortOnDropHandle;

use super::{
    CONNECT_TIMEOUT, CallEndpoint, LOG,
    address::Address,
    admission::Caller,
    listener::Listener,
    lock,
    roster::Roster,
    watch::{Watch, hold::HoldTasks, proofs::Proofs, view::SharedView},
};

/// Interval between checks for a change of the local address.
const ADDRESS_CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// Cache lifetime of a member's address. A lookup is costly, because it fetches all of the member's
/// records.
const ADDRESS_TTL: Duration = Duration::from_secs(10);
/// Cache lifetime of a missing address. It is short because the member may have just joined.
const MISSING_ADDRESS_TTL: Duration = Duration::from_secs(1);
/// Replaces the backend name in errors, to show that the store is not at fault.
const ERROR_SOURCE: &str = "the member's call endpoint";

/// Delegates to the store's `Presence` and adds call streams.
#[derive(Debug)]
pub(super) struct CallPresence {
    /// The task that republishes the address when it changes.
    _watcher: Option<AbortOnDropHandle<()>>,
    store: Arc<dyn Presence>,
    backend: &'static str,
    boot: BootId,
    hold: Option<HoldTasks>,
    listener: Option<Arc<Listener>>,
    proofs: Option<Proofs>,
    roster: Arc<Roster>,
    cache: Arc<AddressCache>,
    view: SharedView,
    ring: Option<Watch>,
}

/// Cached call addresses of members, with the time of each lookup.
type AddressCache = Mutex<BTreeMap<BootId, (Option<String>, Instant)>>;

impl CallPresence {
    /// Publishes this member's call address and wraps `store`.
    pub(super) async fn over(
        store: Arc<dyn Presence>,
        me: &MemberId,
        endpoint: CallEndpoint,
        ring: Option<Watch>,
        hold: Option<HoldTasks>,
        proofs: Option<Proofs>,
    ) -> Result<Arc<dyn Presence>, MembershipError> {
        let CallEndpoint { backend, listener, roster, view, .. } = endpoint;
        let mut watcher = None;
        let mut open = None;
        if let Some((listener, set, servers)) = listener {
            let address = Address::of(listener.addr, set.as_ref(), &servers).await;
            if let Err(error) = publish_address(&*store, &address).await {
                // Undo the join. If the leave fails too, the lease expires instead.
                drop(store.leave().await);
                return Err(error);
            }
            tracing::info!(target: LOG, listens = %listener.addr, %address, "listening for calls from other members");
            let task = tokio::spawn(watch_address(Arc::downgrade(&store), address));
            watcher = Some(AbortOnDropHandle::new(task));
            open = Some(listener);
        }
        let cache = Arc::default();
        Ok(Arc::new(Self {
            _watcher: watcher,
            store,
            backend,
            boot: me.boot,
            hold,
            listener: open,
            proofs,
            roster,
            cache,
            view,
            ring,
        }))
    }
}

async fn publish_address(store: &dyn Presence, address: &Address) -> Result<(), MembershipError> {
    let value = Some(address.to_string().into_bytes().into());
    store.publish(vec![OwnedUpdate { key: Key::new(CALLS_ADDRESS), value }]).await
}

/// Republishes the address whenever it changes, until the session ends.
async fn watch_address(store: Weak<dyn Presence>, mut address: Address) {
    let mut ticks = interval(ADDRESS_CHECK_INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        ticks.tick().await;
        let Some(store) = store.upgrade() else { return };
        if let Some(moved) = address.moved()
            && publish_address(&*store, &moved).await.is_ok()
        {
            tracing::info!(target: LOG, address = %moved, "the advertised address for calls changed");
            address = moved;
        }
    }
}

#[async_trait]
#[warn(clippy::missing_trait_methods)]
impl Presence for CallPresence {
    async fn set_status(&self, status: MemberStatus) -> Result<(), MembershipError> {
        self.store.set_status(status).await
    }

    async fn publish(&self, batch: Vec<OwnedUpdate>) -> Result<(), MembershipError> {
        self.store.publish(batch).await
    }

    async fn owned(
        &self,
        member: &MemberId,
        keys: &[Key],
    ) -> Result<Vec<Option<Bytes>>, MembershipError> {
        self.store.owned(member, keys).await
    }

    fn lease_deadline(&self) -> Option<Timestamp> {
        self.store.lease_deadline()
    }

    fn storage(&self) -> Option<pogo_core::membership::Storage> {
        self.store.storage()
    }

    fn contacts(&self) -> Vec<(BootId, Timestamp)> {
        self.store.contacts()
    }

    fn probe_all(&self, on: bool) {
        self.view.send_modify(|view| view.uses_quorum = on);
        self.store.probe_all(on);
    }

    async fn addresses(&self) -> Vec<(BootId, String)> {
        self.store.addresses().await
    }

    fn open_stream(&self, to: &MemberId) -> BoxFuture<'static, Result<Stream, MembershipError>> {
        let backend = self.backend;
        let Some(listener) = &self.listener else {
            let reason = "this member has no port for calls: remove `calls=no`, or set \
                          `calls=HOST:PORT` and `calls_key=FILE`, in each member's URL"
                .to_owned();
            return ready(Err(MembershipError::Misconfigured { backend, reason })).boxed();
        };
        let store = Arc::downgrade(&self.store);
        let caller = Caller {
            boot: self.boot,
            credentials: Arc::clone(&listener.credentials),
            roster: Arc::clone(&self.roster),
        };
        let to = to.clone();
        let cache = Arc::clone(&self.cache);
        async move {
            let unavailable =
                |reason| MembershipError::Unavailable { backend: ERROR_SOURCE, reason };
            let address = address(store, &to, &cache).await?.ok_or_else(|| {
                unavailable(
                    "the member has published no address: set `calls` in its URL, as in `calls=auto`".to_owned(),
                )
            })?;
            let opened = timeout(CONNECT_TIMEOUT, caller.open(&address, to.boot)).await;
            let opened = opened.unwrap_or_else(|_elapsed| Err(io::ErrorKind::TimedOut.into()));
            opened.map_err(|error| unavailable(describe_dial_error(&address, &error)))
        }
        .boxed()
    }

    fn incoming_streams(&self) -> Option<mpsc::Receiver<Incoming>> {
        let listener = self.listener.as_ref()?;
        Some(listener.callees.register(self.boot, Arc::clone(&self.roster)))
    }

    async fn expel(&self, member: &MemberId) -> Result<ExpelOutcome, MembershipError> {
        self.store.expel(member).await
    }

    fn challenge_records(&self) -> Option<ChallengeRecords> {
        self.store.challenge_records()
    }

    fn suspects(&self) -> Option<Suspects> {
        Some(self.ring.as_ref()?.suspects.clone())
    }

    fn missing_proof(&self) -> Option<MissingProof> {
        Some(self.proofs.as_ref()?.missing.clone())
    }

    fn holds(&self) -> Option<Arc<dyn Holds>> {
        self.hold.as_ref().map(|tasks| Arc::clone(&tasks.holds)).or_else(|| self.store.holds())
    }

    async fn leave(&self) -> Result<(), MembershipError> {
        self.store.leave().await
    }
}

fn describe_dial_error(address: &str, error: &io::Error) -> String {
    use io::ErrorKind::{ConnectionRefused, HostUnreachable, NetworkUnreachable, TimedOut};

    if matches!(error.kind(), TimedOut | ConnectionRefused | HostUnreachable | NetworkUnreachable) {
        let remedy = "the member may be down; if it is running, check the firewall and its `advertise` setting";
        return format!("{address}: {error}; {remedy}");
    }
    format!("{address}: {error}")
}

/// Returns a member's published call address, from the cache if it is fresh.
async fn address(
    store: Weak<dyn Presence>,
    member: &MemberId,
    cache: &AddressCache,
) -> Result<Option<String>, MembershipError> {
    let is_fresh = |(address, at): &(Option<String>, Instant)| {
        at.elapsed() < if address.is_some() { ADDRESS_TTL } else { MISSING_ADDRESS_TTL }
    };
    if let Some((address, _)) = lock(cache).get(&member.boot).filter(|it| is_fresh(it)) {
        return Ok(address.clone());
    }
    let store = store.upgrade().ok_or(MembershipError::SessionEnded)?;
    let said = store.owned(member, &[Key::new(CALLS_ADDRESS)]).await?.pop().flatten();
    let said = said.and_then(|address| String::from_utf8(address.into()).ok());
    let mut cache = lock(cache);
    cache.retain(|_, it| is_fresh(it));
    cache.insert(member.boot, (said.clone(), Instant::now()));
    Ok(said)
}
