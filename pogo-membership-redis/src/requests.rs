//! The requests of a session.

use std::time::Duration;

use async_trait::async_trait;
use futures_util::future::BoxFuture;
use pogo_backend::store::{
    BatchSize, ConnectionId, Segment, StoredRecord, Write, encode,
    log_store::{
        DumpScan, Intent, LogPosition, Reread, SegmentWrite, SessionRequests, StoreError,
        StoredClaim, is_removal, renew_once, session_id,
    },
};
use pogo_core::{
    id::MemberId,
    membership::{ExpelOutcome, MembershipError, Storage},
    node::StateSummary,
    record::{Key, Stamp},
};
use redis::{Value, cmd};
use tokio::time::Instant;

use crate::{
    address::Servers,
    cluster::track_nodes,
    connect::Connection,
    durability::{assess, track_replicas},
    error::{read_error, write_error},
    quota,
    records::{claim, dumped, in_order, stored_record},
    replication::{check_lease, replicated, shared_barrier},
    reply::{Reply, bytes, pairs},
    scripts::{
        ACQUIRE, COLLECT, EXPEL, EXPEL_UNLESS_RENEWED, LOOKUP_MEMBER, PUBLISH, PUT, READ_STAMPS,
        REGISTER_CONNECTION, RELEASE, REREAD, SET_STATUS,
    },
    sentinel::wait_for_failover,
    session::{Shared, change, query, run},
    store::{Store, session_args},
};

/// Maximum number of batches of departed members' claims to release in one cleanup.
const MAX_RELEASE_BATCHES: u32 = 200;
/// The expected size of a dump's page in bytes, which sends it over the connection for large requests.
const PAGE_BYTES: usize = 1024 * 1024;

#[async_trait]
impl SessionRequests for Store {
    /// With `replicas=N`, enough replicas must also acknowledge a lease renewal.
    async fn resume(
        shared: &Shared,
        connection: &Connection,
        link: ConnectionId,
    ) -> Result<(), StoreError> {
        let arguments = session_args(&shared.caller(link));
        connection.run(&REGISTER_CONNECTION, &shared.store.keys, arguments).await?;
        // The server may have other settings now, and an operator may have lowered the number of replicas.
        assess(&shared.store, connection).await?;
        if shared.store.awaits_replicas() {
            renew_once(shared, connection, link).await?;
        }
        Ok(())
    }

    async fn watch(shared: &Shared, connection: &Connection) -> StoreError {
        let config = &shared.store.config;
        let topology = async {
            match &config.servers {
                Servers::Sentinels { master } => {
                    wait_for_failover(config, master, connection).await
                }
                Servers::Plain | Servers::Cluster => track_nodes(config, connection).await,
            }
        };

        tokio::select! {
            failure = topology => failure.into(),
            Err(failure) = quota::monitor(shared, connection) => failure.into(),
            Err(failure) = track_replicas(&shared.store, connection) => failure.into(),
        }
    }

    /// An empty append changes nothing, but fails while the server is out of memory.
    async fn has_space(shared: &Shared, connection: &Connection) -> bool {
        let key = shared.store.keys.last(&shared.me.name);
        connection.query(cmd("APPEND").arg(key).arg(""), Duration::ZERO).await.is_ok()
    }

    fn storage(shared: &Shared) -> Option<Storage> {
        quota::storage(shared)
    }

    async fn replicate_beside(shared: &Shared, connection: &Connection) -> Result<(), StoreError> {
        Ok(shared_barrier(shared, connection).await?)
    }

