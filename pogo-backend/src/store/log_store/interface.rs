//! The requests that a store with a numbered log must provide.

use std::{fmt::Debug, sync::Arc, time::Duration};

use async_trait::async_trait;
use futures_util::future::BoxFuture;
use pogo_core::{
    id::{MemberId, MemberName},
    membership::{
        DumpCursor, DumpPage, ExpelOutcome, MembershipError, Storage,
        rows::{RowRequest, RowResponse},
    },
    record::{Key, Record, Stamp},
};
use tracing::Level;

use super::{
    Caller, DumpScan, Entry, Evidence, Heartbeat, LogPosition, NameAction, NameState, Reread,
    SegmentWrite, Shared, SnapshotPage, StoreError, StoredClaim,
};
use crate::store::{ConnectionId, KnownState, Segment, StoredRecord, Write, random_u64};

/// A message that the backend logs under its own `tracing` target.
#[derive(Debug, Clone, Copy)]
pub struct LogLine<'a> {
    pub level: Level,
    pub member: &'a MemberId,
    pub message: &'a str,
    pub reason: Option<&'a str>,
}

/// One scope of a store. These requests need no session, and each is atomic.
#[async_trait]
pub trait LogStore: Debug + Send + Sync + Sized + 'static {
    /// A connection to the primary.
    type Connection: Debug + Send + Sync;
    type Reader: LogReader;

    /// The backend's name.
    const NAME: &'static str;
    /// The cause and the remedy that members report while the store is full.
    const FULL: &'static str;

    fn log(line: LogLine<'_>);

    /// Returns the duration of this member's lease.
    fn ttl(&self) -> Duration;

    /// Returns whether the operator has declared the store new.
    fn is_new(&self) -> bool;

    /// Returns whether sharded kinds keep running after a loss of their latest writes.
    fn accepts_lost_rows(&self) -> bool {
        false
    }

    /// Returns whether the session must track the total size of the shared records.
    fn tracks_size(&self) -> bool {
        false
    }

    /// Returns a random number for a generation or for jitter. A simulated store derives it from its seed.
    fn random_u64(&self) -> Result<u64, MembershipError> {
        random_u64(Self::NAME)
    }

    /// Connects to the primary. `tries` counts the attempts to replace the connection `failed`.
    async fn connect(
        &self,
        failed: Option<&Self::Connection>,
        tries: u32,
    ) -> Result<Self::Connection, MembershipError>;

    /// Returns whether a new connection is known to lead to the same server process as the session's previous one.
    fn is_same_server(&self, _connection: &Self::Connection) -> bool {
        false
    }

    /// Opens another connection to the same server, so that long reads delay no other request.
    async fn open_reader(&self, beside: &Arc<Self::Connection>)
    -> Result<Self::Reader, StoreError>;

    /// Waits until the replicas have all earlier writes, unless each request does that. This may block the connection.
    async fn replicate(&self, _connection: &Self::Connection) -> Result<(), StoreError> {
        Ok(())
    }

    /// Reads the store generation, and looks for the writes in `known`. The key of its own witness is the member's name.
    async fn read_generation(
        &self,
        connection: &Self::Connection,
        known: &KnownState,
    ) -> Result<Evidence, StoreError>;

    /// Notes that the server has every write of `session`, which is the previous one of a process that joins again (R51).
    async fn confirm_writes(
        &self,
        _connection: &Self::Connection,
        _session: &MemberId,
    ) -> Result<(), StoreError> {
        Ok(())
    }

    /// Reads one shared record, before the member has a session.
    async fn read_record(
        &self,
        connection: &Self::Connection,
        key: &Key,
    ) -> Result<Option<Record>, StoreError>;

    /// Replaces the generation record, and blocks all claims for `pause`. Fails with `Conflict` unless it was `expected`.
    async fn set_generation(
        &self,
        connection: &Self::Connection,
        expected: Vec<u8>,
        next: Vec<u8>,
        pause: Duration,
    ) -> Result<(), StoreError>;

    /// Applies `action`, and returns the state of a member name.
    async fn look_up(
        &self,
        connection: &Self::Connection,
        name: &MemberName,
        action: NameAction<'_>,
    ) -> Result<NameState, StoreError>;

    /// Registers a member with a lease, and returns the log entry. Fails with `Conflict` if its name is in use.
    async fn register(
        &self,
        connection: &Self::Connection,
        caller: &Caller<'_>,
        registration: Vec<u8>,
    ) -> Result<i64, StoreError>;

    /// Renews a lease on any connection. The member needs the log from the entry `read_up_to` on, or else all of it.
    async fn renew(
        &self,
        connection: &Self::Connection,
        caller: &Caller<'_>,
        read_up_to: Option<i64>,
    ) -> Result<Heartbeat, StoreError>;

    /// Raises the caller's hold counter to at least `counter`, and returns the stored one. Like a renewal, this request
    /// works on any connection and on a full store, and does not queue behind records.
    async fn raise_hold(
        &self,
        connection: &Self::Connection,
        caller: &Caller<'_>,
        counter: u64,
    ) -> Result<u64, StoreError>;
}

