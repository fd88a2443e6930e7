//! Requests for the rows of sharded entities, and for the homes of their kinds.

use std::hash::Hash;

use pogo_core::{
    id::{ChildId, Kind},
    membership::{
        MembershipRequest,
        rows::{Contents, Home, LoadedRow, PageQuery, RowHead, RowRequest, RowResponse, Tag},
    },
};
use xxhash_rust::xxh3::Xxh3Default;

use super::{Access, AccessError, unavailable};
use crate::handle::entity_support::boot;

/// The most rows in one request.
pub(crate) const PAGE_ROWS: u32 = 256;

pub(crate) fn mismatch() -> AccessError {
    unavailable("the response does not match its request").into()
}

impl Access {
    /// Returns the kinds whose entities are rows, once this member has read the cluster's records.
    pub(crate) async fn sharded_kinds(&self) -> Result<Vec<Kind>, AccessError> {
        self.retrying(|| self.check_synced()).await?;
        Ok(self.homes().sharded_kinds())
    }

    /// Asks the store for the sharded kinds, because this member may not have seen their shards yet.
    pub(crate) async fn stored_homes(&self) -> Result<Vec<Home>, AccessError> {
        if self.homes().has_rows() { self.put_homes(&[]).await } else { Ok(Vec::new()) }
    }

    pub(crate) async fn ask_rows(&self, request: RowRequest) -> Result<RowResponse, AccessError> {
        Ok(self.ask_backend(MembershipRequest::Rows(request)).await?.into_rows()?)
    }

    pub(crate) async fn put_homes(&self, wishes: &[Home]) -> Result<Vec<Home>, AccessError> {
        let response = self.retrying(|| self.ask_rows(RowRequest::Homes(wishes.to_vec()))).await?;
        if let RowResponse::Homes(homes) = response { Ok(homes) } else { Err(mismatch()) }
    }

    /// Sends a request that loads rows. The result can end early, but has at least one row.
    pub(crate) async fn load_rows(
        &self,
        request: RowRequest,
    ) -> Result<Vec<LoadedRow>, AccessError> {
        let RowResponse::Loaded { rows, .. } = self.ask_rows(request).await? else {
            return Err(mismatch());
        };
        if rows.is_empty() { Err(mismatch()) } else { Ok(rows) }
    }

    /// Reads one row, without waking its entity.
    pub(crate) async fn load_row(&self, id: &ChildId) -> Result<LoadedRow, AccessError> {
        let request = RowRequest::Load { ids: vec![id.clone()], confirm: true };
        self.load_rows(request).await?.pop().ok_or_else(mismatch)
    }

    pub(crate) async fn page_rows(
        &self,
        query: PageQuery,
    ) -> Result<Vec<(RowHead, Contents)>, AccessError> {
        let response = self.ask_rows(RowRequest::Page(query)).await?;
        if let RowResponse::Page(rows) = response { Ok(rows) } else { Err(mismatch()) }
    }

    /// Returns a tag that no other write has. The boot id is random, and the counter is unique within this process.
    pub(crate) fn new_tag(&self) -> Tag {
        let mut hasher = Xxh3Default::new();
        (boot(&self.handle), self.next_number()).hash(&mut hasher);
        Tag(hasher.digest())
    }
}
