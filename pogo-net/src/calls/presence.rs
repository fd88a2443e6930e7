//! A member's presence at a store, with the way to the others.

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

/// How long it may take until somebody answers at an address, and has proved to belong here.
const PATIENCE: Duration = Duration::from_secs(3);
/// How often this machine's address is looked at, which may change.
const LOOK_EVERY: Duration = Duration::from_secs(5);
/// So long an address that was read is not read again: all that a member has said comes with it.
const FRESH: Duration = Duration::from_secs(10);
/// The same of one that was not there: its member may just have joined.
const MISSING: Duration = Duration::from_secs(1);
/// What an error is about: not the store.
const WAY: &str = "its address for calls";

/// What the store's own presence does, and streams.
#[derive(Debug)]
pub(super) struct Reachable {
    store: Arc<dyn Presence>,
    backend: &'static str,
    boot: BootId,
    door: Option<Arc<Door>>,
    known: Arc<Known>,
    /// Tells the others where this machine has moved to.
    following: Option<AbortHandle>,
}

/// Where members say that they are reached, and when that was read.
type Known = Mutex<BTreeMap<BootId, (Option<String>, Instant)>>;

impl Reachable {
    /// Tells the others the address.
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
                // Nothing of the attempt is to stay; where this fails too, its lease ends.
                drop(store.leave().await);
                return Err(error);
            }
            tracing::info!(target: LOG, listens = %door.addr, %address, "others ask for children there");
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

/// Tells the others when this machine has another address, for as long as the session lasts.
async fn follow(store: Weak<dyn Presence>, mut address: Address) {
    let mut looks = interval(LOOK_EVERY);
    looks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        looks.tick().await;
        let Some(store) = store.upgrade() else { return };
        if let Some(moved) = address.moved()
            && tell(&*store, &moved).await.is_ok()
        {
            tracing::info!(target: LOG, address = %moved, "others ask for children there now");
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
                "members that meet at a store need an address and a key to ask each other: set \
                          `calls=HOST:PORT` and `calls_key=FILE` in the URL of each"
                    .to_owned();
            return ready(Err(MembershipError::Misconfigured { backend, reason })).boxed();
        };
        let (store, realm, to) = (Arc::downgrade(&self.store), door.realm.clone(), to.clone());
        let known = Arc::clone(&self.known);
        async move {
            let unavailable = |reason| MembershipError::Unavailable { backend: WAY, reason };
            let address = address(store, &to, &known)
                .await?
                .ok_or_else(|| unavailable("it says none: set `calls` in its URL".to_owned()))?;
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

/// Where a member says that it is reached.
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
            io::Error::other("it has another `calls_key`: give every member the same file")
        }
        Failed::Rejected(reject) => io::Error::other(reject),
        Failed::Broke(error) => error,
    })?;
    ask_for(member, Box::new(Sealed::new(proved))).await
}
