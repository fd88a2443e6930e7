//! Calls to a member whose port is blocked, closed or missing, in virtual time.

use std::{
    collections::BTreeMap,
    future::pending,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering::SeqCst},
    },
    time::Duration,
};

use async_trait::async_trait;
use bytes::Bytes;
use futures_util::{FutureExt, future::BoxFuture};
use pogo_core::{
    id::{BootId, MemberId},
    membership::{
        Capabilities, ChallengeRecords, ExpelOutcome, Incoming, Join, MemberStatus, Membership,
        MembershipError, MissingProof, MissingSetting, OwnedUpdate, Presence, Session, Storage,
        Stream, Suspects, Symptom, holds::Holds,
    },
    record::Key,
    spec::ChildSpec,
    time::{Clock, Now, Timestamp, WallTime},
};
use pogo_membership_memory::MemoryBackend;
use pogo_runtime::{
    Builder, CallError, Callable, Child, ChildContext, Exit, MemoryOnly, Supervisor, internal,
};
use tokio::{
    sync::{mpsc, watch},
    time::{Instant, timeout},
};

/// The rule for all connections between members.
#[derive(Debug, Default)]
struct Firewall {
    is_closed: AtomicBool,
    /// How many seconds a blocked attempt takes.
    fails_after: AtomicU64,
    attempts: AtomicUsize,
    /// Whether the members have no listener, as on a store with `calls=no`.
    lacks_ports: bool,
    suspects: watch::Sender<BTreeMap<MemberId, Symptom>>,
    missing_proof: watch::Sender<Option<&'static str>>,
}

/// A backend or a session whose streams pass the firewall.
#[derive(Debug)]
struct Filtered<T>(T, Arc<Firewall>);

#[async_trait]
#[warn(clippy::missing_trait_methods, reason = "a wrapper must forward every method")]
impl Membership for Filtered<MemoryBackend> {
    fn name(&self) -> &'static str {
        self.0.name()
    }

    fn capabilities(&self) -> Capabilities {
        self.0.capabilities()
    }

    fn accepts_best_effort_claims(&self) -> bool {
        self.0.accepts_best_effort_claims()
    }

    fn votes(&self) -> bool {
        self.0.votes()
    }

    fn waits_for_others(&self) -> bool {
        self.0.waits_for_others()
    }

    fn is_join_progressing(&self) -> bool {
        self.0.is_join_progressing()
    }

    fn is_join_waiting_for_lease(&self) -> bool {
        self.0.is_join_waiting_for_lease()
    }

    async fn missing_settings(&self, join: &Join) -> Vec<MissingSetting> {
        self.0.missing_settings(join).await
    }

    async fn flush(&self) {
        self.0.flush().await;
    }

    async fn join(&self, join: Join) -> Result<Session, MembershipError> {
        let session = self.0.join(join).await?;
        let presence = Arc::new(Filtered(session.presence, Arc::clone(&self.1)));
        Ok(Session { presence, ..session })
    }
}

#[async_trait]
#[warn(clippy::missing_trait_methods, reason = "a wrapper must forward every method")]
impl Presence for Filtered<Arc<dyn Presence>> {
    async fn set_status(&self, status: MemberStatus) -> Result<(), MembershipError> {
        self.0.set_status(status).await
    }

    async fn publish(&self, batch: Vec<OwnedUpdate>) -> Result<(), MembershipError> {
        self.0.publish(batch).await
    }

    async fn owned(
        &self,
        member: &MemberId,
        keys: &[Key],
    ) -> Result<Vec<Option<Bytes>>, MembershipError> {
        self.0.owned(member, keys).await
    }

    fn lease_deadline(&self) -> Option<Timestamp> {
        self.0.lease_deadline()
    }

    fn contacts(&self) -> Vec<(BootId, Timestamp)> {
        self.0.contacts()
    }

    fn probe_all(&self, on: bool) {
        self.0.probe_all(on);
    }

    fn storage(&self) -> Option<Storage> {
        self.0.storage()
    }

    async fn addresses(&self) -> Vec<(BootId, String)> {
        self.0.addresses().await
    }

    async fn expel(&self, member: &MemberId) -> Result<ExpelOutcome, MembershipError> {
        self.0.expel(member).await
    }

    fn challenge_records(&self) -> Option<ChallengeRecords> {
        self.0.challenge_records()
    }

    fn suspects(&self) -> Option<Suspects> {
        Some(self.1.suspects.subscribe())
    }

    fn missing_proof(&self) -> Option<MissingProof> {
        Some(self.1.missing_proof.subscribe())
    }

    fn holds(&self) -> Option<Arc<dyn Holds>> {
        self.0.holds()
    }

