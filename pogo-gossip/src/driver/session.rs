//! Implements membership sessions on top of a shared transport.

use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use futures_util::{FutureExt, StreamExt, future::BoxFuture, stream};
use pogo_core::{
    id::{BootId, MemberId},
    membership::{
        Answer, Answers, Incoming, Join, MemberStatus, MembershipError, MembershipRequest,
        MissingProof, OwnedUpdate, Presence, Session, Stream, ask_for,
    },
    record::Key,
    time::Timestamp,
};
use tokio::sync::{mpsc, oneshot};

use super::{Command, Joining, Network, ProbeResults, Registry, Settings, Transport};
use crate::engine::SessionId;

impl<N: Network> Registry<N> {
    /// Joins the cluster over the transport for `config`, starting the transport if needed.
    ///
    /// # Errors
    /// Returns a [`MembershipError`] if the join fails. The attempt is fully cleaned up.
    ///
    /// # Cancel safety
    /// Dropping the future ends the partially joined session.
    pub async fn join(&self, config: &N::Config, join: Join) -> Result<Session, MembershipError> {
        match self.try_join(config, join.clone()).await {
            // The transport shut down concurrently because its last session ended. Start a new one.
            Err(MembershipError::SessionEnded) => self.try_join(config, join).await,
            result => result,
        }
    }

    /// Returns whether a join over a transport for `config` is making progress.
    pub fn is_join_progressing(&self, config: &N::Config) -> bool {
        let mut running = self.running().into_iter();
        running.any(|(settings, it)| settings.config == *config && it.is_join_progressing())
    }

    async fn try_join(&self, config: &N::Config, join: Join) -> Result<Session, MembershipError> {
        let settings = Settings { config: config.clone(), cluster: join.cluster };
        let began = join.clock.now().mono;
        let transport = self.transport(settings).await?;
        // From here on, this guard ends the session if the join is cancelled.
        let alive = Arc::new(SessionGuard { session: transport.new_session(), transport });
        let (sender, events) = mpsc::unbounded_channel();
        let (reply, joined) = oneshot::channel();
        let joining = Joining {
            session: alive.session,
            scope: join.scope,
            name: join.name,
            boot: join.boot,
            metadata: join.metadata,
            // Starting the transport may have used up some of the time, for example on DNS.
            within: join.within.saturating_sub(join.clock.now().mono.since(began)),
        };
        let contacts = Arc::new(ProbeResults::new(join.clock));
        alive.transport.notify(Command::Join {
            join: Box::new(joining),
            events: sender,
            contacts: Arc::clone(&contacts),
            reply,
        })?;
        let me = joined.await.unwrap_or(Err(MembershipError::SessionEnded))?;

        let parts = Arc::new(SessionHandle { alive: Arc::clone(&alive), contacts, boot: me.boot });
        let events = stream::unfold((events, alive), |(mut events, alive)| async move {
            let event = events.recv().await?;
            Some((event, (events, alive)))
        });
        let presence: Arc<dyn Presence> = Arc::<SessionHandle<N>>::clone(&parts);
        Ok(Session { me, presence, records: parts, claims: None, events: events.boxed() })
    }
}

/// Ends the session when dropped. Without a prior leave, peers treat that as a crash.
#[derive(Debug)]
struct SessionGuard<N: Network> {
    session: SessionId,
    transport: Arc<Transport<N>>,
}

impl<N: Network> Drop for SessionGuard<N> {
    fn drop(&mut self) {
        // If the driver thread has exited, the session has already ended.
        drop(self.transport.notify(Command::Drop(self.session)));
    }
}

/// Forwards a session's presence and record requests to the driver thread.
#[derive(Debug)]
struct SessionHandle<N: Network> {
    alive: Arc<SessionGuard<N>>,
    contacts: Arc<ProbeResults>,
    /// Boot id of the local member.
    boot: BootId,
}