/// A connection that reads snapshots and the log.
#[async_trait]
pub trait LogReader: Send + Sync {
    /// Returns the number of the newest log entry, and the members' registrations as of that entry or later.
    async fn members(&self) -> Result<(i64, Vec<Vec<u8>>), StoreError>;

    /// Returns a member's log of owned records, in write order.
    async fn segments(&self, member: &MemberId) -> Result<Vec<Segment>, StoreError>;

    /// Returns about `limit` shared records. The first page has no cursor.
    async fn scan(&self, cursor: Option<Vec<u8>>, limit: usize)
    -> Result<SnapshotPage, StoreError>;

    /// Returns the encoded generation record, which is empty if there is none.
    async fn generation(&self) -> Result<Vec<u8>, StoreError>;

    /// Returns up to `limit` of the entries after the entry `after`.
    async fn entries(&self, after: i64, limit: usize) -> Result<Vec<Entry>, StoreError>;

    /// Like [`entries`](Self::entries), but may wait a while for new ones. The feed calls this in a loop.
    async fn next_entries(&mut self, after: i64, limit: usize) -> Result<Vec<Entry>, StoreError>;
}

/// The requests of a session. A write must fail unless its [`Caller`] is current.
///
/// Pass each error to [`Shared::failed`], and the log entry of each write to [`Shared::note_written`].
#[async_trait]
pub trait SessionRequests: LogStore {
    /// Whether the store implements [`rows`](Self::rows).
    const HAS_ROWS: bool = false;

    /// Implements [`Rows::execute`](pogo_core::membership::rows::Rows::execute).
    async fn rows(
        _shared: &Shared<Self>,
        _request: RowRequest,
    ) -> Result<RowResponse, MembershipError> {
        Err(MembershipError::Unsupported { backend: Self::NAME, what: "sharded entities" })
    }

    /// Returns a page of a dump that has the rows too. Returns `None` if the scope has no rows, or if `cursor` belongs to
    /// a dump without them.
    async fn dump_with_rows(
        _shared: &Shared<Self>,
        _cursor: Option<&DumpCursor>,
    ) -> Result<Option<DumpPage>, MembershipError> {
        Ok(None)
    }

    /// Makes `link` the member's connection, which fences the writes of older ones.
    async fn resume(
        shared: &Shared<Self>,
        connection: &Self::Connection,
        link: ConnectionId,
    ) -> Result<(), StoreError>;

    /// Does the backend's background work, until `connection` must be replaced.
    async fn watch(shared: &Shared<Self>, connection: &Self::Connection) -> StoreError;

    /// Returns whether a store that was full accepts new records again.
    async fn has_space(shared: &Shared<Self>, connection: &Self::Connection) -> bool;

