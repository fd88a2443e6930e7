//! A database table that rejects writes with a stale fencing token.
//!
//! A lease alone cannot guarantee a single writer, because a process can be paused between checking
//! its lease and writing. Each write therefore checks and raises the highest known token in the
//! same transaction.

use std::{path::Path, time::Duration};

use pogo::FencingToken;
use rusqlite::{Connection, TransactionBehavior, params};

/// A connection to the ledger database.
pub(crate) struct Ledger(Connection);

/// The result of a write.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Written {
    Entry(i64),
    /// Rejected, because a writer with a higher token has already written.
    Stale,
}

impl Ledger {
    pub(crate) fn open(file: &Path) -> rusqlite::Result<Self> {
        let connection = Connection::open(file)?;
        connection.busy_timeout(Duration::from_secs(30))?;
        connection.execute_batch(
            "CREATE TABLE IF NOT EXISTS fence (one INTEGER PRIMARY KEY CHECK (one = 1), token INTEGER NOT NULL);
             INSERT OR IGNORE INTO fence VALUES (1, 0);
             CREATE TABLE IF NOT EXISTS entries (number INTEGER PRIMARY KEY, token INTEGER NOT NULL, writer TEXT NOT NULL);",
        )?;
        Ok(Self(connection))
    }

    /// Appends an entry, unless the ledger has seen a higher token.
    pub(crate) fn write(&mut self, token: FencingToken, writer: &str) -> rusqlite::Result<Written> {
        let token = token.get().cast_signed();
        let transaction = self.0.transaction_with_behavior(TransactionBehavior::Immediate)?;

        let updated_rows =
            transaction.execute("UPDATE fence SET token = ?1 WHERE token <= ?1", params![token])?;
        if updated_rows == 0 {
            return Ok(Written::Stale);
        }

        transaction.execute(
            "INSERT INTO entries (token, writer) VALUES (?1, ?2)",
            params![token, writer],
        )?;
        let number = transaction.last_insert_rowid();
        transaction.commit()?;
        Ok(Written::Entry(number))
    }

    /// Returns whether any entry was written with `token`.
    pub(crate) fn has_entry_of(&self, token: FencingToken) -> rusqlite::Result<bool> {
        let query = "SELECT EXISTS (SELECT 1 FROM entries WHERE token = ?1)";
        self.0.query_row(query, params![token.get().cast_signed()], |row| row.get(0))
    }

    /// Returns whether the entries' tokens never decrease.
    pub(crate) fn is_in_order(&self) -> rusqlite::Result<bool> {
        let query = "SELECT count(*) FROM entries a JOIN entries b ON b.number = a.number + 1 WHERE b.token < a.token";
        let decreases: i64 = self.0.query_row(query, [], |row| row.get(0))?;
        Ok(decreases == 0)
    }
}
