//! The background work that every member does for its scope.

use std::time::Duration;

use futures_util::FutureExt;
use pogo_backend::store::{
    lock,
    log_store::{ErrorKind, StoreError},
    renewal_interval,
};
use tokio::time::{Instant, sleep, sleep_until};

use crate::{
    LOG, connection::Connection, pacing::delay_notification, rows, server_clock::Reading,
    store::Store, timeline::TimelineGuard, values::millis,
};

const VACUUM_CHECK_INTERVAL: Duration = Duration::from_secs(60);
/// A member warns if the dead rows of this many transactions cannot be removed.
const MAX_VACUUM_LAG: i64 = 1_000_000;

/// Runs until the connection fails.
pub(crate) async fn run(store: &Store, connection: &Connection) -> StoreError {
    let guard = TimelineGuard::new(store, connection);
    tokio::select! {
        Err(failure) = maintain(store, connection) => failure,
        Err(failure) = guard.watch() => failure,
        never = announce_changes(store, connection) => never,
        never = rows::purge_periodically(connection) => never,
        never = watch_vacuum(connection) => never,
    }
}

async fn maintain(store: &Store, connection: &Connection) -> Result<!, StoreError> {
    let interval = renewal_interval(store.config.ttl);
    loop {
        let began = Instant::now();
        let due_in = match maintain_once(store, connection).await {
            // A full disk or a lock must not stop the reads on this connection.
            Err(failure) if matches!(failure.kind, ErrorKind::Full | ErrorKind::Refused) => {
                interval
            }
            result => result?,
        };
        sleep_until(began + due_in.min(interval)).await;
    }
}

/// Expires leases and trims the log. Returns when that is due again, counted from the start of this call.
pub(crate) async fn maintain_once(
    store: &Store,
    connection: &Connection,
) -> Result<Duration, StoreError> {
    let trust = lock(&store.clock).trust(&connection.server, Instant::now());
    let steady = millis(trust.steady);
    let reply =
        connection.call(&connection.writes, "maintain_v1", &[&steady, &trust.time_ms]).await?;

    let duration = |name| {
        let ms = reply.get::<Option<i64>>(name)?.map(|ms| u64::try_from(ms).unwrap_or_default());
        Ok::<_, StoreError>(ms.map_or(store.config.ttl, Duration::from_millis))
    };

    let reading = Reading { time_ms: reply.get("time_ms")?, received: Instant::now() };
    lock(&store.clock).note(&connection.server, reading, duration("longest_ttl_ms")?);

    if reply.get("has_expired")? {
        store.changed.notify_one();
    }
    duration("due_in_ms")
}

/// Sends one notification for all urgent entries since the previous one.
async fn announce_changes(store: &Store, connection: &Connection) -> ! {
    loop {
        store.changed.notified().await;
        delay_notification(&connection.is_feed_busy).await;

        // This notification also covers the entries that were written during the delay.
        store.changed.notified().now_or_never();
        connection.notify(&connection.channel).await;
    }
}

/// Logs a warning each time that an old snapshot begins to make the tables grow.
async fn watch_vacuum(connection: &Connection) -> ! {
    let mut was_blocked = false;
    loop {
        // Some providers hide the statistics.
        let reply = connection.call(&connection.control, "vacuum_lag_v1", &[]).await;
        let transactions: i64 = reply.and_then(|reply| reply.get("lag")).unwrap_or_default();
        let is_blocked = transactions > MAX_VACUUM_LAG;

        if is_blocked && !was_blocked {
            tracing::warn!(
                target: LOG,
                transactions,
                "an old snapshot blocks vacuum, so Pogo's tables grow: find it in `pg_stat_activity`, \
                 `pg_replication_slots` or `pg_prepared_xacts`"
            );
        }
        was_blocked = is_blocked;
        sleep(VACUUM_CHECK_INTERVAL).await;
    }
}
