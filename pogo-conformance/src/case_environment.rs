//! The test environment of one case: its cluster, clock and timeouts.

use std::{
    collections::{BTreeSet, hash_map::RandomState},
    fmt,
    hash::{BuildHasher, Hasher},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::{Duration, SystemTime},
};

use pogo_core::{
    id::{BootId, ClusterName, MemberName, Scope},
    membership::{
        Capabilities, Expect, Join, MemberMetadata, MemberStatus, Membership, MembershipError,
        NameChoice, Put, Session,
    },
    record::{Key, Record, Stage, Stamp, Version},
    time::{Clock, Now, Timestamp, WallTime},
};
use tokio::time::{Instant, sleep, timeout};

use crate::{
    failure::{Failure, Outcome, ensure},
    ground_truth::{Fate, GroundTruth},
    harness::{Cluster, Harness, Means, Process},
    member::Member,
};

/// The cluster and settings used by one case.
pub(crate) struct World {
    pub(crate) cluster: Box<dyn Cluster>,
    pub(crate) name: ClusterName,
    pub(crate) scope: Scope,
    pub(crate) promises: Capabilities,
    pub(crate) means: BTreeSet<Means>,
    pub(crate) truth: Arc<GroundTruth>,
    /// The tolerance added to time bounds, to allow for a busy machine.
    pub(crate) slack: Duration,
    pub(crate) crowd: usize,
    /// Whether the case runs in virtual time.
    pub(crate) is_paused: bool,
    clock: Arc<TestClock>,
    last_hlc: AtomicU64,
}

impl World {
    pub(crate) async fn new(harness: &dyn Harness, is_paused: bool) -> Outcome<Self> {
        let name = ClusterName::new(format!("conformance-{:016x}", random()))?;
        let scope = Scope::new("conformance")?;
        let cluster = harness.cluster(&name, &scope).await?;
        Ok(Self {
            promises: cluster.promises(),
            cluster,
            name,
            scope,
            means: harness.means(),
            truth: Arc::default(),
            slack: harness.slack(),
            crowd: harness.crowd(),
            is_paused,
            clock: Arc::new(TestClock::start_now()),
            last_hlc: AtomicU64::new(0),
        })
    }

    /// Creates an environment with the same settings for another cluster.
    pub(crate) fn with_cluster(&self, cluster: Box<dyn Cluster>) -> Self {
        Self {
            cluster,
            name: self.name.clone(),
            scope: self.scope.clone(),
            promises: self.promises.clone(),
            means: self.means.clone(),
            truth: Arc::clone(&self.truth),
            slack: self.slack,
            crowd: self.crowd,
            is_paused: self.is_paused,
            clock: Arc::clone(&self.clock),
            last_hlc: AtomicU64::new(0),
        }
    }

    /// Returns the backend's maximum failure detection time.
    pub(crate) const fn detection(&self) -> Duration {
        self.promises.detection
    }

    /// Returns the lease TTL, or zero without leases.
    pub(crate) fn lease(&self) -> Duration {
        self.promises.lease_ttl.unwrap_or_default()
    }

    /// Returns a generous timeout for any single step.
    pub(crate) fn step_timeout(&self) -> Duration {
        let promised = self.promises.detection.max(self.lease()) + self.promises.view_settle;
        promised * 4 + self.slack * 10 + Duration::from_secs(10)
    }

    /// Returns a delay of replies that is measurable, but that a session must survive.
    pub(crate) fn reply_delay(&self) -> Duration {
        let window = self.promises.lease_ttl.unwrap_or(self.promises.detection);
        (window / 12).min(Duration::from_millis(250))
    }

    /// Awaits a request under a fault. Returns `None` after a retryable error or the backend's request timeout.
    pub(crate) async fn attempt<T>(
        &self,
        request: impl Future<Output = Result<T, MembershipError>>,
    ) -> Outcome<Option<T>> {
        match timeout(self.promises.request_timeout, request).await {
            Ok(Err(error)) if error.is_retryable() => Ok(None),
            Ok(response) => Ok(Some(response?)),
            Err(_elapsed) => Ok(None),
        }
    }

