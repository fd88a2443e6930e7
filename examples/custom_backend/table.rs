//! The keys and values of one scope, and transactions on them.

use std::{collections::BTreeMap, sync::Arc};

use pogo::backend::{
    id::{MemberId, MemberName},
    membership::{DownReason, MemberInfo, OwnedUpdate},
    record::{Key, Record},
};
use serde::{Deserialize, Serialize};

use super::store::{Commit, Result, Revision, Row, Store, unavailable};

/// Holds a `MemberId` for each claim. The row's revision is the fencing token.
pub(crate) const CLAIMS: &str = "claim/";
/// Holds the last `Incarnation` of each name.
pub(crate) const INCARNATIONS: &str = "incarnation/";
/// Holds a `MemberInfo` for each session. Rewriting the row renews the lease.
pub(crate) const MEMBERS: &str = "member/";
/// Holds a `(MemberId, OwnedUpdate)` for each owned record.
pub(crate) const OWNED: &str = "owned/";
/// Holds a `Record` for each shared record.
pub(crate) const RECORDS: &str = "record/";

pub(crate) fn member_key(name: &MemberName) -> String {
    format!("{MEMBERS}{name}")
}

pub(crate) fn owned_prefix(owner: &MemberId) -> String {
    format!("{OWNED}{:x}/{}/", owner.boot.bits(), owner.incarnation)
}

pub(crate) fn prefixed(prefix: &str, key: &Key) -> String {
    format!("{prefix}{}", key.as_str())
}

/// A part of a log entry, from which the feed makes one event.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Change {
    Up(MemberInfo),
    Down(MemberId, DownReason),
    Owned(MemberId, Vec<OwnedUpdate>),
    Shared(Key, Record),
    Collected(Key),
    ClaimFree(Key),
}

/// The part of a store that belongs to one cluster and scope.
#[derive(Debug, Clone)]
pub(crate) struct Table {
    pub(crate) store: Arc<dyn Store>,
    pub(crate) scope: String,
}

/// An optimistic transaction, which commits only if the rows that it has read are unchanged.
#[derive(Debug)]
pub(crate) struct Transaction {
    read: BTreeMap<String, Option<Row>>,
    written: BTreeMap<String, Option<Vec<u8>>>,
    changes: Vec<Change>,
}

impl Table {
    /// Reads `keys`. The transaction can get only these, but can write any key.
    pub(crate) async fn begin(&self, keys: Vec<String>) -> Result<Transaction> {
        let rows = self.store.get(&self.scope, keys.clone()).await?;
        let read = keys.into_iter().zip(rows).collect();
        Ok(Transaction { read, written: BTreeMap::new(), changes: Vec::new() })
    }

    /// Returns the revision of the commit, or `None` after a conflict.
    pub(crate) async fn commit(&self, transaction: Transaction) -> Result<Option<Revision>> {
        let Transaction { read, written, changes } = transaction;
        let checks = read.into_iter().map(|(key, row)| (key, row.map(|row| row.revision)));
        let commit = Commit {
            checks: checks.collect(),
            writes: written.into_iter().collect(),
            entry: encode(&changes)?,
        };
        self.store.commit(&self.scope, commit).await
    }

    /// Returns the rows under `prefix`, each with the rest of its key.
    pub(crate) async fn list(&self, prefix: &str) -> Result<Vec<(Key, Row)>> {
        let (_, rows) = self.store.list(&self.scope, prefix).await?;
        let strip = |(key, row): (String, Row)| Some((Key::new(key.strip_prefix(prefix)?), row));
        Ok(rows.into_iter().filter_map(strip).collect())
    }
}

impl Transaction {
    pub(crate) fn get<'a, T: Deserialize<'a>>(&'a self, key: &str) -> Result<Option<T>> {
        // A transaction reads its own writes.
        let value = match self.written.get(key) {
            Some(value) => value.as_ref(),
            None => self.row(key).map(|row| &row.value),
        };
        value.map(|value| decode(value)).transpose()
    }

    /// Returns the revision that the key had when the transaction began.
    pub(crate) fn revision(&self, key: &str) -> Option<Revision> {
        self.row(key).map(|row| row.revision)
    }

    pub(crate) fn set(&mut self, key: &str, value: &impl Serialize) -> Result<()> {
        self.written.insert(key.to_owned(), Some(encode(value)?));
        Ok(())
    }

    pub(crate) fn delete(&mut self, key: &str) {
        self.written.insert(key.to_owned(), None);
    }

    pub(crate) fn log(&mut self, change: Change) {
        self.changes.push(change);
    }

    fn row(&self, key: &str) -> Option<&Row> {
        self.read.get(key)?.as_ref()
    }
}

fn encode(value: &impl Serialize) -> Result<Vec<u8>> {
    postcard::to_vec(value).map_err(unavailable)
}

pub(crate) fn decode<'a, T: Deserialize<'a>>(bytes: &'a [u8]) -> Result<T> {
    postcard::from_bytes(bytes).map_err(unavailable)
}
