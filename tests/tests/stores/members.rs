//! Test members that use the `Membership` trait directly and record the events that they receive.

use std::{
    collections::BTreeMap,
    fmt,
    hash::{BuildHasher, RandomState},
    sync::{Arc, Mutex},
    time::{Duration, Instant, SystemTime},
};

use futures_util::StreamExt;
use pogo_core::{
    id::{BootId, ClusterName, MemberId, MemberName, Scope},
    membership::{
        Claims, DownReason, Event, Expect, Health, Join, MemberMetadata, MemberStatus, Membership,
        MembershipError, NameChoice, OwnedUpdate, Presence, Put, PutOutcome, Session,
        SharedRecords, ViewDiff,
    },
    record::{Key, Record, Stage, Stamp, Version},
    time::{Clock, Now, Timestamp, WallTime},
};
use pogo_membership_etcd::{EtcdConfig, EtcdMembership};
use tokio::{task::AbortHandle, time::timeout};

use crate::{
    proxy::Route,
    wait::{eventually, throughout},
};

/// The shortest lease TTL that is reliable on a busy test machine.
pub(crate) const TTL: Duration = Duration::from_secs(3);
/// Default timeout for waits.
pub(crate) const WITHIN: Duration = Duration::from_secs(15);

/// Returns the default test configuration for etcd at `endpoints`.
pub(crate) fn config(endpoints: &[String]) -> EtcdConfig {
    let config = EtcdConfig::new(endpoints).expect("valid endpoints");
    config.ttl(TTL).expect("valid TTL").new_store().calls(None)
}

/// Creates an independent etcd backend, as a separate process would.
pub(crate) fn process(endpoints: &[String]) -> Arc<EtcdMembership> {
    Arc::new(EtcdMembership::new(config(endpoints)))
}

/// One membership session. Dropping it simulates a crash.
pub(crate) struct Member {
    pub(crate) me: MemberId,
    pub(crate) presence: Arc<dyn Presence>,
    pub(crate) records: Arc<dyn SharedRecords>,
    pub(crate) claims: Option<Arc<dyn Claims>>,
    observed: Arc<Mutex<Observed>>,
    reading: AbortHandle,
    /// The member's private route to the store, if it has one.
    pub(crate) route: Option<Route>,
    store: Arc<dyn Membership>,
    joining: Join,
}

/// State accumulated from a member's backend events.
#[derive(Debug, Default, Clone)]
pub(crate) struct Observed {
    pub(crate) up: BTreeMap<MemberName, BootId>,
    pub(crate) down: Vec<(MemberName, DownReason)>,
    /// Members that were missing from a later snapshot.
    pub(crate) vanished: Vec<BootId>,
    pub(crate) shared: BTreeMap<Key, Record>,
    /// The stamp of each record that arrived as a summary.
    pub(crate) summaries: BTreeMap<Key, Stamp>,
    /// The keys of the garbage-collected records.
    pub(crate) gone: Vec<Key>,
    pub(crate) health: Option<Health>,
    /// The reason of each `Degraded` health event.
    pub(crate) reasons: Vec<String>,
    /// For each `Reset`, whether the store was rolled back.
    pub(crate) resets: Vec<bool>,
    /// The number of `Reset` events before the latest `Synced`. A new snapshot can replace one that is not synced yet.
    pub(crate) synced: usize,
    pub(crate) evicted: bool,
    pub(crate) ended: bool,
}

impl Observed {
    pub(crate) fn is_healthy(&self) -> bool {
        self.health == Some(Health::Healthy)
    }

    pub(crate) fn is_degraded(&self) -> bool {
        matches!(self.health, Some(Health::Degraded { .. }))
    }

    pub(crate) fn is_synced(&self) -> bool {
        self.synced == self.resets.len() && !self.evicted && !self.ended
    }

    /// Describes any lost member or ended session. Returns `None` if there was none.
    pub(crate) fn lost(&self) -> Option<String> {
        let lost = !self.down.is_empty() || !self.vanished.is_empty() || self.evicted || self.ended;
        lost.then(|| {
            format!(
                "down {:?}, vanished {:?}, evicted {}, ended {}",
                self.down, self.vanished, self.evicted, self.ended
            )
        })
    }

    fn note(&mut self, event: Event) {
        match event {
            Event::Reset { rolled_back } => self.resets.push(rolled_back),
            Event::Synced => self.synced = self.resets.len(),
            Event::MemberUp(member) => {
                self.up.insert(member.id.name.clone(), member.id.boot);
            }
            Event::MemberDown(member, reason) => {
                self.up.retain(|_, boot| *boot != member.boot);
                self.down.push((member.name, reason));
            }
            Event::Shared(records) => self.shared.extend(records),
            Event::Summaries(summaries) => {
                self.summaries.extend(summaries.into_iter().map(|(key, it)| (key, it.stamp())));
            }
            Event::SharedGone(keys) => self.gone.extend(keys),
            Event::Evicted => self.evicted = true,
            Event::Health(health) => {
                if let Health::Degraded { reason } = &health {
                    self.reasons.push(reason.clone());
                }
                self.health = Some(health);
            }
            _ => {}
        }
    }