/// Returns the addresses of the members visible to `session`, or none if the driver has exited.
async fn addresses<N: Network>(
    transport: &Transport<N>,
    session: SessionId,
) -> Vec<(BootId, N::Address)> {
    let (reply, addresses) = oneshot::channel();
    drop(transport.notify(Command::Addresses { session, reply }));
    addresses.await.unwrap_or_default()
}

#[async_trait]
impl<N: Network> Answers for SessionHandle<N> {
    async fn answer(&self, request: MembershipRequest) -> Answer {
        let (reply, answer) = oneshot::channel();
        let session = self.alive.session;
        match self.alive.transport.notify(Command::Ask { session, request, reply }) {
            Ok(()) => answer.await.unwrap_or(Answer::Failed(MembershipError::SessionEnded)),
            Err(error) => Answer::Failed(error),
        }
    }
}

#[async_trait]
impl<N: Network> Presence for SessionHandle<N> {
    async fn set_status(&self, status: MemberStatus) -> Result<(), MembershipError> {
        self.done(MembershipRequest::SetStatus(status)).await
    }

    async fn publish(&self, batch: Vec<OwnedUpdate>) -> Result<(), MembershipError> {
        self.done(MembershipRequest::Publish(batch)).await
    }

    async fn owned(
        &self,
        member: &MemberId,
        keys: &[Key],
    ) -> Result<Vec<Option<Bytes>>, MembershipError> {
        let (reply, answer) = oneshot::channel();
        let session = self.alive.session;
        let member = member.clone();
        let keys = keys.to_vec();
        self.alive.transport.notify(Command::Owned { session, member, keys, reply })?;
        answer.await.unwrap_or(Err(MembershipError::SessionEnded))
    }

    fn lease_deadline(&self) -> Option<Timestamp> {
        None
    }

    fn contacts(&self) -> Vec<(BootId, Timestamp)> {
        self.contacts.read()
    }

    fn probe_all(&self, on: bool) {
        // If the driver thread has exited, the session has already ended.
        drop(self.alive.transport.notify(Command::ProbeAll { session: self.alive.session, on }));
    }

    async fn addresses(&self) -> Vec<(BootId, String)> {
        let addresses = addresses(&self.alive.transport, self.alive.session).await;
        addresses.into_iter().map(|(boot, address)| (boot, address.to_string())).collect()
    }

    fn open_stream(&self, to: &MemberId) -> BoxFuture<'static, Result<Stream, MembershipError>> {
        let transport = Arc::clone(&self.alive.transport);
        let session = self.alive.session;
        let boot = to.boot;
        async move {
            let what = "calls between members";
            let ways = N::ways(transport.gauges());
            let ways = ways.ok_or(MembershipError::Unsupported { backend: N::NAME, what })?;
            let unavailable =
                |reason: String| MembershipError::Unavailable { backend: N::NAME, reason };
            let found = addresses(&transport, session).await.into_iter();
            let address =
                found.into_iter().find_map(|(it, address)| (it == boot).then_some(address));
            let address = address.ok_or_else(|| {
                unavailable("the member's address is unknown; it may have left".to_owned())
            })?;
            let opening = ways.open(address);
            // A pending connection must not keep the listen port open after the last session ends.
            drop(transport);
            let opened = async { ask_for(boot, opening.await?).await };
            opened.await.map_err(|error| unavailable(error.to_string()))
        }
        .boxed()
    }

    fn incoming_streams(&self) -> Option<mpsc::Receiver<Incoming>> {
        let ways = N::ways(self.alive.transport.gauges());
        ways.map(|ways| ways.switchboard().plug_in(self.boot))
    }

    fn missing_proof(&self) -> Option<MissingProof> {
        N::missing_proof(self.alive.transport.gauges())
    }

    async fn leave(&self) -> Result<(), MembershipError> {
        self.done(MembershipRequest::Leave).await
    }
}
