use std::{
    sync::{Arc, Mutex},
    time::Duration,
};

use async_trait::async_trait;
use bytes::Bytes;
use futures_util::{FutureExt, StreamExt, stream};
use pogo_backend::{SystemClock, store::JoinProgress};
use pogo_core::{
    id::{BootId, ClusterName, Incarnation, MemberId, MemberName, RequestId, Scope},
    membership::{
        Answer, Capabilities, Event, Join, MemberMetadata, MemberStatus, Membership,
        MembershipError, MembershipRequest, NameChoice, OwnedUpdate, Presence, Put, PutOutcome,
        Session, SharedRecords,
    },
    random::Rng,
    record::{Key, Record},
    time::Timestamp,
};
use tokio::sync::{Semaphore, mpsc};

use crate::{
    driver::session::{Joiner, SessionInput, SessionManager},
    error::StartError,
};

/// A fake backend. Joins return queued errors, presence requests wait for permits, and puts never
/// complete.
#[derive(Debug)]
struct Fake {
    refusals: Mutex<Vec<MembershipError>>,
    permits: Semaphore,
    done: Mutex<Vec<String>>,
    feeds: Mutex<Vec<mpsc::UnboundedSender<Event>>>,
}

impl Fake {
    fn new(refusals: Vec<MembershipError>) -> Arc<Self> {
        Arc::new(Self {
            refusals: Mutex::new(refusals),
            permits: Semaphore::new(0),
            done: Mutex::default(),
            feeds: Mutex::default(),
        })
    }

    async fn note(&self, what: &str) -> Result<(), MembershipError> {
        self.permits.acquire().await.unwrap().forget();
        self.done.lock().unwrap().push(what.to_owned());
        Ok(())
    }
}

#[derive(Debug, Clone)]
struct Shared(Arc<Fake>);

#[async_trait]
impl Membership for Shared {
    fn name(&self) -> &'static str {
        "fake"
    }

    fn capabilities(&self) -> Capabilities {
        Capabilities::least(Duration::from_secs(1), Duration::ZERO)
    }

    async fn join(&self, join: Join) -> Result<Session, MembershipError> {
        if let Some(refusal) = self.0.refusals.lock().unwrap().pop() {
            return Err(refusal);
        }
        let name = join.name.wished().clone();
        let (feed, events) = mpsc::unbounded_channel();
        self.0.feeds.lock().unwrap().push(feed);
        let events = stream::unfold(events, |mut events| async {
            let event = events.recv().await?;
            Some((event, events))
        });
        Ok(Session {
            me: MemberId { name, incarnation: Incarnation::new(1), boot: join.boot },
            presence: Arc::new(self.clone()),
            records: Arc::new(self.clone()),
            claims: None,
            events: events.boxed(),
        })
    }
}

#[async_trait]
impl Presence for Shared {
    async fn set_status(&self, status: MemberStatus) -> Result<(), MembershipError> {
        self.0.note(&status.to_string()).await
    }

    async fn publish(&self, _batch: Vec<OwnedUpdate>) -> Result<(), MembershipError> {
        self.0.note("publish").await
    }

    async fn owned(
        &self,
        _member: &MemberId,
        keys: &[Key],
    ) -> Result<Vec<Option<Bytes>>, MembershipError> {
        Ok(vec![None; keys.len()])
    }

    fn lease_deadline(&self) -> Option<Timestamp> {
        None
    }

    async fn leave(&self) -> Result<(), MembershipError> {
        self.0.note("leave").await
    }
}

#[async_trait]
impl SharedRecords for Shared {
    async fn put(&self, _batch: Vec<Put>) -> Result<Vec<PutOutcome>, MembershipError> {
        std::future::pending().await
    }

    async fn get(&self, keys: &[Key]) -> Result<Vec<Option<Record>>, MembershipError> {
        Ok(vec![None; keys.len()])
    }
}

fn joiner(fake: &Arc<Fake>) -> Joiner {
    let join = Join {
        cluster: ClusterName::new("c").unwrap(),
        scope: Scope::new("s").unwrap(),
        name: NameChoice::Exactly(MemberName::new("m").unwrap()),
        boot: BootId::from_random(1),
        metadata: MemberMetadata::default(),
        within: Duration::from_secs(15),
        clock: Arc::new(SystemClock::start_now()),
        needs_durability: false,
    };
    let membership = Arc::new(Shared(Arc::clone(fake)));
    Joiner { membership, join, seed: 1 }
}

async fn sessions(fake: &Arc<Fake>) -> SessionManager {
    let joiner = joiner(fake);
    let session = joiner.first().await.unwrap();
    SessionManager::new(joiner, session)
}

