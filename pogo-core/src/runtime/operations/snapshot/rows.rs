//! Reads the rows of sharded entities, and refuses the operations that would omit them.

use serde_json::value::RawValue;

use super::{SnapshotError, unavailable};
use crate::{
    id::{ChildId, Kind},
    membership::{
        MembershipError, MembershipRequest,
        rows::{Expected, Home, PageQuery, RowRequest, RowResponse},
    },
    node::features::snapshot::{ChildState, StateVersion},
    runtime::{calls::homes::Homes, handle::supervisor::Supervisor},
};

const PAGE_ROWS: u32 = 256;

fn mismatch() -> SnapshotError {
    unavailable("the response does not match its request").into()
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

    /// Fails if the cluster has rows. Call it after reading the records, because the first row can appear meanwhile.
    pub(super) async fn refuse_snapshot_of_rows(&self) -> Result<(), SnapshotError> {
        if self.stored_homes().await?.is_empty() {
            return Ok(());
        }

        let what = "sharded entities, and would omit them: back up the database instead";
        Err(MembershipError::Unsupported { backend: "a snapshot", what }.into())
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

    /// Returns the checkpoint in a row, without waking its entity.
    pub(super) async fn row_state(
        &self,
        id: &ChildId,
    ) -> Result<Option<ChildState>, SnapshotError> {
        let load = || self.ask_rows(RowRequest::Load { ids: vec![id.clone()], confirm: true });
        let RowResponse::Loaded { mut rows, .. } = self.retrying(load).await? else {
            return Err(mismatch());
        };

        let row = rows.pop().ok_or_else(mismatch)?;
        let (Expected::Tag(tag), Some(contents)) = (row.expected, row.contents) else {
            return Ok(None);
        };

        let current = serde_json::from_slice(&contents.value).ok().map(|state| StateVersion {
            name: format!("{:08x}", tag.0 >> 32),
            // A row keeps no history.
            checkpoints: 1,
            retained_at_ms: None,
            state,
        });
        let is_missing = current.is_none();
        Ok(Some(ChildState { id: id.clone(), current, is_missing, forks: Vec::new() }))
    }

    /// Returns the next rows of `kind`, each with its checkpoint if that is valid JSON. An empty page is the last.
    pub(super) async fn row_page(
        &self,
        kind: Kind,
        prefix: String,
        after: Option<ChildId>,
    ) -> Result<Vec<(ChildId, Option<Box<RawValue>>)>, SnapshotError> {
        let query = PageQuery { prefix, after, ..PageQuery::new(kind, PAGE_ROWS) };
        let read = || self.ask_rows(RowRequest::Page(query.clone()));
        let RowResponse::Page(rows) = self.retrying(read).await? else { return Err(mismatch()) };

        let rows = rows.into_iter();
        Ok(rows.map(|(head, it)| (head.id, serde_json::from_slice(&it.value).ok())).collect())
    }
}
