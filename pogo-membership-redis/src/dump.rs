//! Reads all shared records as of one instant, for an exact snapshot.
//!
//! Redis cannot read at a past revision. Each page therefore scans some records, and then rereads those that the log names.
//! After the scan, the first script that reaches the end of the log is the instant: every record was last read after its
//! last change.

use std::sync::{
    Arc, Mutex, Weak,
    atomic::{AtomicI64, Ordering},
};

use pogo_core::{
    membership::{DumpCursor, DumpPage, MembershipError},
    record::{Key, Record},
    store::{ConnectionId, PageSize, lock},
};
use redis::cmd;

use crate::{
    error::{Failure, Intent, unavailable},
    records::record,
    reply::{Reply, pairs},
    scripts::REREAD,
    session::Shared,
};

/// The most records per scan, which limits how long the server is blocked.
const MAX_RECORDS: usize = 2_000;
/// The most pages after the scan. More would mean that records change faster than they can be read.
const MAX_REREADS: usize = 64;
/// The expected size of a reply in bytes, which sends it over the connection for large requests.
const PAGE_BYTES: usize = 1024 * 1024;

type Records = Vec<(Key, Option<Record>)>;

/// The log positions of a session's dumps. Its renewals report the lowest, so that only the log's limits trim later entries.
#[derive(Debug, Default)]
pub(crate) struct DumpPositions(Mutex<Vec<Weak<AtomicI64>>>);

impl DumpPositions {
    /// Registers a position, until the result is dropped.
    fn add(&self, entry: i64) -> Arc<AtomicI64> {
        let position = Arc::new(AtomicI64::new(entry));
        lock(&self.0).push(Arc::downgrade(&position));
        position
    }

    /// Returns the lowest of `entry` and the positions.
    pub(crate) fn lowest(&self, entry: i64) -> i64 {
        let mut positions = lock(&self.0);
        positions.retain(|it| it.strong_count() > 0);
        let entries = positions.iter().filter_map(Weak::upgrade);
        entries.map(|it| it.load(Ordering::Relaxed)).fold(entry, i64::min)
    }
}

#[derive(Clone)]
struct Position {
    /// Another connection may lead to another server, on which the cursor and the log mean something else.
    link: ConnectionId,
    /// The cursor of `HSCAN`, or `None` after the scan.
    scan: Option<String>,
    size: PageSize,
    /// The last log entry whose records have been reread, or -1 before the first script.
    entry: i64,
    /// The number of fields of the next entry that have been reread.
    fields: i64,
    rereads: usize,
    reported: Arc<AtomicI64>,
}

pub(crate) async fn page(
    shared: &Shared,
    cursor: Option<DumpCursor>,
) -> Result<DumpPage, MembershipError> {
    let reconnected = || unavailable("this member reconnected during the read");
    let mut position = match cursor {
        None => Position::begin(shared).await?,
        Some(cursor) => cursor.position::<Position>().cloned().ok_or_else(reconnected)?,
    };
    let mut records = Vec::new();
    position.scan(shared, &mut records).await?;
    let behind = position.reread(shared, &mut records).await?;
    if shared.link.connection()?.1 != position.link {
        return Err(reconnected());
    }
    if position.scan.is_none() {
        if behind == 0 {
            return Ok(DumpPage::new(records, None));
        }
        position.rereads += 1;
        if position.rereads > MAX_REREADS {
            return Err(unavailable("the records change faster than they can be read"));
        }
    }
    Ok(DumpPage::new(records, Some(DumpCursor::new(position))))
}

impl Position {
    async fn begin(shared: &Shared) -> Result<Self, MembershipError> {
        let known = lock(&shared.memory).known.revision;
        let mut position = Self {
            link: shared.link.connection()?.1,
            scan: Some("0".to_owned()),
            size: PageSize::up_to(MAX_RECORDS),
            entry: -1,
            fields: 0,
            rereads: 0,
            reported: shared.dumps.add(known),
        };
        position.reread(shared, &mut Vec::new()).await?;
        Ok(position)
    }

    async fn scan(
        &mut self,
        shared: &Shared,
        records: &mut Records,
    ) -> Result<(), MembershipError> {
        let Some(cursor) = &self.scan else { return Ok(()) };
        let mut command = cmd("HSCAN");
        command.arg(shared.keys.shared()).arg(cursor).arg("COUNT").arg(self.size.get());
        let mut reply = Reply::of(shared.query(&command, PAGE_BYTES).await?).map_err(unexpected)?;
        self.scan = reply.text().map_err(unexpected)?.filter(|it| it != "0");
        let found = pairs(reply.next().unwrap_or_default()).map_err(unexpected)?;
        self.size.adapt(found.len(), found.iter().map(|(_, value)| value.len()).sum());
        records.extend(found.iter().map(|(key, value)| item(key, Some(value))));
        Ok(())
    }

    /// Returns the number of log entries that remain.
    async fn reread(
        &mut self,
        shared: &Shared,
        records: &mut Records,
    ) -> Result<i64, MembershipError> {
        let arguments = [self.entry, self.fields].map(|it| it.to_string().into_bytes());
        let mut reply = shared.run(&REREAD, arguments, PAGE_BYTES, Intent::Read).await?;
        self.entry = reply.number().map_err(unexpected)?;
        self.fields = reply.number().map_err(unexpected)?;
        let behind = reply.number().map_err(unexpected)?;
        if behind < 0 {
            return Err(unavailable("the log was trimmed during the read"));
        }
        self.reported.store(self.entry, Ordering::Relaxed);
        while let Some(key) = reply.bytes().map_err(unexpected)? {
            records.push(item(&key, reply.bytes().map_err(unexpected)?.as_deref()));
        }
        Ok(behind)
    }
}

fn item(key: &[u8], value: Option<&[u8]>) -> (Key, Option<Record>) {
    let key = Key::new(String::from_utf8_lossy(key));
    let record = value.and_then(|it| record(&key, it)).map(|(_, record)| record);
    (key, record)
}

fn unexpected(failure: Failure) -> MembershipError {
    failure.into_error(Intent::Read)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dump_holds_back_the_log_until_it_is_dropped() {
        let positions = DumpPositions::default();
        let position = positions.add(3);
        assert_eq!(positions.lowest(9), 3);
        drop(position);
        assert_eq!(positions.lowest(9), 9);
    }
}
