//! Simulates the crash of an in-process member by wrapping its membership backend.
//!
//! The wrapper first blocks all traffic, as `kill -9` would. It then drops the session, so peers
//! see a failure instead of a graceful leave. After that, the supervisor can be stopped without any
//! effect on the cluster.
//!
//! The cluster fixture in `tests/` includes this file, so it must not use the rest of this crate.

#![warn(clippy::missing_trait_methods, reason = "a wrapper must forward every method")]

use std::{
    future::{Future, pending},
    num::NonZeroU32,
    sync::{Arc, Mutex, PoisonError},
};

use async_trait::async_trait;
use bytes::Bytes;
use futures_util::{StreamExt, future::BoxFuture, stream};
use pogo::{
    backend::{
        membership::{
            Capabilities, ChallengeRecords, ClaimOutcome, Claims, DumpCursor, DumpPage, Event,
            ExpelOutcome, Incoming, Join, MemberStatus, Membership, MembershipError,
            MissingSetting, OwnedUpdate, Presence, Put, PutOutcome, Session, SharedRecords,
            Storage, Stream, Suspects, TokenEpoch,
            holds::Holds,
            rows::{RowRequest, RowResponse, Rows},
        },
        record::{Key, Record, Stamp},
        time::Timestamp,
    },
    cluster::{BootId, MemberId},
};
use tokio::sync::{mpsc, watch};

/// A membership backend wrapper that can simulate a crash.
#[derive(Debug)]
pub(crate) struct Crashable {
    backend: Arc<dyn Membership>,
    proxy: Arc<SessionProxy>,
}

/// The handle that triggers a simulated crash.
#[derive(Debug)]
pub(crate) struct Crash {
    proxy: Arc<SessionProxy>,
}

#[derive(Debug)]
struct SessionProxy {
    state: watch::Sender<State>,
    handles: Mutex<Option<SessionHandles>>,
}

/// The request handles of the real session. Dropping them and the event stream ends the session.
#[derive(Debug, Clone)]
struct SessionHandles {
    presence: Arc<dyn Presence>,
    records: Arc<dyn SharedRecords>,
    claims: Option<Arc<dyn Claims>>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum State {
    Connected,
    /// All traffic is blocked, but peers have not noticed yet.
    Frozen,
    /// The session has been dropped.
    Gone,
}

impl Crashable {
    /// Wraps `backend` and returns the handle that crashes it.
    pub(crate) fn new(backend: Arc<dyn Membership>) -> (Self, Crash) {
        let state = watch::Sender::new(State::Connected);
        let proxy = Arc::new(SessionProxy { state, handles: Mutex::default() });
        (Self { backend, proxy: Arc::clone(&proxy) }, Crash { proxy })
    }
}

impl Crash {
    /// Blocks all requests and events from now on.
    pub(crate) fn freeze(&self) {
        self.proxy.state.send_replace(State::Frozen);
    }

    /// Drops the session: the others see the member crash.
    pub(crate) fn drop_session(&self) {
        self.proxy.state.send_replace(State::Gone);
        drop(self.proxy.handles.lock().unwrap_or_else(PoisonError::into_inner).take());
    }
}

impl SessionProxy {
    /// Returns the session's presence, unless the session has been dropped.
    fn presence(&self) -> Option<Arc<dyn Presence>> {
        let handles = self.handles.lock().unwrap_or_else(PoisonError::into_inner);
        handles.as_ref().map(|handles| Arc::clone(&handles.presence))
    }

    fn is_connected(&self) -> bool {
        *self.state.borrow() == State::Connected
    }

    /// Waits until the session is dropped.
    async fn gone(&self) {
        let mut state = self.state.subscribe();
        // This cannot fail, because `self` owns the sender.
        drop(state.wait_for(|state| *state == State::Gone).await);
    }

    /// Forwards a request to the session. If the member is frozen, waits until the session is
    /// dropped and then fails.
    async fn forward<T, F>(
        &self,
        forward: impl FnOnce(SessionHandles) -> F + Send,
    ) -> Result<T, MembershipError>
    where
        F: Future<Output = Result<T, MembershipError>> + Send,
    {
        let handles = self.handles.lock().unwrap_or_else(PoisonError::into_inner).clone();
        let is_connected = self.is_connected();
        let response = async {
            match handles.filter(|_| is_connected) {
                Some(handles) => forward(handles).await,
                None => pending().await,
            }
        };
        tokio::select! {
            response = response => response,
            () = self.gone() => Err(MembershipError::SessionEnded),
        }
    }
}

#[async_trait]
impl Membership for Crashable {
    fn name(&self) -> &'static str {
        self.backend.name()
    }

