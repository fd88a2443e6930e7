//! Adds call streams to a session. They have no faults, so clients still reach a member that has lost its store.

use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use futures_util::future::{self, BoxFuture};
use pogo_core::{
    id::{BootId, MemberId},
    membership::{
        ChallengeRecords, ExpelOutcome, Incoming, MemberStatus, MembershipError, OwnedUpdate,
        Presence, Storage, Stream, Suspects, Switchboard, holds::Holds,
    },
    record::Key,
    time::Timestamp,
};
use tokio::{io::duplex, sync::mpsc};

use super::NAME;

#[derive(Debug)]
pub(super) struct WithCalls {
    pub(super) inner: Arc<dyn Presence>,
    pub(super) boot: BootId,
    pub(super) switchboard: Arc<Switchboard>,
}

#[async_trait]
#[warn(clippy::missing_trait_methods)]
impl Presence for WithCalls {
    fn open_stream(&self, to: &MemberId) -> BoxFuture<'static, Result<Stream, MembershipError>> {
        let (ours, theirs) = duplex(64 * 1024);
        let incoming: Incoming = Box::new(move || Ok(Box::new(theirs)));

        if !self.switchboard.hand_over(to.boot, incoming) {
            let reason = "connection refused".to_owned();
            return Box::pin(future::err(MembershipError::Unavailable { backend: NAME, reason }));
        }
        Box::pin(future::ok(Box::new(ours) as Stream))
    }

    fn incoming_streams(&self) -> Option<mpsc::Receiver<Incoming>> {
        Some(self.switchboard.plug_in(self.boot))
    }

    async fn set_status(&self, status: MemberStatus) -> Result<(), MembershipError> {
        self.inner.set_status(status).await
    }

    async fn publish(&self, batch: Vec<OwnedUpdate>) -> Result<(), MembershipError> {
        self.inner.publish(batch).await
    }

    async fn owned(
        &self,
        member: &MemberId,
        keys: &[Key],
    ) -> Result<Vec<Option<Bytes>>, MembershipError> {
        self.inner.owned(member, keys).await
    }

    fn lease_deadline(&self) -> Option<Timestamp> {
        self.inner.lease_deadline()
    }

    fn contacts(&self) -> Vec<(BootId, Timestamp)> {
        self.inner.contacts()
    }

    fn probe_all(&self, on: bool) {
        self.inner.probe_all(on);
    }

    fn storage(&self) -> Option<Storage> {
        self.inner.storage()
    }

    async fn addresses(&self) -> Vec<(BootId, String)> {
        self.inner.addresses().await
    }

    async fn expel(&self, member: &MemberId) -> Result<ExpelOutcome, MembershipError> {
        self.inner.expel(member).await
    }

    fn challenge_records(&self) -> Option<ChallengeRecords> {
        self.inner.challenge_records()
    }

    fn suspects(&self) -> Option<Suspects> {
        self.inner.suspects()
    }

    fn holds(&self) -> Option<Arc<dyn Holds>> {
        self.inner.holds()
    }

    async fn leave(&self) -> Result<(), MembershipError> {
        self.inner.leave().await
    }
}