    fn storage(_shared: &Shared<Self>) -> Option<Storage> {
        None
    }

    /// Like [`LogStore::replicate`], but does not block the connection.
    async fn replicate_beside(
        _shared: &Shared<Self>,
        _connection: &Self::Connection,
    ) -> Result<(), StoreError> {
        Ok(())
    }

    /// Runs the requests in `write`, and returns once the replicas have everything that those wrote or read.
    fn replicated<'a, T: Send + 'a>(
        _shared: &'a Shared<Self>,
        write: BoxFuture<'a, Result<T, MembershipError>>,
    ) -> BoxFuture<'a, Result<T, MembershipError>> {
        write
    }

    /// Fails if a read that has just returned may have come from a former primary.
    fn check_read(_shared: &Shared<Self>) -> Result<(), MembershipError> {
        Ok(())
    }

    /// Fails while states, rows and claims are withheld, because a failover may have lost writes (R51).
    fn check_failover(_shared: &Shared<Self>) -> Result<(), MembershipError> {
        Ok(())
    }

    async fn set_registration(
        shared: &Shared<Self>,
        registration: Vec<u8>,
    ) -> Result<(), MembershipError>;

    /// Removes the member with its owned records and claims.
    async fn leave(shared: &Shared<Self>) -> Result<(), MembershipError>;

    /// Removes another member's session as failed, unless it holds a claim.
    async fn expel(
        shared: &Shared<Self>,
        member: &MemberId,
    ) -> Result<ExpelOutcome, MembershipError>;

    /// Removes another member's session as failed and frees its claims, unless its hold counter is above `counter`.
    ///
    /// The request must use the connection that is current when it is made, so that it never reaches a later server.
    async fn expel_unless_renewed(
        shared: &Shared<Self>,
        member: &MemberId,
        counter: u64,
    ) -> Result<ExpelOutcome, MembershipError>;

    async fn append_segment(
        shared: &Shared<Self>,
        write: SegmentWrite,
    ) -> Result<(), MembershipError>;

    /// Returns a member's log of owned records, in write order.
    async fn segments(
        shared: &Shared<Self>,
        member: &MemberId,
    ) -> Result<Vec<Segment>, MembershipError>;

    /// Reads shared records, whose values are expected to have `bytes` bytes.
    async fn read(
        shared: &Shared<Self>,
        keys: &[Key],
        bytes: usize,
    ) -> Result<Vec<StoredRecord>, MembershipError>;

    /// Reads the stamps of shared records without transferring their values.
    async fn stamps(
        shared: &Shared<Self>,
        keys: &[Key],
    ) -> Result<Vec<Option<Stamp>>, MembershipError>;

    /// Implements [`Table::write`](crate::store::Table::write) for a table that compares stamps.
    async fn write(
        shared: &Shared<Self>,
        writes: &[&mut Write<'_>],
    ) -> Result<Vec<Option<StoredRecord>>, MembershipError>;

    /// Deletes each record that still has the given revision.
    async fn delete(shared: &Shared<Self>, records: &[(Key, i64)]) -> Result<(), MembershipError>;

    /// Acquires the free claims, and returns the holder of each one. A corrupt claim yields `None`.
    async fn acquire(
        shared: &Shared<Self>,
        keys: &[Key],
    ) -> Result<Vec<Option<StoredClaim>>, MembershipError>;

    async fn release(shared: &Shared<Self>, keys: &[Key]) -> Result<(), MembershipError>;

    /// Returns about `limit` whole records. The first page has no cursor.
    async fn scan(
        shared: &Shared<Self>,
        cursor: Option<&[u8]>,
        limit: usize,
    ) -> Result<DumpScan, MembershipError>;

    /// Atomically reads some of the records that the log names after `from`, which defaults to the end of the log.
    /// Returns `None` if the next entry has been trimmed.
    async fn reread(
        shared: &Shared<Self>,
        from: Option<LogPosition>,
    ) -> Result<Option<Reread>, MembershipError>;
}