/// A backend whose join makes progress until the given time and never completes.
#[derive(Debug)]
struct StallsAt(tokio::time::Instant);

#[async_trait]
impl Membership for StallsAt {
    fn name(&self) -> &'static str {
        "slow"
    }

    fn capabilities(&self) -> Capabilities {
        Capabilities::least(Duration::from_secs(1), Duration::ZERO)
    }

    fn is_join_progressing(&self) -> bool {
        tokio::time::Instant::now() <= self.0
    }

    async fn join(&self, _join: Join) -> Result<Session, MembershipError> {
        std::future::pending().await
    }
}

#[tokio::test(start_paused = true)]
async fn join_times_out_only_after_it_stops_progressing() {
    let stalls_at = tokio::time::Instant::now() + Duration::from_millis(100_500);
    let joiner = Joiner { membership: Arc::new(StallsAt(stalls_at)), ..joiner(&Fake::new(vec![])) };
    let error = joiner.first().await.unwrap_err();
    assert!(
        matches!(error, StartError::JoinTimeout { waited, .. } if waited.as_secs() == 100),
        "{error}"
    );
}

/// A backend whose every join reads a page and then fails.
#[derive(Debug, Default)]
struct FailsAfterAPage(JoinProgress);

#[async_trait]
impl Membership for FailsAfterAPage {
    fn name(&self) -> &'static str {
        "failing"
    }

    fn capabilities(&self) -> Capabilities {
        Capabilities::least(Duration::from_secs(1), Duration::ZERO)
    }

    fn is_join_progressing(&self) -> bool {
        self.0.is_progressing()
    }

    async fn join(&self, _join: Join) -> Result<Session, MembershipError> {
        self.0.note();
        Err(unavailable())
    }
}

#[tokio::test(start_paused = true)]
async fn progress_of_failed_attempts_does_not_extend_the_join_timeout() {
    let membership = Arc::new(FailsAfterAPage::default());
    let joiner = Joiner { membership, ..joiner(&Fake::new(vec![])) };
    let result = tokio::time::timeout(Duration::from_secs(30), joiner.first()).await;
    let error = result.expect("the join should time out").unwrap_err();
    assert!(matches!(error, StartError::JoinTimeout { last: Some(_), .. }), "{error}");
}

/// A store whose joins fail until `recovers_at`, each after waiting for a previous lease for `wait`.
#[derive(Debug)]
struct Recovering {
    recovers_at: tokio::time::Instant,
    wait: Option<Duration>,
    progress: JoinProgress,
}

impl Recovering {
    const TTL: Duration = Duration::from_secs(30);

    fn joiner(outage_seconds: u64, wait: Option<Duration>) -> Joiner {
        let recovers_at = tokio::time::Instant::now() + Duration::from_secs(outage_seconds);
        let membership = Arc::new(Self { recovers_at, wait, progress: JoinProgress::new() });
        Joiner { membership, ..joiner(&Fake::new(vec![])) }
    }
}

#[async_trait]
impl Membership for Recovering {
    fn name(&self) -> &'static str {
        "recovering"
    }

    fn capabilities(&self) -> Capabilities {
        let mut capabilities = Capabilities::least(Self::TTL, Duration::ZERO);
        capabilities.lease_ttl = Some(Self::TTL);
        capabilities
    }

    fn is_join_progressing(&self) -> bool {
        self.progress.is_progressing()
    }

    async fn join(&self, join: Join) -> Result<Session, MembershipError> {
        if let Some(wait) = self.wait {
            let expiry = tokio::time::timeout(wait, std::future::pending::<()>());
            self.progress.wait_for_lease(join.name.wished(), expiry).await.unwrap_err();
        }

        if tokio::time::Instant::now() < self.recovers_at {
            return Err(unavailable());
        }
        Shared(Fake::new(vec![])).join(join).await
    }
}