    fn sweep(&mut self, names: impl Fn(BootId) -> bool) {
        let vanished: Vec<_> = self.up.values().copied().filter(|boot| !names(*boot)).collect();
        self.up.retain(|_, boot| !vanished.contains(boot));
        self.vanished.extend(vanished);
    }
}

impl Member {
    /// Joins the cluster and becomes active.
    pub(crate) async fn join(store: &Arc<impl Membership>, cluster: &str, name: &str) -> Self {
        let store = Arc::clone(store) as Arc<dyn Membership>;
        Self::join_with(&store, joining(cluster, name)).await
    }

    pub(crate) async fn join_with(store: &Arc<dyn Membership>, joining: Join) -> Self {
        let session = eventually("the member joins", WITHIN, || store.join(joining.clone()));
        let member = Self::of(session.await, Arc::clone(store), joining);
        member.sees("the first snapshot", |observed| observed.synced > 0).await;
        let status = || member.presence.set_status(MemberStatus::Active);
        eventually("the member is active", WITHIN, status).await;
        member
    }

    /// Joins one etcd member per route and waits until they see each other.
    pub(crate) async fn several<const N: usize>(cluster: &str, routes: [Route; N]) -> [Self; N] {
        Self::several_over(process, cluster, routes).await
    }

    /// Like `several`, with backends created by `process`.
    pub(crate) async fn several_over<const N: usize, M: Membership>(
        process: impl Fn(&[String]) -> Arc<M>,
        cluster: &str,
        routes: [Route; N],
    ) -> [Self; N] {
        Self::several_with(|endpoints| process(endpoints), cluster, routes).await
    }

    /// Like `several_over`, for backends of any type.
    pub(crate) async fn several_with<const N: usize>(
        process: impl Fn(&[String]) -> Arc<dyn Membership>,
        cluster: &str,
        routes: [Route; N],
    ) -> [Self; N] {
        let mut members = Vec::new();
        for (at, route) in routes.into_iter().enumerate() {
            let store = process(&route.endpoints());
            let mut member =
                Self::join_with(&store, joining(cluster, &format!("member-{at}"))).await;
            member.route = Some(route);
            members.push(member);
        }
        for member in &members {
            member.sees("all members", |observed| observed.up.len() == N).await;
        }
        members.try_into().unwrap_or_else(|_| panic!("wrong number of members"))
    }

    /// Waits for the store to recover, and rejoins if the member was evicted.
    pub(crate) async fn back(mut self) -> Self {
        self.sees("the store's recovery", |observed| observed.evicted || observed.is_healthy())
            .await;
        // Eviction for an expired lease can arrive shortly after the store recovers.
        let evicted = self.sees("the end of the session", |observed| observed.evicted);
        if timeout(TTL, evicted).await.is_err() {
            return self;
        }
        let mut member = Self::join_with(&self.store, self.joining.clone()).await;
        member.route = self.route.take();
        member
    }

    fn of(session: Session, store: Arc<dyn Membership>, joining: Join) -> Self {
        let Session { me, presence, records, claims, mut events } = session;
        let observed = Arc::<Mutex<Observed>>::default();
        let noted = Arc::clone(&observed);
        let reading = tokio::spawn(async move {
            let mut diff = ViewDiff::default();
            while let Some(event) = events.next().await {
                let gone = diff.observe(&event);
                let mut observed = noted.lock().expect("no panic under this lock");
                observed.note(event);
                if let Some(gone) = gone {
                    observed.sweep(|boot| !gone.member(boot));
                }
            }
            noted.lock().expect("no panic under this lock").ended = true;
        });
        let reading = reading.abort_handle();
        Self { me, presence, records, claims, observed, reading, route: None, store, joining }
    }

    pub(crate) fn observed(&self) -> Observed {
        self.observed.lock().expect("no panic under this lock").clone()
    }

    /// Waits until the observed state satisfies the predicate.
    pub(crate) async fn sees(&self, what: &str, matches: impl Fn(&Observed) -> bool) {
        self.sees_within(WITHIN, what, matches).await;
    }

    pub(crate) async fn sees_within(
        &self,
        within: Duration,
        what: &str,
        matches: impl Fn(&Observed) -> bool,
    ) {
        let what = format!("{} sees {what}", self.me.name);
        eventually(&what, within, || async {
            let observed = self.observed();
            if matches(&observed) { Ok(()) } else { Err(observed) }
        })
        .await;
    }

