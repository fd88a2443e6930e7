//! What operators do with sharded entities (R48). Any member can do it, because the row alone decides.
//!
//! The methods for children choose the home, and come here for a row. Commands and routes therefore have one path.

pub(in crate::runtime) mod census;
pub(in crate::runtime) mod commands;
mod edits;
mod forks;
pub(in crate::runtime) mod listing;
pub(in crate::runtime) mod retirement;
pub(in crate::runtime) mod sample;
mod senders;
mod states;

use std::{hash::Hash, sync::atomic::Ordering};

use serde::{Deserialize, de::IgnoredAny};
use xxhash_rust::xxh3::Xxh3Default;

use super::snapshot::{SnapshotError, unavailable};
use crate::{
    host::{OutboxStatus, Workload},
    id::{ChildId, Kind},
    membership::{
        MembershipRequest,
        rows::{Contents, Home, LoadedRow, PageQuery, RowHead, RowRequest, RowResponse, Tag},
    },
    runtime::{calls::homes::Homes, handle::supervisor::Supervisor},
};

/// The most rows in one request.
pub(super) const PAGE_ROWS: u32 = 256;

pub(super) fn mismatch() -> SnapshotError {
    unavailable("the response does not match its request").into()
}

/// Returns the work that a checkpoint needs. The tests of `pogo-entity` check that this reads its format correctly.
pub(super) fn workload_of(checkpoint: &[u8]) -> Workload {
    /// An entity omits each of these fields if it is empty.
    #[derive(Deserialize)]
    struct Fields {
        #[serde(rename = "entity_format")]
        _format: u32,
        #[serde(default, deserialize_with = "is_present")]
        state: bool,
        #[serde(default, deserialize_with = "is_present")]
        outbox: bool,
        #[serde(default, deserialize_with = "is_present")]
        inbox: bool,
    }

    fn is_present<'de, D: serde::Deserializer<'de>>(value: D) -> Result<bool, D::Error> {
        IgnoredAny::deserialize(value).map(|_| true)
    }

    match serde_json::from_slice(checkpoint) {
        Ok(Fields { outbox: true, .. }) => Workload::Outbox,
        Ok(Fields { state: false, inbox: false, .. }) => Workload::Cleanup,
        Ok(_) | Err(_) => Workload::None,
    }
}

/// Returns the status of the outbox in a checkpoint that has not run yet.
pub(super) fn outbox_of(checkpoint: &[u8]) -> OutboxStatus {
    #[derive(Deserialize)]
    struct Fields {
        outbox: Vec<Route>,
    }

    #[derive(Deserialize)]
    struct Route {
        to: Target,
    }

    #[derive(Deserialize)]
    struct Target {
        effect: Option<IgnoredAny>,
    }

    let has_only_effects = serde_json::from_slice(checkpoint)
        .is_ok_and(|Fields { outbox }| outbox.iter().all(|route| route.to.effect.is_some()));
    OutboxStatus { has_only_effects, retry: None }
}

impl<B> Supervisor<B> {
    pub(in crate::runtime) fn homes(&self) -> &Homes {
        &self.inner.router.local_runs.homes
    }

    /// Returns the kinds whose entities are rows, once this member has read the cluster's records.
    pub(in crate::runtime) async fn sharded_kinds(&self) -> Result<Vec<Kind>, SnapshotError> {
        self.retrying(|| self.check_synced()).await?;
        Ok(self.homes().sharded_kinds())
    }

    /// Asks the store for the sharded kinds, because this member may not have seen their shards yet.
    pub(super) async fn stored_homes(&self) -> Result<Vec<Home>, SnapshotError> {
        if self.homes().has_rows() { self.put_homes(&[]).await } else { Ok(Vec::new()) }
    }

    pub(in crate::runtime) async fn ask_rows(
        &self,
        request: RowRequest,
    ) -> Result<RowResponse, SnapshotError> {
        Ok(self.ask_backend(MembershipRequest::Rows(request)).await?.into_rows()?)
    }

    pub(in crate::runtime) async fn put_homes(
        &self,
        wishes: &[Home],
    ) -> Result<Vec<Home>, SnapshotError> {
        let response = self.retrying(|| self.ask_rows(RowRequest::Homes(wishes.to_vec()))).await?;
        if let RowResponse::Homes(homes) = response { Ok(homes) } else { Err(mismatch()) }
    }

    /// Sends a request that loads rows. The result can end early, but has at least one row.
    pub(super) async fn load_rows(
        &self,
        request: RowRequest,
    ) -> Result<Vec<LoadedRow>, SnapshotError> {
        let RowResponse::Loaded { rows, .. } = self.ask_rows(request).await? else {
            return Err(mismatch());
        };
        if rows.is_empty() { Err(mismatch()) } else { Ok(rows) }
    }

    /// Reads one row, without waking its entity.
    async fn load_row(&self, id: &ChildId) -> Result<LoadedRow, SnapshotError> {
        let request = RowRequest::Load { ids: vec![id.clone()], confirm: true };
        self.load_rows(request).await?.pop().ok_or_else(mismatch)
    }

    pub(super) async fn page_rows(
        &self,
        query: PageQuery,
    ) -> Result<Vec<(RowHead, Contents)>, SnapshotError> {
        let response = self.ask_rows(RowRequest::Page(query)).await?;
        if let RowResponse::Page(rows) = response { Ok(rows) } else { Err(mismatch()) }
    }

    /// Returns a tag that no other write has. The boot id is random, and the counter is unique within this process.
    pub(super) fn new_tag(&self) -> Tag {
        let mut hasher = Xxh3Default::new();
        (self.boot(), self.inner.facts.holds.fetch_add(1, Ordering::Relaxed)).hash(&mut hasher);
        Tag(hasher.digest())
    }
}
