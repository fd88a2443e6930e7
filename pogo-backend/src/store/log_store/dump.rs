//! Reads all shared records as of one instant, for an exact snapshot.
//!
//! The store cannot read at a past revision. Each page therefore scans some records, and then rereads those that the log
//! names. After the scan, the first request that reaches the end of the log is the instant: every record was last read after
//! its last change.

use std::sync::{
    Arc, Mutex, Weak,
    atomic::{AtomicI64, Ordering},
};

use pogo_core::{
    membership::{DumpCursor, DumpPage, MembershipError},
    record::{Key, Record},
};

use super::{SessionRequests, Shared, error::unavailable};
use crate::store::{BatchSize, ConnectionId, PageSize, lock};

/// The most records per scan, which limits how long the server is blocked.
pub(super) const MAX_RECORDS: usize = 2_000;
/// The most pages after the scan. More would mean that records change faster than they can be read.
const MAX_REREADS: usize = 64;

/// Some records of a scan.
#[derive(Debug)]
pub struct DumpScan {
    pub records: Vec<(Key, Option<Record>)>,
    /// The cursor of the next page, unless this is the last.
    pub next: Option<Vec<u8>>,
    /// The size of the stored values.
    pub bytes: usize,
}

/// How much of the log a dump has processed.
#[derive(Debug, Clone, Copy)]
pub struct LogPosition {
    /// The last entry whose records have been reread.
    pub entry: i64,
    /// The number of fields of the next entry that have been reread.
    pub fields: i64,
}

/// The current values of records that have changed during a dump.
#[derive(Debug)]
pub struct Reread {
    pub records: Vec<(Key, Option<Record>)>,
    pub position: LogPosition,
    /// Whether `position` is the end of the log.
    pub is_complete: bool,
}

/// The log positions of a session's dumps. Its renewals report the lowest, so that only the log's limits trim later entries.
#[derive(Debug, Default)]
pub(super) struct DumpPositions(Mutex<Vec<Weak<AtomicI64>>>);

impl DumpPositions {
    /// Registers a position, until the result is dropped.
    fn add(&self, entry: i64) -> Arc<AtomicI64> {
        let position = Arc::new(AtomicI64::new(entry));
        lock(&self.0).push(Arc::downgrade(&position));
        position
    }

    /// Returns the lowest of `entry` and the positions.
    pub(super) fn lowest(&self, entry: i64) -> i64 {
        let mut positions = lock(&self.0);
        positions.retain(|position| position.strong_count() > 0);

        let entries = positions.iter().filter_map(Weak::upgrade);
        entries.map(|position| position.load(Ordering::Relaxed)).fold(entry, i64::min)
    }
}

#[derive(Clone)]
struct Position {
    /// Another connection may lead to another server, on which the cursor and the log mean something else.
    link: ConnectionId,
    cursor: Option<Vec<u8>>,
    is_scanned: bool,
    size: PageSize,
    log: Option<LogPosition>,
    rereads: usize,
    reported: Arc<AtomicI64>,
}

pub(super) async fn page<S: SessionRequests>(
    shared: &Shared<S>,
    cursor: Option<DumpCursor>,
) -> Result<DumpPage, MembershipError> {
    let reconnected = || unavailable(S::NAME, "this member reconnected during the read");
    let mut position = match cursor {
        None => Position::begin(shared).await?,
        Some(cursor) => cursor.position::<Position>().cloned().ok_or_else(reconnected)?,
    };

    let mut records = Vec::new();
    if !position.is_scanned {
        let limit = &shared.limits.dump_pages;
        let size = BatchSize::items(position.size.get().min(limit.get().items));
        let scan = S::scan(shared, position.cursor.as_deref(), size.items);
        let scan = limit.measure(size, scan).await?;

        position.size.adapt(scan.records.len(), scan.bytes);
        position.is_scanned = scan.next.is_none();
        position.cursor = scan.next;
        records = scan.records;
    }

    let reread = position.reread(shared).await?;
    records.extend(reread.records);

    if shared.link.connection()?.1 != position.link {
        return Err(reconnected());
    }

    if position.is_scanned {
        if reread.is_complete {
            return Ok(DumpPage::new(records, None));
        }
        position.rereads += 1;
        if position.rereads > MAX_REREADS {
            return Err(unavailable(S::NAME, "the records change faster than they can be read"));
        }
    }

    Ok(DumpPage::new(records, Some(DumpCursor::new(position))))
}

impl Position {
    async fn begin<S: SessionRequests>(shared: &Shared<S>) -> Result<Self, MembershipError> {
        let known = lock(&shared.memory).known.revision;
        let mut position = Self {
            link: shared.link.connection()?.1,
            cursor: None,
            is_scanned: false,
            size: PageSize::up_to(MAX_RECORDS),
            log: None,
            rereads: 0,
            reported: shared.dumps.add(known),
        };

        position.reread(shared).await?;
        Ok(position)
    }

    async fn reread<S: SessionRequests>(
        &mut self,
        shared: &Shared<S>,
    ) -> Result<Reread, MembershipError> {
        let Some(reread) = S::reread(shared, self.log).await? else {
            return Err(unavailable(S::NAME, "the log was trimmed during the read"));
        };

        self.log = Some(reread.position);
        self.reported.store(reread.position.entry, Ordering::Relaxed);
        Ok(reread)
    }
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
