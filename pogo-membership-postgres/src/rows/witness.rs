//! Detects a loss of rows that has left the log intact (R51).

use std::{collections::VecDeque, sync::Mutex};

use pogo_backend::store::{lock, log_store::StoreError};
use pogo_core::mutant::is_mutated;

use crate::{connection::Connection, values::Reply};

/// A server loses its latest commits first. Several are remembered, because the lanes can deliver their replies in any order.
const REMEMBERED: usize = 4;

/// The latest commits of rows that a supervisor knows to be stored, each as a counter and its value. They outlast its session.
#[derive(Debug, Default)]
pub(crate) struct RowWitnesses(Mutex<VecDeque<(String, i64)>>);

impl RowWitnesses {
    /// Remembers the commit in a reply of `commit_rows_v3`, if that has written a row.
    pub(super) fn note(&self, reply: &Reply) -> Result<(), StoreError> {
        let counter: Option<String> = reply.get("out_counter")?;
        let Some(witness) = counter.zip(reply.get("out_commits")?) else { return Ok(()) };

        let mut witnesses = lock(&self.0);
        witnesses.truncate(REMEMBERED - 1);
        witnesses.push_front(witness);
        Ok(())
    }

    /// Forgets the commits of earlier sessions, once a join has checked them.
    pub(crate) fn clear(&self) {
        lock(&self.0).clear();
    }

    /// Returns whether the server lacks one of the commits.
    pub(crate) async fn are_lost(&self, connection: &Connection) -> Result<bool, StoreError> {
        let (counters, commits): (Vec<_>, Vec<_>) = lock(&self.0).iter().cloned().unzip();
        if counters.is_empty() || is_mutated("rows have no witness") {
            return Ok(false);
        }

        let counters: Vec<_> = counters.iter().map(String::as_str).collect();
        let reply = connection
            .call(&connection.control, "lacks_commits_v3", &[&counters, &commits])
            .await?;
        reply.get("lacks_commits")
    }
}
