//! Reads records and rows as of one instant.
//!
//! Rows are not in the log, so only a transaction can do that. It has a socket of its own, and ends if its cursor is dropped.

use std::{panic::AssertUnwindSafe, sync::Arc, time::Duration};

use pogo_backend::store::{
    ConnectionId, decode,
    log_store::{Intent, StoreError},
};
use pogo_core::{
    membership::{DumpCursor, DumpPage, MembershipError, rows::RowResponse},
    record::Key,
};
use tokio::time::timeout;

use super::{Session, homes, reads};
use crate::{
    connection::Connection,
    error::{broken, classify},
    requests::Shared,
    socket::{Request, Socket},
    values::{Argument, Reply},
};

/// An open transaction blocks vacuum, so the server ends it if this member stalls.
const BEGIN: &str = "BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY; \
    SET LOCAL idle_in_transaction_session_timeout = '30s'; SET LOCAL lock_timeout = '2s'; \
    SET LOCAL enable_seqscan = off; SET LOCAL enable_bitmapscan = off; SET LOCAL jit = off";
const TIMEOUT: Duration = Duration::from_secs(10);
const PAGE_ITEMS: i64 = 2_000;
const PAGE_BYTES: i64 = 1 << 20;

struct Transaction {
    socket: Socket,
    connection: Arc<Connection>,
    link: ConnectionId,
}

/// The last item that has been read.
enum After {
    Record(Vec<u8>),
    Row(String),
}

struct Position {
    /// A panic leaves the transaction as it was, because it only reads.
    transaction: AssertUnwindSafe<Arc<Transaction>>,
    after: After,
}

/// Implements `SessionRequests::dump_with_rows`.
pub(crate) async fn dump_page(
    shared: &Shared,
    cursor: Option<&DumpCursor>,
) -> Result<Option<DumpPage>, MembershipError> {
    let page = if let Some(cursor) = cursor {
        let Some(Position { transaction, after }) = cursor.position() else { return Ok(None) };
        Arc::clone(transaction).next_page(shared, after).await
    } else if homes::decide(shared, &[]).await? == RowResponse::Homes(Vec::new()) {
        return Ok(None);
    } else {
        let (connection, link) = shared.link.connection()?;
        Transaction::begin(shared, connection, link).await
    };

    page.map(Some).map_err(|failure| failure.into_error(Intent::Read))
}

impl Transaction {
    /// Returns the first page, which has the homes.
    async fn begin(
        shared: &Shared,
        connection: Arc<Connection>,
        link: ConnectionId,
    ) -> Result<DumpPage, StoreError> {
        let socket = Box::pin(connection.control.private_socket()).await?;
        let transaction = Arc::new(Self { socket, connection, link });

        transaction.run(shared, Request::Script(BEGIN)).await?;
        transaction.check(shared).await?;
        let homes = homes::parse(&transaction.select(shared, "dump_homes_v2", &[]).await?)?;

        let mut page =
            DumpPage::new(Vec::new(), Some(transaction.cursor(After::Record(Vec::new()))));
        page.homes = homes;
        Ok(page)
    }

    /// Makes the checks with which every other request begins. The new socket may lead to another server, such as a standby.
    async fn check(&self, shared: &Shared) -> Result<(), StoreError> {
        let query = format!("SELECT \"{}\".check_request_v3($1)", shared.store.config.schema);
        self.run(shared, Request::Statement(&query, &[&self.connection.server])).await.map(drop)
    }

    async fn next_page(
        self: Arc<Self>,
        shared: &Shared,
        after: &After,
    ) -> Result<DumpPage, StoreError> {
        match after {
            After::Record(key) => self.records_after(shared, key).await,
            After::Row(id) => self.rows_after(shared, id).await,
        }
    }

    async fn records_after(
        self: Arc<Self>,
        shared: &Shared,
        key: &[u8],
    ) -> Result<DumpPage, StoreError> {
        let arguments: &[&dyn Argument] = &[&Some(key), &PAGE_ITEMS, &PAGE_BYTES];
        let reply = self.select(shared, "dump_records_v2", arguments).await?;
        let keys: Vec<&[u8]> = reply.get("keys")?;
        let values: Vec<&[u8]> = reply.get("out_values")?;

        let next =
            keys.last().map_or(After::Row(String::new()), |last| After::Record(last.to_vec()));
        let records = keys.into_iter().zip(values);
        let records = records
            .map(|(key, value)| (Key::new(String::from_utf8_lossy(key)), decode(key, value)));
        Ok(DumpPage::new(records.collect(), Some(self.cursor(next))))
    }

    async fn rows_after(
        self: Arc<Self>,
        shared: &Shared,
        id: &str,
    ) -> Result<DumpPage, StoreError> {
        let reply = self.select(shared, "dump_rows_v2", &[&id, &PAGE_ITEMS, &PAGE_BYTES]).await?;
        let rows = reads::rows(&reply)?;

        let Some((last, _)) = rows.last() else {
            self.finish(shared).await?;
            return Ok(DumpPage::new(Vec::new(), None));
        };

        let mut page =
            DumpPage::new(Vec::new(), Some(self.cursor(After::Row(last.id.to_string()))));
        page.rows = rows;
        Ok(page)
    }

    async fn finish(&self, shared: &Shared) -> Result<(), StoreError> {
        self.run(shared, Request::Script("COMMIT")).await?;

        let session = Session::new(shared, &self.connection, self.link);
        session.call(&self.connection.rows.scans, "confirm_dump_v2", &[]).await.map(drop)
    }

    fn cursor(self: Arc<Self>, after: After) -> DumpCursor {
        DumpCursor::new(Position { transaction: AssertUnwindSafe(self), after })
    }

    /// Calls a function whose first argument is the scope.
    async fn select(
        &self,
        shared: &Shared,
        function: &str,
        arguments: &[&dyn Argument],
    ) -> Result<Reply, StoreError> {
        let scope: &[&dyn Argument] = &[&self.connection.scope];
        let arguments = [scope, arguments].concat();

        let schema = &shared.store.config.schema;
        let parameters: Vec<_> = (1..=arguments.len()).map(|number| format!("${number}")).collect();
        let query = format!("SELECT * FROM \"{schema}\".{function}({})", parameters.join(", "));
        self.run(shared, Request::Statement(&query, &arguments)).await
    }

    async fn run(&self, shared: &Shared, request: Request<'_>) -> Result<Reply, StoreError> {
        match timeout(TIMEOUT, self.socket.run(request)).await {
            Ok(reply) => reply.map_err(|error| classify(&error, &shared.store.config)),
            Err(_late) => Err(broken(format!("no response to a dump within {TIMEOUT:?}"))),
        }
    }
}