    /// Returns the current time on the clock that all members share.
    pub(crate) fn now(&self) -> Timestamp {
        self.clock.now().mono
    }

    pub(crate) fn joining(&self, name: &str, boot: BootId) -> Outcome<Join> {
        Ok(Join {
            cluster: self.name.clone(),
            scope: self.scope.clone(),
            name: NameChoice::Exactly(member_name(name)?),
            boot,
            metadata: MemberMetadata::default(),
            within: self.step_timeout() / 2,
            clock: Arc::<TestClock>::clone(&self.clock),
            needs_durability: false,
        })
    }

    /// Joins with a new boot id, waits for the first snapshot and becomes active.
    pub(crate) async fn join(&self, name: &str) -> Outcome<Member> {
        self.join_with(self.joining(name, new_boot())?).await
    }

    pub(crate) async fn join_with(&self, join: Join) -> Outcome<Member> {
        let member = self.enter(join).await?;
        self.eventually("the member becomes active", async || {
            let request = member.presence.set_status(MemberStatus::Active);
            match member.bounded("set_status", request).await? {
                Err(error) if error.is_retryable() => Ok(None),
                result => Ok(Some(result?)),
            }
        })
        .await?;
        Ok(member)
    }

    /// Joins, retrying transient errors, and waits for the first snapshot.
    pub(crate) async fn enter(&self, join: Join) -> Outcome<Member> {
        let member = Member::new(self, self.retry_join(join).await?);
        member.sees("its first snapshot", |model| model.snapshots > 0).await?;
        Ok(member)
    }

    /// Joins with a new boot id, and leaves the events unread.
    pub(crate) async fn unread_session(&self, name: &str) -> Outcome<Session> {
        self.retry_join(self.joining(name, new_boot())?).await
    }

    async fn retry_join(&self, join: Join) -> Outcome<Session> {
        let attempt = async || match self.session(join.clone()).await? {
            Err(error) if error.is_retryable() => Ok(None),
            joined => Ok(Some(joined?)),
        };
        self.eventually("the join succeeds", attempt).await
    }

    /// Returns the backend of the process that is about to join.
    pub(crate) async fn backend(&self, join: &Join) -> Outcome<Arc<dyn Membership>> {
        let member = join.name.wished().clone();
        let process = Process { cluster: join.cluster.clone(), member, boot: join.boot };
        Ok(self.cluster.backend(&process).await?)
    }

    /// Joins without reading any events. The inner error comes from the backend.
    pub(crate) async fn session(&self, join: Join) -> Outcome<Result<Session, MembershipError>> {
        let name = join.name.wished().clone();
        let backend = self.backend(&join).await?;
        let promises = backend.capabilities();
        ensure!(
            promises == self.promises,
            "{name} has capabilities {promises:?}, expected {:?}",
            self.promises
        );
        let asked = join.clone();
        self.truth.begin_join(join.boot);
        let joined = timeout(self.step_timeout(), backend.join(join)).await;
        let joined = joined.map_err(|_late| Failure::new(format!("{name} never joined")))?;
        if let Ok(session) = &joined {
            let me = &session.me;
            ensure!(me.boot == asked.boot, "{me:?} joined with {:?}", asked.boot);
            self.truth.joined(me);
            let claims = promises.claims > pogo_core::membership::Guarantee::None;
            ensure!(
                session.claims.is_some() == claims,
                "claims are advertised ({}) and the session has them ({}): that must agree",
                promises.claims,
                session.claims.is_some()
            );
            let deadline = session.presence.lease_deadline();
            ensure!(
                deadline.is_some() == promises.lease_ttl.is_some(),
                "a lease is advertised ({:?}) and the session has {deadline:?}: that must agree",
                promises.lease_ttl
            );
        }
        Ok(joined)
    }

    /// Joins members with these names and waits until they all see each other.
    pub(crate) async fn members<const N: usize>(&self, names: [&str; N]) -> Outcome<[Member; N]> {
        let mut members = Vec::new();
        for name in names {
            members.push(self.join(name).await?);
        }
        for one in &members {
            for other in &members {
                one.sees_up(other).await?;
            }
        }
        members.try_into().map_err(|_members| Failure::new("the suite lost count of its members"))
    }