    fn capabilities(&self) -> Capabilities {
        // The cluster ends with the demo, so it needs no durable backend.
        let mut capabilities = self.backend.capabilities();
        capabilities.accepts_loss = Some(true);
        capabilities
    }

    fn accepts_best_effort_claims(&self) -> bool {
        self.backend.accepts_best_effort_claims()
    }

    fn votes(&self) -> bool {
        self.backend.votes()
    }

    fn waits_for_others(&self) -> bool {
        self.backend.waits_for_others()
    }

    fn is_join_progressing(&self) -> bool {
        self.backend.is_join_progressing()
    }

    fn is_join_waiting_for_lease(&self) -> bool {
        self.backend.is_join_waiting_for_lease()
    }

    async fn missing_settings(&self, join: &Join) -> Vec<MissingSetting> {
        self.backend.missing_settings(join).await
    }

    async fn flush(&self) {
        self.backend.flush().await;
    }

    async fn join(&self, join: Join) -> Result<Session, MembershipError> {
        if !self.proxy.is_connected() {
            self.proxy.gone().await;
            return Err(MembershipError::SessionEnded);
        }
        let Session { me, presence, records, claims, events } = self.backend.join(join).await?;
        let has_claims = claims.is_some();
        let handles = SessionHandles { presence, records, claims };
        *self.proxy.handles.lock().unwrap_or_else(PoisonError::into_inner) = Some(handles);
        let proxy = &self.proxy;
        Ok(Session {
            me,
            presence: Arc::<SessionProxy>::clone(proxy),
            records: Arc::<SessionProxy>::clone(proxy),
            claims: has_claims.then(|| Arc::<SessionProxy>::clone(proxy) as Arc<dyn Claims>),
            events: feed(events, proxy),
        })
    }
}

type Feed = std::pin::Pin<Box<dyn stream::Stream<Item = Event> + Send>>;

/// Forwards `events` until the member is frozen. Emits `Evicted` once the session is dropped.
fn feed(events: Feed, proxy: &SessionProxy) -> Feed {
    let state = proxy.state.subscribe();
    Box::pin(stream::unfold((events, state), |(mut events, mut state)| async move {
        let event = tokio::select! {
            biased;
            _ = state.wait_for(|state| *state != State::Connected) => None,
            event = events.next() => event,
        };
        match event {
            Some(event) => Some((event, (events, state))),
            None if *state.borrow() == State::Connected => None,
            None => {
                drop(state.wait_for(|state| *state == State::Gone).await);
                // The eviction lets the supervisor shut down without delay.
                Some((Event::Evicted, (Box::pin(stream::pending()) as Feed, state)))
            }
        }
    }))
}

#[async_trait]
impl Presence for SessionProxy {
    async fn set_status(&self, status: MemberStatus) -> Result<(), MembershipError> {
        self.forward(|handles| async move { handles.presence.set_status(status).await }).await
    }

    async fn publish(&self, batch: Vec<OwnedUpdate>) -> Result<(), MembershipError> {
        self.forward(|handles| async move { handles.presence.publish(batch).await }).await
    }

    async fn owned(
        &self,
        member: &MemberId,
        keys: &[Key],
    ) -> Result<Vec<Option<Bytes>>, MembershipError> {
        self.forward(|handles| async move { handles.presence.owned(member, keys).await }).await
    }

    fn lease_deadline(&self) -> Option<Timestamp> {
        self.presence()?.lease_deadline()
    }

    fn contacts(&self) -> Vec<(BootId, Timestamp)> {
        self.presence().map_or_default(|presence| presence.contacts())
    }

    fn probe_all(&self, on: bool) {
        if let Some(presence) = self.presence() {
            presence.probe_all(on);
        }
    }

    fn storage(&self) -> Option<Storage> {
        self.presence()?.storage()
    }

    async fn addresses(&self) -> Vec<(BootId, String)> {
        let addresses =
            self.forward(|handles| async move { Ok(handles.presence.addresses().await) });
        addresses.await.unwrap_or_default()
    }