#[tokio::test(start_paused = true)]
async fn join_finds_a_store_that_returns_a_second_before_the_timeout() {
    let mut rng = Rng::new(1);
    for _ in 0..20 {
        Joiner { seed: rng.next_u64(), ..Recovering::joiner(14, None) }.first().await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn error_after_the_wait_for_a_lease_is_retried() {
    Recovering::joiner(40, Some(Recovering::TTL)).first().await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn repeated_or_endless_waits_for_a_lease_time_out() {
    for wait in [Recovering::TTL, Duration::from_secs(3_600)] {
        let error = Recovering::joiner(1_000, Some(wait)).first().await.unwrap_err();
        assert!(matches!(error, StartError::JoinTimeout { .. }), "{error}");
    }
}

fn unavailable() -> MembershipError {
    MembershipError::Unavailable { backend: "fake", reason: "down".to_owned() }
}

async fn answer(sessions: &mut SessionManager) -> (u64, Answer) {
    let session_input = sessions.next().await;
    let SessionInput::Answer(id, answer) = session_input else {
        panic!("no answer: {session_input:?}")
    };
    (id.get(), answer)
}

#[tokio::test(start_paused = true)]
async fn presence_requests_are_sequential_and_reads_are_concurrent() {
    let fake = Fake::new(Vec::new());
    let mut sessions = sessions(&fake).await;
    sessions.request(RequestId::new(1), MembershipRequest::SetStatus(MemberStatus::Active));
    sessions.request(RequestId::new(2), MembershipRequest::Publish(Vec::new()));
    sessions.request(RequestId::new(3), MembershipRequest::Leave);
    sessions.request(RequestId::new(4), MembershipRequest::Get(vec![Key::new("k")]));
    assert!(matches!(answer(&mut sessions).await, (4, Answer::Got(_))));
    assert!(sessions.next().now_or_never().is_none());
    fake.permits.add_permits(3);
    for id in 1..=3 {
        assert!(matches!(answer(&mut sessions).await, (got, Answer::Done) if got == id));
    }
    assert_eq!(*fake.done.lock().unwrap(), ["active", "publish", "leave"]);
}

#[tokio::test(start_paused = true)]
async fn every_request_is_answered_when_its_session_ends() {
    let fake = Fake::new(Vec::new());
    let mut sessions = sessions(&fake).await;
    sessions.request(RequestId::new(1), MembershipRequest::Put(Vec::new()));
    sessions.request(RequestId::new(2), MembershipRequest::Publish(Vec::new()));
    sessions.request(RequestId::new(3), MembershipRequest::Publish(Vec::new()));
    fake.feeds.lock().unwrap().clear();
    assert!(matches!(sessions.next().await, SessionInput::Ended));
    sessions.request(RequestId::new(4), MembershipRequest::Leave);
    for id in 1..=4 {
        let (got, answer) = answer(&mut sessions).await;
        assert!(matches!(answer, Answer::Failed(MembershipError::SessionEnded)));
        assert_eq!(got, id);
    }
    assert!(sessions.next().now_or_never().is_none());
    assert!(fake.done.lock().unwrap().is_empty());
}

#[tokio::test(start_paused = true)]
async fn rejoin_retries_and_reports_a_name_conflict_once() {
    let fake = Fake::new(Vec::new());
    let mut sessions = sessions(&fake).await;
    let taken = || MembershipError::NameTaken { name: MemberName::new("m").unwrap() };
    *fake.refusals.lock().unwrap() = vec![unavailable(), taken(), taken(), unavailable()];
    sessions.rejoin();
    assert!(matches!(sessions.next().await, SessionInput::NameTaken));
    let SessionInput::Joined(me) = sessions.next().await else { panic!("not joined") };
    assert_eq!(me.boot, BootId::from_random(1));
    fake.feeds.lock().unwrap()[1].send(Event::Synced).unwrap();
    assert!(matches!(sessions.next().await, SessionInput::Event(Event::Synced)));
}

/// A backend may forget its peers when its last session is dropped.
#[tokio::test(start_paused = true)]
async fn ended_session_is_not_dropped_until_the_next_begins() {
    let fake = Fake::new(Vec::new());
    let mut sessions = sessions(&fake).await;
    let is_dropped = || fake.feeds.lock().unwrap()[0].is_closed();
    *fake.refusals.lock().unwrap() = vec![unavailable()];
    sessions.rejoin();
    assert!(sessions.next().now_or_never().is_none());
    assert!(!is_dropped());
    assert!(matches!(sessions.next().await, SessionInput::Joined(_)));
    assert!(is_dropped());
}

#[tokio::test(start_paused = true)]
async fn first_join_retries_after_an_outage_but_not_after_a_rejection() {
    let fake = Fake::new(vec![unavailable(), unavailable()]);
    assert!(joiner(&fake).first().await.is_ok());

    let name = MemberName::new("m").unwrap();
    let fake = Fake::new(vec![MembershipError::NameTaken { name }, unavailable()]);
    assert!(matches!(joiner(&fake).first().await, Err(StartError::Join { .. })));

    let fake = Fake::new(vec![unavailable(); 1_000]);
    let Err(StartError::JoinTimeout { last: Some(_), .. }) = joiner(&fake).first().await else {
        panic!("expected a join timeout")
    };
}