    /// Isolates a member and allows others to report it as failed.
    pub(crate) async fn cut_off(&self, member: &Member) -> Outcome {
        self.truth.set_fate(&member.me, Fate::Harmed);
        Ok(self.cluster.cut_off(&member.me.name).await?)
    }

    pub(crate) async fn reconnect(&self, member: &Member) -> Outcome {
        Ok(self.cluster.reconnect(&member.me.name).await?)
    }

    /// Creates a record that is newer than all records created before.
    pub(crate) fn record(&self, author: &Member, value: &[u8]) -> Record {
        record_at(self.next_hlc(), author.me.boot, Some(value))
    }

    pub(crate) fn tombstone(&self, author: &Member) -> Record {
        record_at(self.next_hlc(), author.me.boot, None)
    }

    pub(crate) fn next_hlc(&self) -> u64 {
        let wall = self.clock.now().wall.as_millis();
        let next = |last: u64| Some(wall.max(last + 1));
        let last = self.last_hlc.try_update(Ordering::Relaxed, Ordering::Relaxed, next);
        wall.max(last.unwrap_or_default() + 1)
    }

    /// Checks that `holds` stays true throughout `window`.
    pub(crate) async fn holds_throughout(
        &self,
        window: Duration,
        what: &str,
        mut holds: impl FnMut() -> bool,
    ) -> Outcome {
        let began = Instant::now();
        loop {
            ensure!(holds(), "condition stopped holding after {:?}: {what}", began.elapsed());
            if began.elapsed() >= window {
                return self.check_invariants();
            }
            sleep(window / 50).await;
        }
    }

    /// Polls until the closure returns a value, or fails on timeout.
    pub(crate) async fn eventually<T>(
        &self,
        what: &str,
        mut ask: impl AsyncFnMut() -> Outcome<Option<T>>,
    ) -> Outcome<T> {
        let began = Instant::now();
        loop {
            if let Some(found) = ask().await? {
                return Ok(found);
            }
            ensure!(began.elapsed() < self.step_timeout(), "condition never held: {what}");
            sleep(self.detection() / 50).await;
        }
    }

    /// Fails if any event stream has violated an invariant.
    pub(crate) fn check_invariants(&self) -> Outcome {
        self.truth.first_violation().map_or(Ok(()), |violation| Err(Failure::new(violation)))
    }
}

impl fmt::Debug for World {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("World").field("name", &self.name).finish_non_exhaustive()
    }
}

/// A clock based on tokio's, so that lease deadlines follow virtual time.
#[derive(Debug)]
struct TestClock {
    start: Instant,
    wall: u64,
}

impl TestClock {
    fn start_now() -> Self {
        let wall = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
        Self { start: Instant::now(), wall: u64::try_from(wall.as_millis()).unwrap_or(u64::MAX) }
    }
}

impl Clock for TestClock {
    fn now(&self) -> Now {
        let passed = self.start.elapsed();
        let millis = u64::try_from(passed.as_millis()).unwrap_or(u64::MAX);
        Now {
            mono: Timestamp::from_start(passed),
            wall: WallTime::from_millis(self.wall.saturating_add(millis)),
        }
    }
}

/// Creates a record with the given hybrid logical clock value and author.
pub(crate) fn record_at(hlc: u64, author: BootId, value: Option<&[u8]>) -> Record {
    let version = Version::of(hlc, author, value);
    let value = value.map(|value| value.to_vec().into());
    Record { stamp: Stamp { version, stage: Stage::Live }, value }
}

/// Creates a last-writer-wins write.
pub(crate) fn put(key: &str, record: Record) -> Put {
    Put { key: Key::new(key), record, expect: Expect::Newer }
}

pub(crate) fn member_name(name: &str) -> Outcome<MemberName> {
    Ok(MemberName::new(name)?)
}

/// Generates a random boot id.
pub(crate) fn new_boot() -> BootId {
    BootId::from_random(u128::from(random()) << 64 | u128::from(random()))
}

/// Returns a random number, using the standard library's hasher seed to avoid a dependency.
pub(crate) fn random() -> u64 {
    RandomState::new().build_hasher().finish()
}
