//! Injects bugs into a session's status, owned records, lease and streams.

use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use futures_util::{FutureExt, future::BoxFuture};
use pogo_core::{
    id::{BootId, MemberId},
    membership::{
        ChallengeRecords, ExpelOutcome, Incoming, MemberStatus, MembershipError, MissingProof,
        OwnedUpdate, Presence, Storage, Stream, Suspects, holds::Holds,
    },
    record::Key,
    time::Timestamp,
};
use tokio::sync::mpsc::Receiver;

use super::{Flaw, session::Part};

#[warn(clippy::missing_trait_methods)]
#[async_trait]
impl Presence for Part {
    async fn set_status(&self, status: MemberStatus) -> Result<(), MembershipError> {
        if status == MemberStatus::Draining && self.has(Flaw::NeverDrains) {
            return Ok(());
        }
        self.presence.set_status(status).await
    }

    async fn publish(&self, mut batch: Vec<OwnedUpdate>) -> Result<(), MembershipError> {
        if self.has(Flaw::NeverRemoves) {
            batch.retain(|update| update.value.is_some());
        }
        if self.has(Flaw::PublishesBackwards) {
            // Publish an older value again before the new one.
            let old = |update: &OwnedUpdate| {
                let last = update.value.as_ref()?.last()?.checked_sub(3)?;
                let mut value = update.value.as_ref()?.to_vec();
                *value.last_mut()? = last;
                Some(OwnedUpdate { key: update.key.clone(), value: Some(value.into()) })
            };
            let old: Vec<_> = batch.iter().filter_map(old).collect();
            self.presence.publish(old).await?;
        }
        if self.has(Flaw::PublishesInTheBackground) {
            let presence = Arc::clone(&self.presence);
            tokio::spawn(async move { presence.publish(batch).await });
            return Ok(());
        }
        match self.reply(self.presence.publish(batch).await).await {
            Err(MembershipError::SessionEnded) if self.has(Flaw::TakesWritesOfTheEvicted) => Ok(()),
            answer => answer,
        }
    }

    async fn owned(
        &self,
        member: &MemberId,
        keys: &[Key],
    ) -> Result<Vec<Option<Bytes>>, MembershipError> {
        if self.has(Flaw::ReadsNothing) {
            return Ok(keys.iter().map(|_| None).collect());
        }
        self.presence.owned(member, keys).await
    }

    fn lease_deadline(&self) -> Option<Timestamp> {
        let deadline = self.presence.lease_deadline()?;
        Some(match self.flaw {
            Some(Flaw::BelievesInLongerLeases) => deadline + self.ttl,
            Some(Flaw::RenewsWithoutContact) => self.clock.now().mono + self.ttl,
            Some(Flaw::CountsTheLeaseFromTheReply) => deadline,
            _ => deadline.earlier_by(self.server.reply_delay(&self.me.name)),
        })
    }

    fn contacts(&self) -> Vec<(BootId, Timestamp)> {
        let renewed = self.lease_deadline().unwrap().earlier_by(self.ttl);
        self.cache().members.values().map(|id| (id.boot, renewed)).collect()
    }

    fn probe_all(&self, on: bool) {
        self.presence.probe_all(on);
    }

    fn storage(&self) -> Option<Storage> {
        self.presence.storage()
    }

    async fn addresses(&self) -> Vec<(BootId, String)> {
        self.presence.addresses().await
    }

    fn open_stream(&self, to: &MemberId) -> BoxFuture<'static, Result<Stream, MembershipError>> {
        match self.flaw {
            Some(Flaw::OpensNoStreams) => {
                async { Err(MembershipError::Unsupported { backend: "flawed", what: "calls" }) }
                    .boxed()
            }
            Some(Flaw::RoutesStreamsByName) => {
                self.presence.open_stream(&self.cache().members[&to.name])
            }
            Some(Flaw::LivesOnInItsStreams) => {
                let presence = Arc::clone(&self.presence);
                let to = to.clone();
                async move { presence.open_stream(&to).await }.boxed()
            }
            _ => self.presence.open_stream(to),
        }
    }

    fn incoming_streams(&self) -> Option<Receiver<Incoming>> {
        self.presence.incoming_streams().filter(|_| !self.has(Flaw::AcceptsNoStreams))
    }

    async fn expel(&self, member: &MemberId) -> Result<ExpelOutcome, MembershipError> {
        self.presence.expel(member).await
    }

    fn challenge_records(&self) -> Option<ChallengeRecords> {
        self.presence.challenge_records()
    }

    fn suspects(&self) -> Option<Suspects> {
        self.presence.suspects()
    }

    fn missing_proof(&self) -> Option<MissingProof> {
        self.presence.missing_proof()
    }

    fn holds(&self) -> Option<Arc<dyn Holds>> {
        super::holds::of(self)
    }

    async fn leave(&self) -> Result<(), MembershipError> {
        if self.has(Flaw::IgnoresLeaves) {
            return Ok(());
        }
        self.presence.leave().await
    }
}
