//! Simulates the crash of an in-process member.
//!
//! A wrapper sits between the member and its backend. Cutting it blocks all requests and drops the
//! session without a leave, which other members see as a crash. The supervisor cannot rejoin and
//! can then be shut down.

use std::{
    future::{Future, pending},
    pin::Pin,
    sync::{Arc, Mutex, PoisonError},
};

use async_trait::async_trait;
use bytes::Bytes;
use futures_util::{StreamExt, future::BoxFuture, stream};
use pogo::{MemberId, Membership, MembershipError};
use pogo_core::{
    id::BootId,
    membership::{
        Capabilities, ClaimOutcome, Claims, Event, Incoming, Join, MemberStatus, OwnedUpdate,
        Presence, Put, PutOutcome, Session, SharedRecords, Stream,
    },
    record::{Key, Record},
    time::Timestamp,
};
use tokio::sync::{mpsc, watch};

/// A member's backend connection, which a test can cut.
#[derive(Debug)]
pub(crate) struct Connection {
    backend: Arc<dyn Membership>,
    handles: Mutex<Option<SessionHandles>>,
    is_cut: watch::Sender<bool>,
}

/// A `Membership` implementation that forwards through a [`Connection`].
#[derive(Debug, Clone)]
pub(crate) struct CrashableBackend(pub(crate) Arc<Connection>);

/// The request handles of a backend session.
#[derive(Debug, Clone)]
pub(crate) struct SessionHandles {
    presence: Arc<dyn Presence>,
    records: Arc<dyn SharedRecords>,
    claims: Option<Arc<dyn Claims>>,
}

impl Connection {
    pub(crate) fn new(backend: Arc<dyn Membership>) -> Arc<Self> {
        Arc::new(Self { backend, handles: Mutex::default(), is_cut: watch::Sender::new(false) })
    }

    /// Blocks further requests and returns the session handles. To complete the crash, stop the
    /// member's children, drop the handles and call `cut`.
    pub(crate) fn freeze(&self) -> Option<SessionHandles> {
        self.handles.lock().unwrap_or_else(PoisonError::into_inner).take()
    }

    pub(crate) fn cut(&self) {
        self.is_cut.send_replace(true);
    }

    fn handles(&self) -> Result<SessionHandles, MembershipError> {
        let handles = self.handles.lock().unwrap_or_else(PoisonError::into_inner).clone();
        handles.ok_or(MembershipError::SessionEnded)
    }

    fn claims(&self) -> Result<Arc<dyn Claims>, MembershipError> {
        self.handles()?.claims.ok_or(MembershipError::SessionEnded)
    }

    fn until_cut(&self) -> impl Future<Output = ()> + Send + 'static {
        let mut is_cut = self.is_cut.subscribe();
        async move {
            if is_cut.wait_for(|is_cut| *is_cut).await.is_err() {
                pending::<()>().await;
            }
        }
    }
}

#[async_trait]
impl Membership for CrashableBackend {
    fn name(&self) -> &'static str {
        self.0.backend.name()
    }

    fn capabilities(&self) -> Capabilities {
        self.0.backend.capabilities()
    }

    async fn join(&self, join: Join) -> Result<Session, MembershipError> {
        if *self.0.is_cut.borrow() {
            return pending().await;
        }
        let Session { me, presence, records, claims, events } = self.0.backend.join(join).await?;
        let has_claims = claims.is_some();
        *self.0.handles.lock().unwrap_or_else(PoisonError::into_inner) =
            Some(SessionHandles { presence, records, claims });
        let connection = Arc::clone(&self.0);
        Ok(Session {
            me,
            presence: Arc::<Connection>::clone(&connection),
            records: Arc::<Connection>::clone(&connection),
            claims: has_claims.then(|| Arc::<Connection>::clone(&connection) as Arc<dyn Claims>),
            events: feed(events, &connection),
        })
    }
}

type Feed = Pin<Box<dyn stream::Stream<Item = Event> + Send>>;

/// Forwards events until the connection is cut, then drops the backend's stream.
fn feed(events: Feed, connection: &Connection) -> Feed {
    Box::pin(stream::unfold(
        (events, Box::pin(connection.until_cut())),
        |(mut events, mut cut)| async {
            tokio::select! {
                biased;
                () = &mut cut => None,
                event = events.next() => event.map(|event| (event, (events, cut))),
            }
        },
    ))
}

#[async_trait]
impl Presence for Connection {
    async fn set_status(&self, status: MemberStatus) -> Result<(), MembershipError> {
        self.handles()?.presence.set_status(status).await
    }

    async fn publish(&self, batch: Vec<OwnedUpdate>) -> Result<(), MembershipError> {
        self.handles()?.presence.publish(batch).await
    }

    async fn owned(
        &self,
        member: &MemberId,
        keys: &[Key],
    ) -> Result<Vec<Option<Bytes>>, MembershipError> {
        self.handles()?.presence.owned(member, keys).await
    }

    fn lease_deadline(&self) -> Option<Timestamp> {
        self.handles().ok().and_then(|handles| handles.presence.lease_deadline())
    }

    fn contacts(&self) -> Vec<(BootId, Timestamp)> {
        self.handles().map(|handles| handles.presence.contacts()).unwrap_or_default()
    }

    fn probe_all(&self, on: bool) {
        if let Ok(handles) = self.handles() {
            handles.presence.probe_all(on);
        }
    }

    fn open_stream(&self, to: &MemberId) -> BoxFuture<'static, Result<Stream, MembershipError>> {
        match self.handles() {
            Ok(handles) => handles.presence.open_stream(to),
            Err(error) => Box::pin(async { Err(error) }),
        }
    }

    fn incoming_streams(&self) -> Option<mpsc::Receiver<Incoming>> {
        self.handles().ok()?.presence.incoming_streams()
    }

    async fn leave(&self) -> Result<(), MembershipError> {
        self.handles()?.presence.leave().await
    }
}

#[async_trait]
impl SharedRecords for Connection {
    async fn put(&self, batch: Vec<Put>) -> Result<Vec<PutOutcome>, MembershipError> {
        self.handles()?.records.put(batch).await
    }

    async fn get(&self, keys: &[Key]) -> Result<Vec<Option<Record>>, MembershipError> {
        self.handles()?.records.get(keys).await
    }
}

#[async_trait]
impl Claims for Connection {
    async fn acquire(&self, keys: &[Key]) -> Result<Vec<ClaimOutcome>, MembershipError> {
        self.claims()?.acquire(keys).await
    }

    async fn release(&self, keys: &[Key]) -> Result<(), MembershipError> {
        self.claims()?.release(keys).await
    }
}
