//! A member's requests for rows.

use pogo_core::{
    id::Kind,
    membership::{
        MembershipError,
        rows::{
            Census, Contents, DueQuery, Home, LoadedRow, PageQuery, RowChange, RowCommit, RowHead,
            RowRequest, RowResponse, Tag,
        },
    },
    time::WallTime,
};

use crate::{
    failure::{Failure, Outcome, ensure},
    member::Member,
};

fn unexpected<T>(response: &RowResponse) -> Outcome<T> {
    Err(Failure::new(format!("the response does not match its request: {response:?}")))
}

impl Member {
    pub(crate) async fn row_request(
        &self,
        request: RowRequest,
    ) -> Outcome<Result<RowResponse, MembershipError>> {
        let lacking = || Failure::new("the backend declares rows, but `rows` returns None");
        let rows = self.records.rows().ok_or_else(lacking)?;
        self.bounded("a request for rows", rows.execute(request)).await
    }

    pub(crate) async fn homes(&self, wishes: Vec<Home>) -> Outcome<Vec<Home>> {
        let response = self.row_request(RowRequest::Homes(wishes)).await??;
        if let RowResponse::Homes(homes) = response { Ok(homes) } else { unexpected(&response) }
    }

    pub(crate) async fn load_all(&self, ids: &[&str]) -> Outcome<Vec<LoadedRow>> {
        let ids = ids.iter().map(|it| it.parse()).collect::<Result<_, _>>()?;
        self.loaded(RowRequest::Load { ids, confirm: false }).await
    }

    pub(crate) async fn seize(&self, ids: &[&str], tag: Tag) -> Outcome<Vec<LoadedRow>> {
        let ids = ids.iter().map(|it| it.parse()).collect::<Result<_, _>>()?;
        self.loaded(RowRequest::Seize(ids, tag)).await
    }

    async fn loaded(&self, request: RowRequest) -> Outcome<Vec<LoadedRow>> {
        let response = self.row_request(request).await??;
        if let RowResponse::Loaded { rows, .. } = response {
            Ok(rows)
        } else {
            unexpected(&response)
        }
    }

    pub(crate) async fn load(&self, id: &str) -> Outcome<LoadedRow> {
        self.load_all(&[id]).await?.pop().ok_or_else(|| Failure::new("a load returns no row"))
    }

    /// Loads a row, and returns the commit that would change it.
    pub(crate) async fn prepare(&self, id: &str, change: RowChange) -> Outcome<RowCommit> {
        let kind = Kind::new(id.split('/').next().unwrap_or(id))?;
        let expected = self.load(id).await?.expected;
        Ok(RowCommit { id: id.parse()?, kind, shard: 0, expected, change, hold: None })
    }

    pub(crate) async fn commit_all(&self, batch: Vec<RowCommit>) -> Outcome<Vec<bool>> {
        let response = self.row_request(RowRequest::Commit(batch)).await??;
        if let RowResponse::Committed(all) = response { Ok(all) } else { unexpected(&response) }
    }

    pub(crate) async fn commit(&self, commit: RowCommit) -> Outcome<bool> {
        Ok(self.commit_all(vec![commit]).await? == [true])
    }

    /// Loads and changes a row, which must succeed.
    pub(crate) async fn changes(&self, id: &str, change: RowChange) -> Outcome {
        let commit = self.prepare(id, change).await?;
        ensure!(self.commit(commit).await?, "{} cannot change {id} after its load", self.me.name);
        Ok(())
    }

    pub(crate) async fn due(&self, queries: Vec<DueQuery>) -> Outcome<Vec<Vec<RowHead>>> {
        let response = self.row_request(RowRequest::Due(queries)).await??;
        if let RowResponse::Due(results) = response { Ok(results) } else { unexpected(&response) }
    }

    pub(crate) async fn page(&self, query: PageQuery) -> Outcome<Vec<(RowHead, Contents)>> {
        let response = self.row_request(RowRequest::Page(query)).await??;
        if let RowResponse::Page(page) = response { Ok(page) } else { unexpected(&response) }
    }

    pub(crate) async fn import(&self, commit: RowCommit) -> Outcome<bool> {
        let response = self.row_request(RowRequest::Import(vec![commit])).await??;
        if let RowResponse::Committed(all) = response {
            Ok(all == [true])
        } else {
            unexpected(&response)
        }
    }

    pub(crate) async fn close_kinds(&self, kinds: &[&str]) -> Outcome {
        let kinds = kinds.iter().map(|it| Kind::new(*it)).collect::<Result<_, _>>()?;
        let response = self.row_request(RowRequest::Close(kinds)).await??;
        if response == RowResponse::Done { Ok(()) } else { unexpected(&response) }
    }

    pub(crate) async fn census(&self, overdue_before: WallTime) -> Outcome<Vec<Census>> {
        let response = self.row_request(RowRequest::Census(overdue_before)).await??;
        if let RowResponse::Census(kinds) = response { Ok(kinds) } else { unexpected(&response) }
    }

    pub(crate) async fn erase(&self, kind: &str) -> Outcome<u64> {
        let response = self.row_request(RowRequest::Erase(Kind::new(kind)?)).await??;
        if let RowResponse::Erased(count) = response { Ok(count) } else { unexpected(&response) }
    }

    pub(crate) async fn remove_home(&self, kind: &str) -> Outcome<Vec<Home>> {
        let response = self.row_request(RowRequest::RemoveHome(Kind::new(kind)?)).await??;
        if let RowResponse::Homes(homes) = response { Ok(homes) } else { unexpected(&response) }
    }
}
