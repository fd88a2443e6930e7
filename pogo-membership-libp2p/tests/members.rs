//! Members for the tests, on loopback.

use std::{
    collections::BTreeSet,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use futures_util::{FutureExt, StreamExt};
use pogo_backend::SystemClock;
use pogo_core::{
    id::{BootId, ClusterName, MemberId, MemberName, Scope},
    membership::{
        Event, Expect, Join, MemberMetadata, MemberStatus, Membership, MembershipError, NameChoice,
        Put, PutOutcome, Session,
    },
    record::{Key, Record, Stage, Stamp, Version},
    time::Clock,
};
use pogo_membership_libp2p::{Endpoint, Form, Libp2pConfig, Libp2pMembership, Traffic};
use pogo_test_support::wait::yield_until;
use tokio::time::{Instant, timeout};

/// A generous timeout that expires only if something is broken.
pub(crate) const WITHIN: Duration = Duration::from_secs(30);

/// A member with an endpoint of its own.
pub(crate) struct Member {
    pub(crate) backend: Libp2pMembership,
    pub(crate) session: Session,
    pub(crate) seen: Vec<Event>,
}

pub(crate) fn loopback() -> Libp2pConfig {
    Libp2pConfig::new("127.0.0.1:0").unwrap()
}

pub(crate) fn joining(cluster: &str, name: &str) -> Join {
    static BOOTS: AtomicU64 = AtomicU64::new(1);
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
    pub(crate) async fn try_join(
        config: Libp2pConfig,
        name: &str,
    ) -> Result<Self, MembershipError> {
        Self::join_by(Libp2pMembership::isolated(config).unwrap(), name).await
    }

    pub(crate) async fn join_by(
        backend: Libp2pMembership,
        name: &str,
    ) -> Result<Self, MembershipError> {
        let join = timeout(WITHIN, backend.join(joining("pogo", name))).await;
        let session = join.expect("join timed out")?;
        session.presence.set_status(MemberStatus::Active).await?;
        Ok(Self { backend, session, seen: Vec::new() })
    }

    pub(crate) async fn join(config: Libp2pConfig, name: &str) -> Self {
        Self::try_join(config, name).await.unwrap()
    }

    pub(crate) fn endpoint(&self) -> Endpoint {
        self.backend.endpoints().remove(0)
    }

    /// Returns the member's TCP multiaddress.
    pub(crate) fn addr(&self) -> String {
        let addresses = self.endpoint().addresses;
        addresses.into_iter().find(|addr| addr.contains("/tcp/")).expect("no TCP address")
    }

    pub(crate) fn traffic(&self) -> Traffic {
        self.endpoint().traffic
    }

    /// Makes `config` bootstrap from this member and forbids forming a cluster alone.
    pub(crate) fn seeds(&self, config: Libp2pConfig) -> Libp2pConfig {
        config.bootstrap([self.addr()]).unwrap().form(Form::Never)
    }

    /// Waits for an event, past ones included.
    pub(crate) async fn wait_for_event(&mut self, what: &str, wanted: impl Fn(&Event) -> bool) {
        let began = Instant::now();
        while !self.seen.iter().any(&wanted) {
            let left = WITHIN.saturating_sub(began.elapsed());
            match timeout(left, self.session.events.next()).await {
                Ok(Some(event)) => self.seen.push(event),
                Ok(None) => panic!("the feed ended before {what}"),
                Err(late) => {
                    panic!("{} timed out waiting for {what}: {late}", self.session.me.name)
                }
            }
        }
    }

    pub(crate) async fn sees_up(&mut self, other: &MemberId) {
        let is_up = |event: &Event| matches!(event, Event::MemberUp(info) if info.id == *other);
        self.wait_for_event("member up", is_up).await;
    }

    /// Returns the names of the other members in the current view.
    pub(crate) fn sees(&mut self) -> BTreeSet<String> {
        while let Some(Some(event)) = self.session.events.next().now_or_never() {
            self.seen.push(event);
        }
        let mut there = BTreeSet::new();
        for event in &self.seen {
            if let Event::MemberUp(info) = event {
                there.insert(info.id.name.to_string());
            } else if let Event::MemberDown(id, _) = event {
                there.remove(id.name.as_str());
            }
        }
        there.remove(self.session.me.name.as_str());
        there
    }

    pub(crate) async fn puts(&self, key: &str, value: &[u8]) {
        let put = Put { key: Key::new(key), record: record(value), expect: Expect::Newer };
        let outcomes = timeout(WITHIN, self.session.records.put(vec![put])).await;
        assert_eq!(outcomes.expect("write timed out").unwrap(), [PutOutcome::Applied]);
    }

    pub(crate) async fn reads(&self, key: &str) -> Option<Vec<u8>> {
        let keys = [Key::new(key)];
        let got = timeout(WITHIN, self.session.records.get(&keys)).await;
        Some(got.expect("read timed out").unwrap().pop().unwrap()?.value?.to_vec())
    }
}

/// Returns a record with a higher version than all earlier ones.
pub(crate) fn record(value: &[u8]) -> Record {
    static WRITES: AtomicU64 = AtomicU64::new(1);
    let wall = SystemClock::start_now().now().wall.as_millis();
    let version = wall + WRITES.fetch_add(1, Ordering::Relaxed);
    let version = Version::of(version, BootId::from_random(1), Some(value));
    Record { stamp: Stamp { version, stage: Stage::Live }, value: Some(value.to_vec().into()) }
}

/// Asserts that each member can read the other's writes.
pub(crate) async fn assert_works(one: &Member, other: &Member) {
    for (number, (from, to)) in [(one, other), (other, one)].into_iter().enumerate() {
        let value = format!("{number} from {:?}", from.session.me.name);
        let key = format!("spec/{number}");
        from.puts(&key, value.as_bytes()).await;
        assert_eq!(to.reads(&key).await.as_deref(), Some(value.as_bytes()));
    }
}

/// Two members that see each other.
pub(crate) async fn pair(config: Libp2pConfig) -> (Member, Member) {
    let mut one = Member::join(config.clone(), "one").await;
    let mut two = Member::join(one.seeds(config), "two").await;
    one.sees_up(&two.session.me).await;
    two.sees_up(&one.session.me).await;
    (one, two)
}

/// Waits until the condition is true.
pub(crate) async fn eventually(what: &str, holds: impl FnMut() -> bool) {
    yield_until(what, WITHIN, holds).await;
}