    fn open_stream(&self, to: &MemberId) -> BoxFuture<'static, Result<Stream, MembershipError>> {
        match self.presence() {
            Some(presence) if self.is_connected() => presence.open_stream(to),
            _ => Box::pin(async { Err(MembershipError::SessionEnded) }),
        }
    }

    fn incoming_streams(&self) -> Option<mpsc::Receiver<Incoming>> {
        self.presence()?.incoming_streams()
    }

    async fn expel(&self, member: &MemberId) -> Result<ExpelOutcome, MembershipError> {
        self.forward(|handles| async move { handles.presence.expel(member).await }).await
    }

    fn challenge_records(&self) -> Option<ChallengeRecords> {
        self.presence()?.challenge_records()
    }

    fn suspects(&self) -> Option<Suspects> {
        self.presence()?.suspects()
    }

    fn holds(&self) -> Option<Arc<dyn Holds>> {
        self.presence()?.holds()
    }

    async fn leave(&self) -> Result<(), MembershipError> {
        match self.forward(|handles| async move { handles.presence.leave().await }).await {
            // Report success so that the supervisor can finish. Peers are not notified.
            Err(MembershipError::SessionEnded) => Ok(()),
            response => response,
        }
    }
}

#[async_trait]
impl SharedRecords for SessionProxy {
    async fn put(&self, batch: Vec<Put>) -> Result<Vec<PutOutcome>, MembershipError> {
        self.forward(|handles| async move { handles.records.put(batch).await }).await
    }

    async fn get(&self, keys: &[Key]) -> Result<Vec<Option<Record>>, MembershipError> {
        self.forward(|handles| async move { handles.records.get(keys).await }).await
    }

    async fn stamps(&self, keys: &[Key]) -> Result<Vec<Option<Stamp>>, MembershipError> {
        self.forward(|handles| async move { handles.records.stamps(keys).await }).await
    }

    async fn put_to_quorum(
        &self,
        batch: Vec<Put>,
        size: NonZeroU32,
    ) -> Result<Vec<PutOutcome>, MembershipError> {
        self.forward(|handles| async move { handles.records.put_to_quorum(batch, size).await })
            .await
    }

    async fn get_from_quorum(
        &self,
        keys: &[Key],
        size: NonZeroU32,
    ) -> Result<Vec<Option<Record>>, MembershipError> {
        self.forward(|handles| async move { handles.records.get_from_quorum(keys, size).await })
            .await
    }

    async fn collect(
        &self,
        batch: Vec<(Key, Stamp)>,
    ) -> Result<Vec<Option<Record>>, MembershipError> {
        self.forward(|handles| async move { handles.records.collect(batch).await }).await
    }

    async fn dump(
        &self,
        cursor: Option<DumpCursor>,
        quorum: Option<NonZeroU32>,
    ) -> Result<DumpPage, MembershipError> {
        self.forward(|handles| async move { handles.records.dump(cursor, quorum).await }).await
    }

    fn rows(&self) -> Option<&dyn Rows> {
        let handles = self.handles.lock().unwrap_or_else(PoisonError::into_inner);
        handles.as_ref()?.records.rows().is_some().then_some(self)
    }

    fn generations(&self) -> Vec<u64> {
        let handles = self.handles.lock().unwrap_or_else(PoisonError::into_inner);
        handles.as_ref().map_or_default(|handles| handles.records.generations())
    }
}

#[async_trait]
impl Rows for SessionProxy {
    async fn execute(&self, request: RowRequest) -> Result<RowResponse, MembershipError> {
        self.forward(|handles| async move {
            handles.records.rows().ok_or(MembershipError::SessionEnded)?.execute(request).await
        })
        .await
    }
}

#[async_trait]
impl Claims for SessionProxy {
    async fn acquire(&self, keys: &[Key]) -> Result<Vec<ClaimOutcome>, MembershipError> {
        self.forward(|handles| async move { claims(handles)?.acquire(keys).await }).await
    }

    async fn epoch(&self, at_least: u64) -> Result<Option<TokenEpoch>, MembershipError> {
        self.forward(|handles| async move { claims(handles)?.epoch(at_least).await }).await
    }

    async fn release(&self, keys: &[Key]) -> Result<(), MembershipError> {
        self.forward(|handles| async move { claims(handles)?.release(keys).await }).await
    }
}

fn claims(handles: SessionHandles) -> Result<Arc<dyn Claims>, MembershipError> {
    handles.claims.ok_or(MembershipError::SessionEnded)
}