    /// Returns the current time on the clock that the lease deadline uses.
    pub(crate) fn now(&self) -> Timestamp {
        self.joining.clock.now().mono
    }

    /// Writes a shared record, retrying until it is applied.
    pub(crate) async fn writes(&self, key: &str, value: &str) {
        self.applies(vec![self.record(key, value)]).await;
    }

    /// Writes a batch that is not empty, retrying until all of it is applied.
    pub(crate) async fn applies(&self, puts: Vec<Put>) {
        let what = format!("{} writes {}", self.me.name, puts[0].key);
        eventually(&what, WITHIN, || async {
            match self.records.put(puts.clone()).await {
                Ok(outcomes) if outcomes == vec![PutOutcome::Applied; puts.len()] => Ok(()),
                other => Err(other),
            }
        })
        .await;
    }

    pub(crate) fn record(&self, key: &str, value: &str) -> Put {
        let wall = TestClock::wall();
        let version = Version::of(wall.as_millis(), self.me.boot, Some(value.as_bytes()));
        let record = Record {
            stamp: Stamp { version, stage: Stage::Live },
            value: Some(value.to_owned().into()),
        };
        Put { key: Key::new(key), record, expect: Expect::Newer }
    }

    /// Publishes an owned record, retrying until it succeeds.
    pub(crate) async fn publishes(&self, key: &str, value: &[u8]) {
        let update = OwnedUpdate { key: Key::new(key), value: Some(value.to_vec().into()) };
        let publish = || self.presence.publish(vec![update.clone()]);
        eventually(&format!("{} publishes {key}", self.me.name), WITHIN, publish).await;
    }
}

impl Drop for Member {
    fn drop(&mut self) {
        self.reading.abort();
    }
}

impl fmt::Debug for Member {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Member")
            .field("me", &self.me)
            .field("told", &self.observed())
            .finish_non_exhaustive()
    }
}

/// Waits until every member reports degraded health with a reason.
pub(crate) async fn all_are_degraded(members: &[Member]) {
    for member in members {
        member.sees("the store outage", Observed::is_degraded).await;
        let reasons = member.observed().reasons;
        assert!(reasons.iter().all(|reason| !reason.is_empty()), "{reasons:?}");
    }
}

/// Waits until all members work again, then asserts that none is lost for 1.5 lease TTLs.
pub(crate) async fn all_recover(members: &[Member]) {
    for member in members {
        member
            .sees("the store's recovery", |observed| {
                !observed.is_degraded() && observed.is_synced()
            })
            .await;
    }
    all_work(members).await;
    assert_no_member_lost(members, TTL + TTL / 2).await;
}

/// Asserts that every member can write and sees the others' writes.
pub(crate) async fn all_work(members: &[Member]) {
    let keys: Vec<_> = members.iter().map(|member| format!("after/{}", member.me.name)).collect();
    for (member, key) in members.iter().zip(&keys) {
        member.writes(key, "it works").await;
    }
    for member in members {
        let knows = |observed: &Observed| {
            keys.iter().all(|key| observed.shared.contains_key(&Key::new(key.as_str())))
        };
        member.sees("what the others wrote", knows).await;
    }
}

/// Asserts for `duration` that no member observes a lost member or session.
pub(crate) async fn assert_no_member_lost(members: &[Member], duration: Duration) {
    throughout("no member fails", duration, || {
        for member in members {
            if let Some(lost) = member.observed().lost() {
                return Err(format!("{}: {lost}", member.me.name));
            }
        }
        Ok(())
    })
    .await;
}

/// Attempts to join once and returns the expected error.
pub(crate) async fn refusal(backend: &dyn Membership) -> MembershipError {
    let joined = timeout(WITHIN, backend.join(joining("refused", "intruder"))).await;
    match joined.expect("join timed out") {
        Err(error) => error,
        Ok(session) => panic!("{session:?} should not have joined"),
    }
}

pub(crate) fn joining(cluster: &str, name: &str) -> Join {
    Join {
        cluster: ClusterName::new(cluster).expect("valid name"),
        scope: Scope::new("test").expect("valid name"),
        name: NameChoice::Exactly(MemberName::new(name).expect("valid name")),
        // `RandomState` provides randomness without another dependency.
        boot: BootId::from_random(u128::from(RandomState::new().hash_one(name))),
        metadata: MemberMetadata::default(),
        within: WITHIN / 2,
        clock: Arc::new(TestClock(Instant::now())),
        needs_durability: false,
    }
}

#[derive(Debug)]
struct TestClock(Instant);

impl TestClock {
    fn wall() -> WallTime {
        let wall = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
        WallTime::from_millis(u64::try_from(wall.as_millis()).unwrap_or(u64::MAX))
    }
}

impl Clock for TestClock {
    fn now(&self) -> Now {
        Now { mono: Timestamp::from_start(self.0.elapsed()), wall: Self::wall() }
    }
}