    fn open_stream(&self, to: &MemberId) -> BoxFuture<'static, Result<Stream, MembershipError>> {
        self.1.attempts.fetch_add(1, SeqCst);
        if !self.1.is_closed.load(SeqCst) {
            return self.0.open_stream(to);
        }

        // A signal can carry neither the line break nor the whole text.
        let reason = format!("port 7947 is blocked\n{}", "ü".repeat(200));
        let error = MembershipError::Unavailable { backend: "the network", reason };
        advance(self.1.fails_after.load(SeqCst)).map(|()| Err(error)).boxed()
    }

    fn incoming_streams(&self) -> Option<mpsc::Receiver<Incoming>> {
        self.0.incoming_streams().filter(|_| !self.1.lacks_ports)
    }

    async fn leave(&self) -> Result<(), MembershipError> {
        self.0.leave().await
    }
}

#[derive(Debug)]
struct VirtualClock(Instant);

impl Clock for VirtualClock {
    fn now(&self) -> Now {
        let elapsed = self.0.elapsed();
        let wall = WallTime::from_millis(1_000_000 + u64::try_from(elapsed.as_millis()).unwrap());
        Now { mono: Timestamp::ZERO + elapsed, wall }
    }
}

async fn advance(seconds: u64) {
    timeout(Duration::from_secs(seconds), pending::<()>()).await.unwrap_err();
}

struct Echo;

impl Child for Echo {
    const KIND: &'static str = "echo";
    type Args = ();
    type State = ();

    async fn run(&self, (): (), cx: ChildContext) -> Exit {
        cx.ready();
        while let Some(((), reply)) = cx.next_request::<Self>().await {
            reply.send(());
        }
        Ok(())
    }
}

impl Callable for Echo {
    type Request = ();
    type Reply = ();
}

/// The backend and the clock that the members share.
struct Cluster {
    backend: Arc<dyn Membership>,
    clock: Arc<dyn Clock>,
}

impl Cluster {
    async fn start(&self, builder: Builder<MemoryOnly>, seed: u64) -> Supervisor<MemoryOnly> {
        let builder = builder.membership(Arc::clone(&self.backend));
        let started = internal::start_in_virtual_time(builder, Arc::clone(&self.clock), seed).await;
        let (member, driver) = started.unwrap();
        tokio::spawn(driver);
        member
    }

    async fn start_b(&self, seed: u64) -> Supervisor<MemoryOnly> {
        self.start(Supervisor::builder("s").name("b").kind(Echo).children([spec()]), seed).await
    }
}

/// The member `a` calls a child on the member `b`.
struct Pair {
    a: Supervisor<MemoryOnly>,
    b: Supervisor<MemoryOnly>,
    firewall: Arc<Firewall>,
    cluster: Cluster,
}

impl Pair {
    async fn start(fails_after: u64) -> Self {
        let fails_after = fails_after.into();
        Self::behind(Firewall { is_closed: true.into(), fails_after, ..Firewall::default() }).await
    }

    async fn behind(firewall: Firewall) -> Self {
        let firewall = Arc::new(firewall);
        let backend: Arc<dyn Membership> =
            Arc::new(Filtered(MemoryBackend::isolated(), Arc::clone(&firewall)));
        let clock: Arc<dyn Clock> = Arc::new(VirtualClock(Instant::now()));

        let cluster = Cluster { backend, clock };
        let a = cluster.start(Supervisor::builder("s").name("a"), 1).await;
        let b = cluster.start_b(2).await;

        a.wait_running(&spec().id, Duration::from_secs(60)).await.unwrap();
        Self { a, b, firewall, cluster }
    }

    async fn failed_call(&self, seconds: u64) -> String {
        let child = self.a.child_ref::<Echo>(spec().id);
        match child.call(&()).within(Duration::from_secs(seconds)).await {
            Err(CallError::NoWay { member, reason, .. }) if member.as_str() == "b" => reason,
            other => panic!("{other:?}"),
        }
    }

    fn attempts(&self) -> usize {
        self.firewall.attempts.load(SeqCst)
    }
}

fn spec() -> ChildSpec {
    ChildSpec::new::<Echo>("x", &()).unwrap()
}

async fn problems(member: &Supervisor<MemoryOnly>) -> Vec<String> {
    let found = internal::inspect(member, internal::unreachable_members).await.unwrap();
    found.iter().map(|(name, reason)| format!("{name}: {reason}")).collect()
}

#[tokio::test(start_paused = true)]
async fn call_that_times_out_while_connecting_names_the_member_and_the_cause() {
    let pair = Pair::start(3).await;

    assert!(pair.failed_call(1).await.contains("no response yet"));
    for seconds in [4, 1, 5] {
        assert!(pair.failed_call(seconds).await.contains("port 7947 is blocked"));
    }
}