    fn replicated<'a, T: Send + 'a>(
        shared: &'a Shared,
        write: BoxFuture<'a, Result<T, MembershipError>>,
    ) -> BoxFuture<'a, Result<T, MembershipError>> {
        if shared.store.confirmation().is_none() {
            write
        } else {
            Box::pin(replicated(shared, write))
        }
    }

    fn check_read(shared: &Shared) -> Result<(), MembershipError> {
        check_lease(shared)
    }

    async fn set_registration(
        shared: &Shared,
        registration: Vec<u8>,
    ) -> Result<(), MembershipError> {
        change(shared, &SET_STATUS, vec![registration], 0).await.map(drop)
    }

    async fn leave(shared: &Shared) -> Result<(), MembershipError> {
        let mut reply = change(shared, &SET_STATUS, vec![Vec::new()], 0).await?;
        if reply.number().is_ok_and(|left| left > 0)
            && let Ok((connection, _)) = shared.link.connection()
        {
            free_claims(shared, &connection).await;
        }
        Ok(())
    }

    async fn expel(shared: &Shared, member: &MemberId) -> Result<ExpelOutcome, MembershipError> {
        let arguments = vec![member.name.as_str().into(), session_id(member).into_bytes()];
        let mut reply = run(shared, &EXPEL, arguments, 0, Intent::Write).await?;

        Ok(match reply.number().map_err(write_error)? {
            1 => ExpelOutcome::Expelled,
            2 => ExpelOutcome::HoldsClaim,
            _ => ExpelOutcome::Absent,
        })
    }

    async fn expel_unless_renewed(
        shared: &Shared,
        member: &MemberId,
        counter: u64,
    ) -> Result<ExpelOutcome, MembershipError> {
        // A request that waits for admission could be sent to a later server.
        let (connection, link) = shared.link.connection()?;
        connection.failover.check_writable()?;

        let mut arguments = session_args(&shared.caller(link));
        let target = [member.name.to_string(), session_id(member), counter.to_string()];
        arguments.extend(target.map(String::into_bytes));
        let reply = connection.run(&EXPEL_UNLESS_RENEWED, &shared.store.keys, arguments).await;
        let mut reply =
            reply.map_err(|failure| shared.failed(link, failure.into(), Intent::Write))?;

        let outcome = match reply.number().map_err(write_error)? {
            1 => ExpelOutcome::Expelled,
            2 => ExpelOutcome::Renewed,
            _ => ExpelOutcome::Absent,
        };
        if reply.number().is_ok_and(|left| left > 0) {
            free_claims(shared, &connection).await;
        }
        Ok(outcome)
    }

    async fn append_segment(shared: &Shared, write: SegmentWrite) -> Result<(), MembershipError> {
        let kind = if write.is_repeat { "repeat" } else { "" };
        let keep = write.keep_from.map_or_default(hex);
        let label = shared.store.next_label();
        let arguments = vec![kind.into(), keep, label, hex(write.number), write.value];
        change(shared, &PUBLISH, arguments, 0).await.map(drop)
    }

    async fn segments(shared: &Shared, member: &MemberId) -> Result<Vec<Segment>, MembershipError> {
        let reply =
            query(shared, cmd("HGETALL").arg(shared.store.keys.segments(member)), 0).await?;
        Ok(in_order(pairs(reply).map_err(read_error)?))
    }

    async fn read(
        shared: &Shared,
        keys: &[Key],
        bytes: usize,
    ) -> Result<Vec<StoredRecord>, MembershipError> {
        let mut command = cmd("HMGET");
        command.arg(shared.store.keys.shared()).arg(as_arguments(keys));
        let mut reply = Reply::of(query(shared, &command, bytes).await?).map_err(read_error)?;
        keys.iter()
            .map(|key| Ok(stored_record(key, reply.bytes().map_err(read_error)?.as_deref())))
            .collect()
    }

    async fn stamps(shared: &Shared, keys: &[Key]) -> Result<Vec<Option<Stamp>>, MembershipError> {
        let mut reply = run(shared, &READ_STAMPS, as_arguments(keys), 0, Intent::Read).await?;
        let stamp = |start: Vec<u8>| postcard::from_bytes(&start).ok();
        keys.iter().map(|_| Ok(reply.bytes().map_err(read_error)?.and_then(stamp))).collect()
    }

    async fn write(
        shared: &Shared,
        writes: &[&mut Write<'_>],
    ) -> Result<Vec<Option<StoredRecord>>, MembershipError> {
        let kind =
            if writes.iter().all(|write| is_removal(write.record())) { "removals" } else { "" };
        let mut arguments = vec![kind.into(), shared.store.next_label()];
        for write in writes {
            let condition = match (write.expected_prefix(), write.revision()) {
                (Some(stamp), _) => [b"s", stamp.as_slice()].concat(),
                (None, 0) => Vec::new(),
                (None, revision) => format!("r{revision:016x}").into_bytes(),
            };
            let summary =
                StateSummary::of(write.key(), write.record()).map(|summary| encode(&summary));
            let key = write.key().as_str().as_bytes().to_vec();
            arguments.extend([key, condition, write.value.clone(), summary.unwrap_or_default()]);
        }

        let size = BatchSize::of(writes.iter().map(|write| write.value.len()));
        let put = change(shared, &PUT, arguments, size.bytes);
        let mut reply = shared.limits.writes.measure(size, put).await?;

        let mut refused = Vec::with_capacity(writes.len());
        for write in writes {
            refused.push(match reply.next() {
                Some(Value::Int(_)) => None,
                other => {
                    let value = bytes(other.unwrap_or_default()).map_err(write_error)?;
                    Some(stored_record(write.key(), value.as_deref()))
                }
            });
        }
        Ok(refused)
    }

    async fn delete(shared: &Shared, records: &[(Key, i64)]) -> Result<(), MembershipError> {
        let mut arguments = Vec::new();
        for (key, revision) in records {
            arguments.extend([key.to_string().into_bytes(), hex(revision)]);
        }
        change(shared, &COLLECT, arguments, 0).await.map(drop)
    }

    async fn acquire(
        shared: &Shared,
        keys: &[Key],
    ) -> Result<Vec<Option<StoredClaim>>, MembershipError> {
        let mut arguments = vec![encode(&shared.me)];
        arguments.extend(as_arguments(keys));
        let mut reply = run(shared, &ACQUIRE, arguments, 0, Intent::Write).await?;
        keys.iter()
            .map(|_| Ok(reply.bytes().map_err(write_error)?.as_deref().and_then(claim)))
            .collect()
    }

    async fn release(shared: &Shared, keys: &[Key]) -> Result<(), MembershipError> {
        run(shared, &RELEASE, as_arguments(keys), 0, Intent::Write).await.map(drop)
    }

    async fn scan(
        shared: &Shared,
        cursor: Option<&[u8]>,
        limit: usize,
    ) -> Result<DumpScan, MembershipError> {
        let mut command = cmd("HSCAN");
        command.arg(shared.store.keys.shared()).arg(cursor.unwrap_or(b"0")).arg("COUNT").arg(limit);
        let mut reply =
            Reply::of(query(shared, &command, PAGE_BYTES).await?).map_err(read_error)?;

        let next = reply.bytes().map_err(read_error)?.filter(|cursor| cursor != b"0");
        let found = pairs(reply.next().unwrap_or_default()).map_err(read_error)?;
        Ok(DumpScan {
            records: found.iter().map(|(key, value)| dumped(key, Some(value))).collect(),
            next,
            bytes: found.iter().map(|(_, value)| value.len()).sum(),
        })
    }

    async fn reread(
        shared: &Shared,
        from: Option<LogPosition>,
    ) -> Result<Option<Reread>, MembershipError> {
        let from = from.unwrap_or(LogPosition { entry: -1, fields: 0 });
        let arguments = [from.entry, from.fields].map(|number| number.to_string().into_bytes());
        let mut reply = run(shared, &REREAD, arguments.into(), PAGE_BYTES, Intent::Read).await?;

        let entry = reply.number().map_err(read_error)?;
        let fields = reply.number().map_err(read_error)?;
        let behind = reply.number().map_err(read_error)?;

        let mut records = Vec::new();
        while let Some(key) = reply.bytes().map_err(read_error)? {
            records.push(dumped(&key, reply.bytes().map_err(read_error)?.as_deref()));
        }

        let position = LogPosition { entry, fields };
        Ok((behind >= 0).then_some(Reread { records, position, is_complete: behind == 0 }))
    }
}

fn as_arguments(keys: &[Key]) -> Vec<Vec<u8>> {
    keys.iter().map(|key| key.as_str().as_bytes().to_vec()).collect()
}

/// Formats a number with a fixed width, so that it sorts correctly as a string.
fn hex(number: impl std::fmt::LowerHex) -> Vec<u8> {
    format!("{number:016x}").into_bytes()
}

/// Releases the claims of departed members, in batches. This is only an optimization, because lease
/// renewals release them too.
async fn free_claims(shared: &Shared, connection: &Connection) {
    let Store { config, keys, .. } = &shared.store;
    let until = Instant::now() + config.request_timeout();
    let ttl = config.ttl_millis();

    for _ in 0..MAX_RELEASE_BATCHES {
        let result =
            connection.run(&LOOKUP_MEMBER, keys, [shared.me.name.as_str(), &ttl, ""]).await;
        let has_more = result.and_then(|mut reply| reply.number()).is_ok_and(|left| left > 0);
        if !has_more || Instant::now() >= until {
            return;
        }
    }
}
