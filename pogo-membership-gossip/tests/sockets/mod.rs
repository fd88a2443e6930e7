//! Tests complete backends over loopback, with several members in one process.

mod bad_input;
mod cluster;
mod conformance;
mod persistence;
mod proxy;
mod relay;

use std::{
    net::SocketAddr,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use futures_util::{FutureExt, StreamExt};
use pogo_backend::SystemClock;
use pogo_core::{
    id::{BootId, ClusterName, MemberName, Scope},
    membership::{
        DownReason, Event, Expect, Join, MemberMetadata, MemberStatus, Membership, MembershipError,
        NameChoice, Put, PutOutcome, Session,
    },
    record::{Key as RecordKey, Record, Stage, Stamp, Version},
    time::Clock,
};
use pogo_membership_gossip::{Form, GossipConfig, GossipMembership, Traffic, key::Key};
use pogo_test_support::wait::yield_until;
use tokio::time::{Instant, timeout};

/// A generous timeout that expires only if something is broken.
const WITHIN: Duration = Duration::from_secs(20);

/// A member with an endpoint of its own.
struct Member {
    backend: GossipMembership,
    session: Session,
    seen: Vec<Event>,
}

fn loopback() -> GossipConfig {
    GossipConfig::new(SocketAddr::from(([127, 0, 0, 1], 0)))
}

fn key(byte: u8) -> Key {
    Key::from_text(&format!("{byte:02x}").repeat(Key::BYTES)).unwrap()
}

fn keyed() -> GossipConfig {
    loopback().key(key(7))
}

/// Adds `seed` and forbids forming a cluster alone.
fn seeded(config: GossipConfig, seed: SocketAddr) -> GossipConfig {
    config.seeds([seed.to_string()]).unwrap().form(Form::Never)
}

/// Counter for unique boot ids.
static BOOTS: AtomicU64 = AtomicU64::new(1);

/// Counter that keeps record versions increasing.
static WRITES: AtomicU64 = AtomicU64::new(1);

fn joining(cluster: &str, name: &str) -> Join {
    Join {
        cluster: ClusterName::new(cluster).unwrap(),
        scope: Scope::new("tests").unwrap(),
        name: NameChoice::Exactly(MemberName::new(name).unwrap()),
        boot: BootId::from_random(u128::from(BOOTS.fetch_add(1, Ordering::Relaxed)) << 96),
        metadata: MemberMetadata::default(),
        within: WITHIN,
        clock: Arc::new(SystemClock::start_now()),
        needs_durability: false,
    }
}

impl Member {
    async fn try_join(config: GossipConfig, name: &str) -> Result<Self, MembershipError> {
        let backend = GossipMembership::isolated(config).unwrap();
        Self::join_by(backend, name).await
    }

    async fn join_by(backend: GossipMembership, name: &str) -> Result<Self, MembershipError> {
        let join = timeout(WITHIN, backend.join(joining("pogo", name))).await;
        let session = join.expect("join timed out")?;
        session.presence.set_status(MemberStatus::Active).await?;
        Ok(Self { backend, session, seen: Vec::new() })
    }

    async fn join(config: GossipConfig, name: &str) -> Self {
        Self::try_join(config, name).await.unwrap()
    }

    fn addr(&self) -> SocketAddr {
        self.backend.endpoints()[0].addr
    }

    fn traffic(&self) -> Traffic {
        self.backend.endpoints()[0].traffic.clone()
    }

    /// Waits for an event, past ones included.
    async fn wait_for_event(&mut self, what: &str, wanted: impl Fn(&Event) -> bool) {
        let began = Instant::now();
        while !self.seen.iter().any(&wanted) {
            let left = WITHIN.saturating_sub(began.elapsed());
            match timeout(left, self.session.events.next()).await {
                Ok(Some(event)) => self.seen.push(event),
                Ok(None) => panic!("the feed ended before {what}: {:?}", self.seen),
                Err(late) => panic!("timed out waiting for {what} in {:?}: {late}", self.seen),
            }
        }
    }

    /// Collects pending events without waiting.
    fn drain_events(&mut self) {
        while let Some(Some(event)) = self.session.events.next().now_or_never() {
            self.seen.push(event);
        }
    }

    /// Discards all events received so far.
    fn clear_events(&mut self) {
        self.drain_events();
        self.seen.clear();
    }

    async fn sees_up(&mut self, other: &Self) {
        let id = other.session.me.clone();
        let is_up = |event: &Event| matches!(event, Event::MemberUp(info) if info.id == id);
        self.wait_for_event("member up", is_up).await;
    }

    async fn sees_down(&mut self, other: &Session, reason: DownReason) {
        let id = other.me.clone();
        let down = Event::MemberDown(id, reason);
        self.wait_for_event("member down", |event| *event == down).await;
    }

    async fn puts(&self, key: &str, value: &[u8]) {
        let put = Put { key: RecordKey::new(key), record: record(value), expect: Expect::Newer };
        let outcomes = timeout(WITHIN, self.session.records.put(vec![put])).await;
        assert_eq!(outcomes.expect("write timed out").unwrap(), [PutOutcome::Applied]);
    }

    async fn reads(&self, key: &str) -> Option<Vec<u8>> {
        let keys = [RecordKey::new(key)];
        let got = timeout(WITHIN, self.session.records.get(&keys)).await;
        let got = got.expect("read timed out").unwrap().pop().unwrap();
        Some(got?.value?.to_vec())
    }
}

/// Returns a record with a higher version than all earlier ones.
fn record(value: &[u8]) -> Record {
    let version = Version::of(
        wall() + WRITES.fetch_add(1, Ordering::Relaxed),
        BootId::from_random(1),
        Some(value),
    );
    Record { stamp: Stamp { version, stage: Stage::Live }, value: Some(value.to_vec().into()) }
}

fn wall() -> u64 {
    SystemClock::start_now().now().wall.as_millis()
}

/// Asserts that each member can read the other's writes.
async fn assert_works(one: &Member, other: &Member) {
    for (number, (from, to)) in [(one, other), (other, one)].into_iter().enumerate() {
        let value = format!("{number} from {:?}", from.session.me.name);
        let key = format!("spec/{number}");
        from.puts(&key, value.as_bytes()).await;
        assert_eq!(to.reads(&key).await.as_deref(), Some(value.as_bytes()));
    }
}

/// Two members that see each other.
async fn pair(config: GossipConfig) -> (Member, Member) {
    let mut one = Member::join(config.clone(), "one").await;
    let mut two = Member::join(seeded(config, one.addr()), "member-two").await;
    one.sees_up(&two).await;
    two.sees_up(&one).await;
    (one, two)
}

/// Waits until the condition is true.
async fn eventually(what: &str, holds: impl Fn() -> bool) {
    yield_until(what, WITHIN, holds).await;
}
