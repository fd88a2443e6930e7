//! The requests of a session.

use async_trait::async_trait;
use pogo_backend::store::{
    ConnectionId, FeedRecord, Segment, StoredRecord, Write, decode, encode, lock,
    log_store::{
        self, DumpScan, Intent, LogPosition, Reread, SegmentWrite, SessionRequests, StoreError,
        StoredClaim, session_id,
    },
};
use pogo_core::{
    id::MemberId,
    membership::{
        DumpCursor, DumpPage, ExpelOutcome, MembershipError,
        rows::{RowRequest, RowResponse},
    },
    record::{Key, Stamp},
};

use crate::{
    connection::Connection,
    holds, maintenance, reader, rows,
    store::Store,
    timeline::TimelineGuard,
    values::{Argument, Reply, bigint, key_bytes},
};

pub(crate) type Shared = log_store::Shared<Store>;

/// Calls a procedure that checks the session, and parses its reply.
pub(crate) async fn request<T>(
    shared: &Shared,
    intent: Intent,
    procedure: &str,
    arguments: &[&dyn Argument],
    parse: impl FnOnce(&Reply) -> Result<T, StoreError>,
) -> Result<T, MembershipError> {
    let (connection, link) = shared.link.connection()?;
    let lane = if intent == Intent::Write { &connection.writes } else { &connection.reads };
    let reply = connection.call_as(lane, &shared.caller(link), procedure, arguments).await;
    reply.and_then(|reply| parse(&reply)).map_err(|failure| shared.failed(link, failure, intent))
}

/// Makes a change for which other members may be waiting.
async fn announce(
    shared: &Shared,
    procedure: &str,
    arguments: &[&dyn Argument],
) -> Result<(), MembershipError> {
    shared.note_written(
        request(shared, Intent::Write, procedure, arguments, |reply| reply.get("written")).await?,
    );
    shared.store.changed.notify_one();
    Ok(())
}

/// Calls a procedure that snapshots use too, and that therefore takes no session.
async fn read_scope<T>(
    shared: &Shared,
    procedure: &str,
    arguments: &[&dyn Argument],
    parse: fn(&Reply) -> Result<T, StoreError>,
) -> Result<T, MembershipError> {
    let (connection, link) = shared.link.connection()?;
    let reply = connection.call(&connection.reads, procedure, arguments).await;
    reply
        .and_then(|reply| parse(&reply))
        .map_err(|failure| shared.failed(link, failure, Intent::Read))
}

/// Decodes the records in a reply of `get_v1` or `put_v1`. An item without a revision is `None`.
pub(crate) fn stored_records(
    reply: &Reply,
    keys: &[&[u8]],
) -> Result<Vec<Option<StoredRecord>>, StoreError> {
    let revisions: Vec<Option<i64>> = reply.get("out_revisions")?;
    let values: Vec<Option<&[u8]>> = reply.get("out_values")?;
    let records = keys.iter().zip(values).map(|(key, value)| decode(key, value?));
    let items = records.zip(revisions);
    Ok(items.map(|(record, revision)| Some(StoredRecord { record, revision: revision? })).collect())
}

#[async_trait]
impl SessionRequests for Store {
    const HAS_ROWS: bool = true;

    async fn rows(shared: &Shared, request: RowRequest) -> Result<RowResponse, MembershipError> {
        rows::execute(shared, request).await
    }

    async fn dump_with_rows(
        shared: &Shared,
        cursor: Option<&DumpCursor>,
    ) -> Result<Option<DumpPage>, MembershipError> {
        rows::dump_page(shared, cursor).await
    }

    async fn resume(
        shared: &Shared,
        connection: &Connection,
        link: ConnectionId,
    ) -> Result<(), StoreError> {
        lock(&shared.store.checked_server).clone_from(&connection.server);
        connection
            .call_as(&connection.control, &shared.caller(link), "resume_v1", &[])
            .await
            .map(drop)
    }

    async fn watch(shared: &Shared, connection: &Connection) -> StoreError {
        maintenance::run(&shared.store, connection).await
    }

    async fn has_space(_shared: &Shared, connection: &Connection) -> bool {
        connection.call(&connection.control, "probe_space_v1", &[]).await.is_ok()
    }

    fn check_failover(shared: &Shared) -> Result<(), MembershipError> {
        let (connection, _) = shared.link.connection()?;
        TimelineGuard::new(&shared.store, &connection).check()
    }

    async fn set_registration(
        shared: &Shared,
        registration: Vec<u8>,
    ) -> Result<(), MembershipError> {
        announce(shared, "set_registration_v1", &[&registration]).await
    }

    async fn leave(shared: &Shared) -> Result<(), MembershipError> {
        let (connection, _) = shared.link.connection()?;
        request(shared, Intent::Write, "leave_v1", &[], |_| Ok(())).await?;
        // The background task ends with the session.
        connection.notify(&connection.channel).await;
        Ok(())
    }

