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
        CALLS_ADDRESS, Incoming, MemberStatus, MembershipError, OwnedUpdate, Presence, Stream,
        ask_for,
    },
    record::Key,
    time::Timestamp,
};
use tokio::{
    net::TcpStream,
    sync::mpsc,
    task::AbortHandle,
    time::{Instant, MissedTickBehavior, interval, timeout},
};

use super::{LOG, Way, address::Address, door::Door, lock};
use crate::{
    stream::{Failed, Sealed, introduce},
    wire::{Realm, Reject},
};

/// Timeout for connecting to a member and authenticating.
const PATIENCE: Duration = Duration::from_secs(3);
/// Interval between checks for a change of the local address.
const LOOK_EVERY: Duration = Duration::from_secs(5);
/// Cache lifetime of a member's address. A lookup is costly, because it fetches all of the member's
/// records.
const FRESH: Duration = Duration::from_secs(10);
/// Cache lifetime of a missing address. It is short because the member may have just joined.
const MISSING: Duration = Duration::from_secs(1);
/// Replaces the backend name in errors, to show that the store is not at fault.
const WAY: &str = "the member's call endpoint";

/// Delegates to the store's `Presence` and adds call streams.
#[derive(Debug)]
pub(super) struct Reachable {
    store: Arc<dyn Presence>,
    backend: &'static str,
    boot: BootId,
    door: Option<Arc<Door>>,
    known: Arc<Known>,
    /// The task that republishes the address when it changes.
    following: Option<AbortHandle>,
}

/// Cached call addresses of members, with the time of each lookup.
type Known = Mutex<BTreeMap<BootId, (Option<String>, Instant)>>;

impl Reachable {
    /// Publishes this member's call address and wraps `store`.
    pub(super) async fn over(
        store: Arc<dyn Presence>,
        me: &MemberId,
        way: Way,
    ) -> Result<Arc<dyn Presence>, MembershipError> {
        let Way { backend, door } = way;
        let (mut following, mut open) = (None, None);
        if let Some((door, set, servers)) = door {
            let address = Address::of(door.addr, set.as_ref(), &servers).await;
            if let Err(error) = tell(&*store, &address).await {
                // Undo the join. If the leave fails too, the lease expires instead.
                drop(store.leave().await);
                return Err(error);
            }
            tracing::info!(target: LOG, listens = %door.addr, %address, "listening for calls from other members");
            following = Some(tokio::spawn(follow(Arc::downgrade(&store), address)).abort_handle());
            open = Some(door);
        }
        let known = Arc::default();
        Ok(Arc::new(Self { store, backend, boot: me.boot, door: open, known, following }))
    }
}

impl Drop for Reachable {
    fn drop(&mut self) {
        if let Some(following) = &self.following {
            following.abort();
        }
    }
}

async fn tell(store: &dyn Presence, address: &Address) -> Result<(), MembershipError> {
    let value = Some(address.to_string().into_bytes().into());
    store.publish(vec![OwnedUpdate { key: Key::new(CALLS_ADDRESS), value }]).await
}

/// Republishes the address whenever it changes, until the session ends.
async fn follow(store: Weak<dyn Presence>, mut address: Address) {
    let mut looks = interval(LOOK_EVERY);
    looks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        looks.tick().await;
        let Some(store) = store.upgrade() else { return };
        if let Some(moved) = address.moved()
            && tell(&*store, &moved).await.is_ok()
        {
            tracing::info!(target: LOG, address = %moved, "the advertised address for calls changed");
            address = moved;
        }
    }
}

#[async_trait]
impl Presence for Reachable {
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

    fn contacts(&self) -> Vec<(BootId, Timestamp)> {
        self.store.contacts()
    }

    fn probe_all(&self, on: bool) {
        self.store.probe_all(on);
    }

    async fn addresses(&self) -> Vec<(BootId, String)> {
        self.store.addresses().await
    }

    fn open_stream(&self, to: &MemberId) -> BoxFuture<'static, Result<Stream, MembershipError>> {
        let backend = self.backend;
        let Some(door) = &self.door else {
            let reason =
                "calls between members need a listen address and a key on this backend: set \
                          `calls=HOST:PORT` and `calls_key=FILE` in each member's URL"
                    .to_owned();
            return ready(Err(MembershipError::Misconfigured { backend, reason })).boxed();
        };
        let (store, realm, to) = (Arc::downgrade(&self.store), door.realm.clone(), to.clone());
        let known = Arc::clone(&self.known);
        async move {
            let unavailable = |reason| MembershipError::Unavailable { backend: WAY, reason };
            let address = address(store, &to, &known).await?.ok_or_else(|| {
                unavailable(
                    "the member has published no address: set `calls` in its URL".to_owned(),
                )
            })?;
            let opened = timeout(PATIENCE, open(&address, &realm, to.boot)).await;
            let opened = opened.unwrap_or_else(|_elapsed| Err(io::ErrorKind::TimedOut.into()));
            opened.map_err(|error| unavailable(format!("{address}: {error}")))
        }
        .boxed()
    }

    fn incoming_streams(&self) -> Option<mpsc::Receiver<Incoming>> {
        self.door.as_ref().map(|door| door.switchboard.plug_in(self.boot))
    }

    async fn leave(&self) -> Result<(), MembershipError> {
        self.store.leave().await
    }
}

/// Returns a member's published call address, from the cache if it is fresh.
async fn address(
    store: Weak<dyn Presence>,
    member: &MemberId,
    known: &Known,
) -> Result<Option<String>, MembershipError> {
    let is_fresh = |(address, at): &(Option<String>, Instant)| {
        at.elapsed() < if address.is_some() { FRESH } else { MISSING }
    };
    if let Some((address, _)) = lock(known).get(&member.boot).filter(|it| is_fresh(it)) {
        return Ok(address.clone());
    }
    let store = store.upgrade().ok_or(MembershipError::SessionEnded)?;
    let said = store.owned(member, &[Key::new(CALLS_ADDRESS)]).await?.pop().flatten();
    let said = said.and_then(|address| String::from_utf8(address.into()).ok());
    let mut known = lock(known);
    known.retain(|_, it| is_fresh(it));
    known.insert(member.boot, (said.clone(), Instant::now()));
    Ok(said)
}

async fn open(address: &str, realm: &Realm, member: BootId) -> io::Result<Stream> {
    let tcp = TcpStream::connect(address).await?;
    let proved = introduce(tcp, realm).await.map_err(|failed| match failed {
        Failed::Rejected(Reject::Key | Reject::KeyMissing | Reject::KeyUnwanted) => {
            io::Error::other("the member has another `calls_key`: give every member the same file")
        }
        Failed::Rejected(reject) => io::Error::other(reject),
        Failed::Broke(error) => error,
    })?;
    ask_for(member, Box::new(Sealed::new(proved))).await
}
