//! Requests for rows.
//!
//! Rows have a single copy, on the side of a partition that has the claims. They require a store that loses no data, so
//! [`Hub::wipe`] and [`Hub::roll_back`] do not affect them.

use pogo_core::{
    id::Kind,
    membership::{
        MembershipError,
        rows::{CommitOutcome, FailoverVerdict, RowCommit, RowRequest, RowResponse},
    },
    record::{Key, Record, Stage},
    time::{Now, Timestamp},
};

use super::{Hub, RowTable, SessionId, joining::unavailable};

impl Hub {
    /// Executes a session's request for rows, atomically and immediately.
    ///
    /// # Errors
    /// Returns `Unavailable` if the store is unreachable, or `SessionEnded`. Nothing was changed.
    pub fn row_request(
        &mut self,
        now: Now,
        session: SessionId,
        request: &RowRequest,
    ) -> Result<RowResponse, MembershipError> {
        self.advance(now.mono);
        self.check_open(session)?;
        if self.open_session(session)?.side != self.sides.authority {
            return Err(unavailable("the rows are on the other side of a partition"));
        }

        let is_open = |other| self.sessions.contains_key(&SessionId(other));
        let records = || self.sides.snapshot(self.sides.authority);
        Ok(self.rows.execute(now, session.0, request, is_open, records))
    }
}

impl RowTable {
    /// Executes a request of an open session. The two functions describe the rest of the store.
    pub fn execute(
        &mut self,
        now: Now,
        session: u64,
        request: &RowRequest,
        is_open: impl Fn(u64) -> bool,
        records: impl Fn() -> Vec<(Key, Record)>,
    ) -> RowResponse {
        self.maintain(now.mono);
        let session = SessionId(session);

        let is_peer = |other: SessionId| other != session && is_open(other.0);
        match request {
            RowRequest::Homes(wishes) => {
                RowResponse::Homes(self.add_homes(wishes, |it| has_live_children(&records(), it)))
            }
            RowRequest::Load { ids, .. } => {
                RowResponse::Loaded { rows: self.load(now.mono, ids, is_peer), now: now.wall }
            }
            RowRequest::Seize(ids, tag) => {
                if let Some(first) = ids.first() {
                    self.retag(first, *tag);
                }
                RowResponse::Loaded { rows: self.load(now.mono, ids, is_peer), now: now.wall }
            }
            RowRequest::Commit(batch) => {
                let outcomes = batch.iter().map(|it| self.commit_if_open(now.mono, session, it));
                RowResponse::Committed(outcomes.collect())
            }
            RowRequest::TryCommit { batch, .. } => {
                let outcomes = batch.iter().map(|it| self.commit_if_open(now.mono, session, it));
                RowResponse::Tried(outcomes.map(CommitOutcome::from).collect())
            }
            RowRequest::Import(batch) => {
                let outcomes = batch.iter().map(|it| self.commit(now.mono, session, it));
                RowResponse::Committed(outcomes.collect())
            }
            RowRequest::Close(kinds) => {
                self.closed.clone_from(kinds);
                RowResponse::Done
            }
            RowRequest::Census(overdue_before) => RowResponse::Census(self.census(*overdue_before)),
            RowRequest::Erase(kind) => RowResponse::Erased(self.erase(kind)),
            RowRequest::RemoveHome(kind) => {
                self.remove_home(kind);
                RowResponse::Homes(self.homes())
            }
            RowRequest::Due(queries) => {
                RowResponse::Due(queries.iter().map(|it| self.due(it)).collect())
            }
            RowRequest::Page(query) => RowResponse::Page(self.page(query)),
            RowRequest::Loss { .. } => RowResponse::Loss(None),
            RowRequest::Failover { .. } => RowResponse::Failover(FailoverVerdict::Safe),
            RowRequest::Purge => {
                self.advance_epoch(now.mono);
                self.purge();
                RowResponse::Done
            }
        }
    }

    fn commit_if_open(&mut self, now: Timestamp, session: SessionId, commit: &RowCommit) -> bool {
        !self.closed.contains(&commit.kind) && self.commit(now, session, commit)
    }
}

fn has_live_children(records: &[(Key, Record)], kind: &Kind) -> bool {
    let prefix = format!("spec/{kind}/");

    records.iter().any(|(key, spec)| {
        key.as_str().starts_with(&prefix) && spec.value.is_some() && spec.stamp.stage != Stage::Done
    })
}