#[tokio::test(start_paused = true)]
async fn all_members_report_one_failed_call_until_the_port_opens() {
    for fails_after in [0, 3] {
        let pair = Pair::start(fails_after).await;
        pair.failed_call(1).await;

        advance(3).await;
        for member in [&pair.a, &pair.b] {
            let [problem] = problems(member).await.try_into().unwrap();
            assert!(
                problem.starts_with("b: calls from a fail") && problem.contains("7947"),
                "{problem}"
            );
        }

        pair.firewall.is_closed.store(false, SeqCst);
        advance(6).await;
        assert!(problems(&pair.b).await.is_empty());
    }
}

#[tokio::test(start_paused = true)]
async fn brief_failure_is_not_reported() {
    let pair = Pair::start(0).await;
    pair.failed_call(1).await;
    pair.firewall.is_closed.store(false, SeqCst);

    for _ in 0..5 {
        assert!(problems(&pair.a).await.is_empty());
        advance(1).await;
    }
}

#[tokio::test(start_paused = true)]
async fn member_is_dialled_and_reported_only_while_calls_need_it() {
    let pair = Pair::start(0).await;
    advance(60).await;
    assert_eq!(pair.attempts(), 0);

    for _ in 0..2 {
        pair.failed_call(1).await;
        advance(290).await;
        assert_eq!(problems(&pair.b).await.len(), 1);
    }

    advance(20).await;
    assert!(problems(&pair.b).await.is_empty());

    let attempts = pair.attempts();
    advance(60).await;
    assert_eq!(pair.attempts(), attempts);
}

#[tokio::test(start_paused = true)]
async fn report_ends_when_the_member_leaves() {
    let pair = Pair::start(3).await;
    pair.failed_call(5).await;

    pair.b.shutdown().await;
    advance(5).await;
    assert!(internal::signals(&pair.a).await.unwrap().borrow().is_empty());
}

#[tokio::test(start_paused = true)]
async fn failed_attempt_of_a_former_process_is_not_reported_for_its_successor() {
    let pair = Pair::start(20).await;
    pair.failed_call(1).await;
    pair.b.shutdown().await;

    // The attempt to reach the successor fails only after 120 s.
    pair.firewall.fails_after.store(120, SeqCst);
    let _successor = pair.cluster.start_b(3).await;
    advance(2).await;
    assert!(pair.failed_call(1).await.contains("no response yet"));
    assert_eq!(pair.attempts(), 2);

    advance(30).await;
    assert!(problems(&pair.a).await.is_empty());
}

#[tokio::test(start_paused = true)]
async fn observed_exit_is_reported_at_once_and_instead_of_failed_calls() {
    let pair = Pair::start(0).await;
    let members = pair.a.members().await.unwrap();
    let others = members.into_iter().filter(|member| !member.is_me);
    pair.firewall.suspects.send_replace(others.map(|it| (it.id, Symptom::Closed)).collect());

    for _ in 0..2 {
        advance(1).await;
        let [problem] = problems(&pair.a).await.try_into().unwrap();
        assert!(problem.starts_with("b: its process has probably exited"), "{problem}");
        pair.failed_call(5).await;
    }

    pair.firewall.suspects.send_replace(BTreeMap::new());
    advance(1).await;
    let [problem] = problems(&pair.a).await.try_into().unwrap();
    assert!(problem.starts_with("b: calls from a fail"), "{problem}");
}

#[tokio::test(start_paused = true)]
async fn missing_proof_is_one_notice_for_all_members_and_no_problem() {
    let pair = Pair::start(0).await;
    let notices = async || internal::inspect(&pair.a, internal::proof_notices).await.unwrap();

    for reason in ["one reason", "another reason"] {
        pair.firewall.missing_proof.send_replace(Some(reason));
        advance(1).await;

        let [notice] = notices().await.try_into().unwrap();
        assert!(notice.contains("a kill of a, b,") && notice.ends_with(reason), "{notice}");
        assert!(problems(&pair.a).await.is_empty());
    }

    pair.firewall.missing_proof.send_replace(None);
    advance(1).await;
    assert!(notices().await.is_empty());
}

#[tokio::test(start_paused = true)]
async fn member_without_a_port_is_reported_while_it_has_a_callable_child_and_a_peer() {
    for is_left_alone in [false, true] {
        let pair = Pair::behind(Firewall { lacks_ports: true, ..Firewall::default() }).await;
        advance(3).await;
        for member in [&pair.a, &pair.b] {
            let [problem] = problems(member).await.try_into().unwrap();
            assert!(problem.starts_with("b: ") && problem.contains("`calls=auto`"), "{problem}");
        }

        if is_left_alone {
            pair.a.shutdown().await;
        } else {
            pair.a.terminate_child(&spec().id).await.unwrap();
        }
        advance(5).await;
        assert!(problems(&pair.b).await.is_empty());
    }
}