    async fn expel(shared: &Shared, member: &MemberId) -> Result<ExpelOutcome, MembershipError> {
        let parse = |reply: &Reply| reply.get::<Option<bool>>("has_claim");
        let has_claim =
            request(shared, Intent::Write, "expel_v2", &[&session_id(member)], parse).await?;
        shared.store.changed.notify_one();

        Ok(match has_claim {
            Some(false) => ExpelOutcome::Expelled,
            Some(true) => ExpelOutcome::HoldsClaim,
            None => ExpelOutcome::Absent,
        })
    }

    async fn expel_unless_renewed(
        shared: &Shared,
        member: &MemberId,
        counter: u64,
    ) -> Result<ExpelOutcome, MembershipError> {
        holds::expel(shared, member, counter).await
    }

    async fn append_segment(shared: &Shared, write: SegmentWrite) -> Result<(), MembershipError> {
        let SegmentWrite { number, value, is_repeat, keep_from } = write;
        announce(
            shared,
            "publish_v1",
            &[&bigint(number), &value, &is_repeat, &keep_from.map(bigint)],
        )
        .await
    }

    async fn segments(shared: &Shared, member: &MemberId) -> Result<Vec<Segment>, MembershipError> {
        read_scope(shared, "segments_v1", &[&session_id(member)], reader::segments).await
    }

    async fn read(
        shared: &Shared,
        keys: &[Key],
        _bytes: usize,
    ) -> Result<Vec<StoredRecord>, MembershipError> {
        let keys = key_bytes(keys);
        let only_stamps = false;
        let parse = |reply: &Reply| stored_records(reply, &keys);
        let records =
            request(shared, Intent::Read, "get_v1", &[&keys, &only_stamps], parse).await?;
        Ok(records.into_iter().map(Option::unwrap_or_default).collect())
    }

    async fn stamps(shared: &Shared, keys: &[Key]) -> Result<Vec<Option<Stamp>>, MembershipError> {
        let keys = key_bytes(keys);
        let only_stamps = true;
        let parse = |reply: &Reply| {
            let stamps: Vec<Option<&[u8]>> = reply.get("out_values")?;
            Ok(keys.iter().zip(stamps).map(|(key, stamp)| decode(key, stamp?)).collect())
        };
        request(shared, Intent::Read, "get_v1", &[&keys, &only_stamps], parse).await
    }

    async fn write(
        shared: &Shared,
        writes: &[&mut Write<'_>],
    ) -> Result<Vec<Option<StoredRecord>>, MembershipError> {
        shared.store.writes.write(shared, writes).await
    }

    async fn delete(shared: &Shared, records: &[(Key, i64)]) -> Result<(), MembershipError> {
        let (keys, revisions): (Vec<Key>, Vec<i64>) = records.iter().cloned().unzip();
        announce(shared, "delete_v1", &[&key_bytes(&keys), &revisions]).await
    }

    async fn acquire(
        shared: &Shared,
        keys: &[Key],
    ) -> Result<Vec<Option<StoredClaim>>, MembershipError> {
        let parse = |reply: &Reply| {
            shared.note_written(reply.get("written")?);
            let owners: Vec<&[u8]> = reply.get("owners")?;
            let claim =
                |(owner, number)| Some(StoredClaim { owner: decode(b"claims", owner)?, number });
            Ok(owners.into_iter().zip(reply.get::<Vec<i64>>("tokens")?).map(claim).collect())
        };
        request(
            shared,
            Intent::Write,
            "acquire_v1",
            &[&encode(&shared.me), &key_bytes(keys)],
            parse,
        )
        .await
    }

    async fn release(shared: &Shared, keys: &[Key]) -> Result<(), MembershipError> {
        announce(shared, "release_v1", &[&key_bytes(keys)]).await
    }

    async fn scan(
        shared: &Shared,
        cursor: Option<&[u8]>,
        limit: usize,
    ) -> Result<DumpScan, MembershipError> {
        let from = cursor.unwrap_or_default().to_vec();
        let is_join = false;
        let page =
            read_scope(shared, "scan_v1", &[&from, &bigint(limit), &is_join], reader::page).await?;

        let mut records = Vec::with_capacity(page.records.len());
        for (key, _, record) in page.records {
            if let FeedRecord::Whole(record) = record {
                records.push((key, Some(record)));
            }
        }
        Ok(DumpScan { records, next: page.next, bytes: page.bytes })
    }

    async fn reread(
        shared: &Shared,
        from: Option<LogPosition>,
    ) -> Result<Option<Reread>, MembershipError> {
        let entry = from.map(|position| position.entry);
        let done = from.map_or(0, |position| position.fields);
        request(shared, Intent::Read, "reread_v1", &[&entry, &done], parse_reread).await
    }
}

fn parse_reread(reply: &Reply) -> Result<Option<Reread>, StoreError> {
    let Some(behind) = reply.get::<Option<i64>>("behind")? else { return Ok(None) };
    let keys: Vec<&[u8]> = reply.get("keys")?;
    let values: Vec<Option<&[u8]>> = reply.get("out_values")?;

    let records = keys.into_iter().zip(values).map(|(key, value)| {
        (Key::new(String::from_utf8_lossy(key)), value.and_then(|value| decode(key, value)))
    });
    let position = LogPosition { entry: reply.get("entry")?, fields: reply.get("done")? };
    Ok(Some(Reread { records: records.collect(), position, is_complete: behind == 0 }))
}
