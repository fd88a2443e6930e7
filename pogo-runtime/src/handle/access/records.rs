//! Reads and writes shared records in the backend, bypassing the node. The caller retries, unless a method says otherwise.

use std::num::NonZeroU32;

use bytes::Bytes;
use pogo_core::{
    id::ChildId,
    membership::{Answer, Expect, MembershipError, MembershipRequest, Put, PutOutcome, TokenEpoch},
    node::features::snapshot::{SavedChild, Stored},
    record::{Key, Record, Stage, Stamp, Version},
};

use super::{Access, AccessError};

impl Access {
    pub(crate) async fn token_epoch(
        &self,
        at_least: u64,
    ) -> Result<Option<TokenEpoch>, AccessError> {
        let answer = self.ask_backend(MembershipRequest::Epoch(at_least)).await?;
        if let Answer::Epoch(epoch) = answer { Ok(epoch) } else { Err(answer.into_error().into()) }
    }

    pub(crate) async fn get_records(
        &self,
        keys: Vec<Key>,
    ) -> Result<Vec<Option<Record>>, AccessError> {
        self.read_records(MembershipRequest::Get(keys)).await
    }

    pub(crate) async fn read_records(
        &self,
        request: MembershipRequest,
    ) -> Result<Vec<Option<Record>>, AccessError> {
        let answer = self.ask_backend(request).await?;
        if let Answer::Got(records) = answer {
            Ok(records)
        } else {
            Err(answer.into_error().into())
        }
    }

    pub(crate) async fn get_children(&self, ids: &[ChildId]) -> Result<Vec<Stored>, AccessError> {
        let keys = ids.iter().flat_map(SavedChild::keys).collect();
        let mut records = self.get_records(keys).await?.into_iter();
        Ok(std::iter::from_fn(|| Some(Stored { state: records.next()?, spec: records.next()? }))
            .collect())
    }

    /// Writes records, and returns the keys of those that lost to a stored record.
    pub(crate) async fn put_records(&self, puts: &[Put]) -> Result<Vec<Key>, AccessError> {
        self.put_records_to(None, puts).await
    }

    /// Like [`put_records`](Self::put_records), but a `quorum` must acknowledge the records if there is one.
    pub(crate) async fn put_records_to(
        &self,
        quorum: Option<NonZeroU32>,
        puts: &[Put],
    ) -> Result<Vec<Key>, AccessError> {
        if puts.is_empty() {
            return Ok(Vec::new());
        }

        let request = match quorum {
            Some(size) => MembershipRequest::PutToQuorum(puts.to_vec(), size),
            None => MembershipRequest::Put(puts.to_vec()),
        };
        let answer = self.ask_backend(request).await?;
        let Answer::Put(outcomes) = answer else { return Err(answer.into_error().into()) };

        if outcomes.contains(&PutOutcome::Ambiguous) {
            let reason = "a write was not acknowledged".to_owned();
            return Err(MembershipError::Ambiguous { backend: "the backend", reason }.into());
        }

        let stale =
            puts.iter().zip(outcomes).filter(|(_, outcome)| *outcome != PutOutcome::Applied);
        Ok(stale.map(|(put, _)| put.key.clone()).collect())
    }

    /// Replaces the record that has the stamp `stored`, or deletes it if `value` is `None`. Returns `false` if the record has
    /// changed since it was read. Unlike the other writes, this one retries.
    pub(crate) async fn replace_record(
        &self,
        key: Key,
        stored: Option<Stamp>,
        value: Option<Bytes>,
    ) -> Result<bool, AccessError> {
        let now = self.clock().now().wall.as_millis();
        let hlc = stored.map_or(now, |stamp| now.max(stamp.version.hlc.saturating_add(1)));
        let version = Version::of(hlc, self.handle.me().await?.id.boot, value.as_deref());
        let record = Record { stamp: Stamp { version, stage: Stage::Live }, value };

        let expect = stored.map_or(Expect::Absent, Expect::Exactly);
        let puts = [Put { key, record, expect }];
        Ok(self.retrying(|| self.put_records(&puts)).await?.is_empty())
    }
}
