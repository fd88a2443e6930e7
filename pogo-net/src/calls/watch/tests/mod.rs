//! Members with a scripted store, in virtual time.

mod challenge;
mod stream;
mod suspicion;

use std::{
    collections::{BTreeMap, BTreeSet},
    future::pending,
    sync::{Arc, Mutex},
    time::Duration,
};

use async_trait::async_trait;
use bytes::Bytes;
use futures_util::future::join_all;
use pogo_backend::store::{FeedItem, Sender, channel, lock};
use pogo_core::{
    id::{BootId, Incarnation, MemberId, MemberName},
    membership::{
        CALLS_ADDRESS, ChallengeRecords, DownReason, Event, ExpelOutcome, MemberInfo,
        MemberMetadata, MemberStatus, MembershipError, OwnedUpdate, Presence,
    },
    record::Key,
    time::Timestamp,
};
use tokio::time::timeout;

use super::{
    challenge::Challenger,
    view::{SharedView, View},
};
use crate::calls::version_suffix::VersionSuffix;

const TTL: Duration = Duration::from_secs(15);

async fn pass(duration: Duration) {
    timeout(duration, pending::<()>()).await.unwrap_err();
}

fn id(at: usize) -> MemberId {
    MemberId {
        name: MemberName::new(format!("m{at}")).unwrap(),
        incarnation: Incarnation::new(1),
        boot: BootId::from_random(at as u128),
    }
}

#[derive(Debug, Default)]
struct Store {
    feeds: Vec<(Sender, SharedView)>,
    records: BTreeMap<MemberId, Bytes>,
    expelled: BTreeSet<MemberId>,
    writes: usize,
    latency: Duration,
    is_down: bool,
    /// The member whose records reach no feed.
    lagging: Option<usize>,
}

impl Store {
    fn emit(&self, event: &Event) {
        for (at, (sender, view)) in self.feeds.iter().enumerate() {
            if !matches!(event, Event::Owned(owner, _) if *owner == id(at)) {
                sender.send(FeedItem::Event(event.clone()));
                view.send_if_modified(|it| it.observe(event));
            }
        }
    }

    /// `is_on_ring` is `None` for a member whose backend uses `Calls::open`, and so announces nothing.
    fn add(&self, id: MemberId, is_on_ring: Option<bool>) {
        let mut metadata = MemberMetadata::default();
        if let Some(is_on_ring) = is_on_ring {
            VersionSuffix { key: None, is_on_ring }.append_to(&mut metadata.version);
        }

        let status = MemberStatus::Active;
        self.emit(&Event::MemberUp(MemberInfo {
            id: id.clone(),
            status,
            metadata: metadata.into(),
        }));

        let address = OwnedUpdate { key: Key::new(CALLS_ADDRESS), value: Some("host:1".into()) };
        self.emit(&Event::Owned(id, vec![address]));
    }
}

#[derive(Debug)]
struct Client {
    at: usize,
    store: Arc<Mutex<Store>>,
}

impl Client {
    async fn request<T>(&self, apply: impl FnOnce(&mut Store) -> T) -> Result<T, MembershipError> {
        let latency = lock(&self.store).latency;
        pass(latency).await;

        let mut store = lock(&self.store);
        if store.is_down {
            return Err(MembershipError::Unavailable {
                backend: "store",
                reason: "down".to_owned(),
            });
        }
        Ok(apply(&mut store))
    }
}

#[async_trait]
impl Presence for Client {
    async fn publish(&self, batch: Vec<OwnedUpdate>) -> Result<(), MembershipError> {
        self.request(|store| {
            store.writes += 1;
            store.records.remove(&id(self.at));
            store.records.extend(batch[0].value.clone().map(|it| (id(self.at), it)));

            if store.lagging != Some(self.at) {
                store.emit(&Event::Owned(id(self.at), batch));
            }
        })
        .await
    }

    async fn owned(
        &self,
        member: &MemberId,
        _keys: &[Key],
    ) -> Result<Vec<Option<Bytes>>, MembershipError> {
        self.request(|store| vec![store.records.get(member).cloned()]).await
    }

    async fn expel(&self, member: &MemberId) -> Result<ExpelOutcome, MembershipError> {
        self.request(|store| {
            store.expelled.insert(member.clone());
            store.emit(&Event::MemberDown(member.clone(), DownReason::Failed));
            ExpelOutcome::Expelled
        })
        .await
    }

    fn challenge_records(&self) -> Option<ChallengeRecords> {
        Some(lock(&self.store).feeds[self.at].0.challenge_records())
    }

    async fn set_status(&self, _status: MemberStatus) -> Result<(), MembershipError> {
        Ok(())
    }

    fn lease_deadline(&self) -> Option<Timestamp> {
        None
    }

    async fn leave(&self) -> Result<(), MembershipError> {
        Ok(())
    }
}

/// Member 0 is the suspect. It answers no challenge until it is told to.
struct Ring {
    store: Arc<Mutex<Store>>,
    members: Vec<Arc<Challenger>>,
}

impl Ring {
    fn new(size: usize) -> Self {
        let feeds = (0..size).map(|_| (channel().0, View::shared(TTL))).collect();
        let store = Store { feeds, ..Store::default() };
        (0..size).for_each(|at| store.add(id(at), Some(true)));
        store.emit(&Event::Synced);

        let mut ring = Self { store: Arc::new(Mutex::new(store)), members: Vec::new() };
        for at in 0..size {
            let client = Arc::new(Client { at, store: Arc::clone(&ring.store) });
            ring.members.push(Arc::new(Challenger::new(&id(at), client, ring.view(at)).unwrap()));
        }

        (1..size).for_each(|at| ring.answer_after(at, Duration::ZERO));
        ring
    }

    fn view(&self, at: usize) -> SharedView {
        lock(&self.store).feeds[at].1.clone()
    }

    fn answer_after(&self, at: usize, delay: Duration) {
        let member = Arc::clone(&self.members[at]);
        tokio::spawn(async move {
            pass(delay).await;
            member.answer_challenges().await;
        });
    }

    /// Returns whether the challenges of `watchers` expel the suspect.
    async fn expels(&self, watchers: &[usize]) -> bool {
        let suspect = id(0);
        join_all(watchers.iter().map(|at| self.members[*at].challenge(&suspect))).await;
        lock(&self.store).expelled.remove(&suspect)
    }
}

#[tokio::test(start_paused = true)]
async fn each_member_watches_the_next_two_that_take_part() {
    let ring = Ring::new(4);
    lock(&ring.store).add(id(4), Some(false));
    lock(&ring.store).add(id(5), None);

    for (at, expected) in [(0, [1, 2]), (2, [3, 0]), (3, [0, 1])] {
        let targets = ring.view(at).borrow().targets(id(at).boot);
        assert_eq!(targets.into_iter().map(|it| it.id).collect::<Vec<_>>(), expected.map(id));
    }
    for (at, other) in [(2, 3), (3, 2)] {
        assert_eq!(ring.view(at).borrow().other_watcher(&id(0), id(at).boot), Some(id(other)));
    }
}
