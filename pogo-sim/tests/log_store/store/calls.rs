//! Adds call streams to a session. They have no faults, so clients still reach a member that has lost its store.

use std::sync::{Arc, Mutex};

use async_trait::async_trait;
use bytes::Bytes;
use futures_util::future::{self, BoxFuture};
use pogo_backend::store::lock;
use pogo_core::{
    id::{BootId, MemberId, MemberName},
    membership::{
        ChallengeRecords, ExpelOutcome, Incoming, MemberStatus, MembershipError, MissingProof,
        OwnedUpdate, Presence, Storage, Stream, Suspects, Switchboard, holds::Holds,
    },
    record::Key,
    time::Timestamp,
};
use tokio::{
    io::{copy_bidirectional, duplex},
    runtime::Handle,
    sync::mpsc,
    task::AbortHandle,
};

use super::NAME;

/// The call streams between all members.
#[derive(Debug, Default)]
pub(super) struct Streams {
    switchboard: Switchboard,
    /// The two members of each stream, and the task that carries its bytes.
    open: Mutex<Vec<([MemberName; 2], AbortHandle)>>,
}

impl Streams {
    /// Closes the streams in a fixed order. A runtime drops its tasks in an order that no seed determines.
    pub(super) fn close(&self, member: &str) {
        for (ends, carrier) in &*lock(&self.open) {
            if ends.iter().any(|end| end.as_str() == member) {
                carrier.abort();
            }
        }
    }
}

#[derive(Debug)]
pub(super) struct WithCalls {
    pub(super) inner: Arc<dyn Presence>,
    pub(super) me: MemberId,
    pub(super) streams: Arc<Streams>,
    pub(super) network: Handle,
}

#[async_trait]
#[warn(clippy::missing_trait_methods)]
impl Presence for WithCalls {
    fn open_stream(&self, to: &MemberId) -> BoxFuture<'static, Result<Stream, MembershipError>> {
        let (ours, mut near) = duplex(64 * 1024);
        let (mut far, theirs) = duplex(64 * 1024);
        let incoming: Incoming = Box::new(move || Ok(Box::new(theirs)));

        if !self.streams.switchboard.hand_over(to.boot, incoming) {
            let reason = "connection refused".to_owned();
            return Box::pin(future::err(MembershipError::Unavailable { backend: NAME, reason }));
        }

        let carrier =
            self.network.spawn(async move { copy_bidirectional(&mut near, &mut far).await });
        let ends = [self.me.name.clone(), to.name.clone()];
        lock(&self.streams.open).push((ends, carrier.abort_handle()));
        Box::pin(future::ok(Box::new(ours) as Stream))
    }

    fn incoming_streams(&self) -> Option<mpsc::Receiver<Incoming>> {
        Some(self.streams.switchboard.plug_in(self.me.boot))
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

    fn missing_proof(&self) -> Option<MissingProof> {
        self.inner.missing_proof()
    }

    fn holds(&self) -> Option<Arc<dyn Holds>> {
        self.inner.holds()
    }

    async fn leave(&self) -> Result<(), MembershipError> {
        self.inner.leave().await
    }
}
