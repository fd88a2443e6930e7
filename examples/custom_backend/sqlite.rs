//! The four requests, with `rusqlite`. To use another database, replace this file.

use std::{
    error::Error,
    path::Path,
    sync::{Arc, Mutex, PoisonError},
};

use async_trait::async_trait;
use rusqlite::{
    Connection, OptionalExtension,
    TransactionBehavior::{self, Deferred, Immediate},
};
use tokio::task::spawn_blocking;

use super::store::{Commit, Result, Revision, Row, Store, ambiguous, unavailable};

/// The number of log entries to keep. A member that falls further behind reads a snapshot.
const LOG_ENTRIES: Revision = 1_000;

const SCHEMA: &str = "
    PRAGMA journal_mode = WAL;
    PRAGMA synchronous = FULL;
    CREATE TABLE IF NOT EXISTS items (scope, key, revision, value, PRIMARY KEY (scope, key));
    CREATE TABLE IF NOT EXISTS log (scope, revision, entry, PRIMARY KEY (scope, revision));";
const GET: &str = "SELECT revision, value FROM items WHERE scope = ?1 AND key = ?2";
/// No UTF-8 string contains the byte FF, so the range has exactly the keys with the prefix.
const LIST: &str = "SELECT revision, value, key FROM items
    WHERE scope = ?1 AND key >= ?2 AND key < ?2 || x'FF' ORDER BY key";
const SET: &str = "REPLACE INTO items VALUES (?1, ?2, ?3, ?4)";
const DELETE: &str = "DELETE FROM items WHERE scope = ?1 AND key = ?2";
const LATEST: &str = "SELECT coalesce(max(revision), 0) FROM log WHERE scope = ?1";
const LOG: &str = "SELECT revision, entry FROM log WHERE scope = ?1 AND revision > ?2 ORDER BY 1";
const APPEND: &str = "INSERT INTO log VALUES (?1, ?2, ?3)";
const TRIM: &str = "DELETE FROM log WHERE scope = ?1 AND revision <= ?2";

#[derive(Debug)]
pub(crate) struct Sqlite(Arc<Mutex<Connection>>);

impl Sqlite {
    pub(crate) fn open(path: &Path) -> rusqlite::Result<Self> {
        let connection = Connection::open(path)?;
        connection.execute_batch(SCHEMA)?;
        Ok(Self(Arc::new(Mutex::new(connection))))
    }

    /// Runs `request` in one transaction, on a thread that may block.
    async fn run<T: Send + 'static>(
        &self,
        scope: &str,
        locking: TransactionBehavior,
        request: impl FnOnce(&Connection, &str) -> rusqlite::Result<T> + Send + 'static,
    ) -> Result<T, Box<dyn Error + Send + Sync>> {
        let connection = Arc::clone(&self.0);
        let scope = scope.to_owned();

        let task = spawn_blocking(move || {
            let mut connection = connection.lock().unwrap_or_else(PoisonError::into_inner);
            let transaction = connection.transaction_with_behavior(locking)?;
            let response = request(&transaction, &scope)?;
            transaction.commit().map(|()| response)
        });
        Ok(task.await??)
    }
}

#[async_trait]
impl Store for Sqlite {
    async fn get(&self, scope: &str, keys: Vec<String>) -> Result<Vec<Option<Row>>> {
        let request = self.run(scope, Deferred, move |db, scope| {
            let mut get = db.prepare(GET)?;
            keys.iter().map(|key| get.query_row((scope, key), row).optional()).collect()
        });
        request.await.map_err(unavailable)
    }

    async fn list(&self, scope: &str, prefix: &str) -> Result<(Revision, Vec<(String, Row)>)> {
        let prefix = prefix.to_owned();
        let request = self.run(scope, Deferred, move |db, scope| {
            let mut list = db.prepare(LIST)?;
            let rows =
                list.query_map((scope, prefix), |columns| Ok((columns.get(2)?, row(columns)?)))?;
            Ok((latest(db, scope)?, rows.collect::<Result<_, _>>()?))
        });
        request.await.map_err(unavailable)
    }

    async fn commit(&self, scope: &str, commit: Commit) -> Result<Option<Revision>> {
        let request = self.run(scope, Immediate, move |db, scope| {
            for (key, expected) in commit.checks {
                let current: Option<Revision> =
                    db.query_row(GET, (scope, key), |columns| columns.get(0)).optional()?;
                if current != expected {
                    return Ok(None);
                }
            }

            let revision = latest(db, scope)? + 1;
            for (key, value) in commit.writes {
                match value {
                    Some(value) => db.execute(SET, (scope, key, revision, value))?,
                    None => db.execute(DELETE, (scope, key))?,
                };
            }

            db.execute(APPEND, (scope, revision, commit.entry))?;
            db.execute(TRIM, (scope, revision - LOG_ENTRIES))?;
            Ok(Some(revision))
        });
        request.await.map_err(ambiguous)
    }

    async fn log(&self, scope: &str, after: Revision) -> Result<Vec<Row>> {
        let request = self.run(scope, Deferred, move |db, scope| {
            db.prepare(LOG)?.query_map((scope, after), row)?.collect()
        });
        request.await.map_err(unavailable)
    }
}

fn latest(db: &Connection, scope: &str) -> rusqlite::Result<Revision> {
    db.query_row(LATEST, [scope], |columns| columns.get(0))
}

fn row(columns: &rusqlite::Row<'_>) -> rusqlite::Result<Row> {
    Ok(Row { revision: columns.get(0)?, value: columns.get(1)? })
}
