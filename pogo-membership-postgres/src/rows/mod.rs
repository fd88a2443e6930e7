//! The rows of sharded entities.
//!
//! Their requests have lanes of their own, so that a burst cannot delay records or lease renewals. A lane logs in when it is
//! first used.

mod commit;
mod dump;
mod homes;
mod kinds;
mod purge;
mod reads;
mod witness;

use pogo_backend::store::{
    BatchSize, ConnectionId, SharedLimit,
    log_store::{Caller, ErrorKind, Intent, StoreError},
};
use pogo_core::membership::{
    MembershipError,
    rows::{RESPONSE_BYTES, RowRequest, RowResponse},
};
use tokio::sync::{Mutex, MutexGuard};

pub(crate) use self::{dump::dump_page, purge::purge_periodically, witness::RowWitnesses};
use crate::{
    connection::Connection,
    lane::Lane,
    requests::Shared,
    timeline::TimelineGuard,
    values::{Argument, Reply},
};

/// The sizes of the batches that this backend forms. The host forms those of its commits.
#[derive(Debug)]
pub(crate) struct RowLimits {
    loads: SharedLimit,
    pages: SharedLimit,
    imports: SharedLimit,
    erasures: SharedLimit,
}

impl Default for RowLimits {
    fn default() -> Self {
        let limit = || SharedLimit::up_to(BatchSize { items: 10_000, bytes: RESPONSE_BYTES });
        Self { loads: limit(), pages: limit(), imports: limit(), erasures: limit() }
    }
}

#[derive(Debug)]
pub(crate) struct RowLanes {
    loads: RowLane,
    commits: RowLane,
    /// For the writes that can be slow: those of large rows, and those of operators, which wait for row locks.
    bulk: RowLane,
    /// For due rows, pages, counts and purges, which no call waits for.
    scans: RowLane,
}

impl RowLanes {
    pub(crate) fn beside(lane: &Lane) -> Self {
        let another = || RowLane(Mutex::new(lane.another()));
        Self { loads: another(), commits: another(), bulk: another(), scans: another() }
    }
}

/// A lane that stays open after a failure. It needs no fence, because tags reject a late commit.
#[derive(Debug)]
struct RowLane(Mutex<Lane>);

impl RowLane {
    /// Waits for the earlier requests, and returns the open lane.
    async fn turn(&self) -> MutexGuard<'_, Lane> {
        let mut lane = self.0.lock().await;
        if lane.has_failed().await {
            *lane = lane.reopened();
        }
        lane
    }
}

/// A session on its current connection.
struct Session<'a> {
    connection: &'a Connection,
    caller: Caller<'a>,
    limits: &'a RowLimits,
    witnesses: &'a RowWitnesses,
}

impl<'a> Session<'a> {
    fn new(shared: &'a Shared, connection: &'a Connection, link: ConnectionId) -> Self {
        Self {
            connection,
            caller: shared.caller(link),
            limits: &shared.store.row_limits,
            witnesses: &shared.store.row_witnesses,
        }
    }

    async fn call(
        &self,
        lane: &RowLane,
        procedure: &str,
        arguments: &[&dyn Argument],
    ) -> Result<Reply, StoreError> {
        let lane = lane.turn().await;
        self.connection.call_as(&lane, &self.caller, procedure, arguments).await
    }
}

pub(crate) async fn execute(
    shared: &Shared,
    request: RowRequest,
) -> Result<RowResponse, MembershipError> {
    let (connection, link) = shared.link.connection()?;
    let session = Session::new(shared, &connection, link);

    let (intent, response) = match &request {
        RowRequest::Homes(wishes) => return homes::decide(shared, wishes).await,
        RowRequest::RemoveHome(kind) => return homes::remove(shared, kind).await,
        // The session answers this itself.
        RowRequest::Loss { .. } => return Ok(RowResponse::Loss(None)),
        RowRequest::Failover { accept } => {
            let intent = if *accept { Intent::Write } else { Intent::Read };
            let verdict = TimelineGuard::new(&shared.store, &connection).report(*accept).await;
            let failed = |failure| shared.failed(link, failure, intent);
            return verdict.map(RowResponse::Failover).map_err(failed);
        }
        RowRequest::Load { ids, confirm } => {
            (Intent::Read, session.load(ids, *confirm, None).await)
        }
        RowRequest::Seize(ids, tag) => (Intent::Write, session.load(ids, false, Some(*tag)).await),
        RowRequest::Commit(batch) => (Intent::Write, session.commit(batch).await),
        RowRequest::TryCommit { batch, is_bulk } => {
            (Intent::Write, session.try_commit(batch, *is_bulk).await)
        }
        RowRequest::Import(batch) => (Intent::Write, session.import(batch).await),
        RowRequest::Close(kinds) => (Intent::Write, session.close(kinds).await),
        RowRequest::Census(time) => (Intent::Read, session.census(*time).await),
        RowRequest::Erase(kind) => (Intent::Write, session.erase(kind).await),
        RowRequest::Due(queries) => (Intent::Read, session.due(queries).await),
        RowRequest::Page(query) => (Intent::Read, session.page(query).await),
        RowRequest::Purge => (Intent::Write, purge::purge_all(&connection).await),
    };

    response.map_err(|failure| {
        // A slow request must not end the other lanes. The feed detects the failure of a server.
        if matches!(failure.kind, ErrorKind::Gone | ErrorKind::Full) {
            shared.note_failure(link, &failure);
        }
        failure.into_error(intent)
    })
}
