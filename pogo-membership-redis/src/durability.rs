//! Decides what a write waits for, so that a crash or a failover of the server loses no acknowledged state.
//!
//! A write is safe once a majority of the servers has it. Without replicas, it must be synced to the append-only file.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU16, Ordering},
    },
    time::Duration,
};

use redis::{Value, cmd};
use tokio::time::sleep;

use crate::{
    LOG,
    connect::Connection,
    error::Failure,
    reply::Reply,
    scripts::REQUIRE_REPLICAS,
    server_info::{field, info},
    store::Store,
};

/// How soon a running member notices a new replica.
const COUNT_INTERVAL: Duration = Duration::from_secs(5);

const INFO_DENIED: &str = "it may not run `INFO`, which shows whether the server evicts keys and persists its data: \
    add `+info` to the user's ACL";
const NOT_SYNCED: &str = "it waits for no replica, and the server does not sync each write to its disk: set \
    `appendonly yes` and `appendfsync always` in redis.conf, and leave `no-appendfsync-on-rewrite` off";
const SYNC_UNKNOWN: &str = "it cannot tell whether the server syncs each write to its disk: set `appendfsync always` in \
    redis.conf, and add `+waitaof` to the user's ACL, or `+config|get` before Redis 7.2";

/// What a write waits for after the server has executed it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Confirmation {
    Replicas(u16),
    Sync,
}

/// What the sessions of a backend have learned about its server. Clones share that knowledge.
#[derive(Debug, Clone, Default)]
pub(crate) struct Learned(Arc<Requirements>);

#[derive(Debug, Default)]
struct Requirements {
    replicas: AtomicU16,
    awaits_sync: AtomicBool,
}

impl Store {
    /// Returns what a write must wait for, if anything.
    pub(crate) fn confirmation(&self) -> Option<Confirmation> {
        let learned = self.learned.as_ref().map(|learned| &*learned.0);
        let counted = learned.map(|learned| learned.replicas.load(Ordering::Relaxed));

        match self.config.replicas.or(counted) {
            Some(count @ 1..) => Some(Confirmation::Replicas(count)),
            Some(0) | None => learned
                .is_some_and(|learned| learned.awaits_sync.load(Ordering::Relaxed))
                .then_some(Confirmation::Sync),
        }
    }

    /// Returns whether writes and lease renewals wait for replicas.
    pub(crate) fn awaits_replicas(&self) -> bool {
        matches!(self.confirmation(), Some(Confirmation::Replicas(_)))
    }
}

/// Learns what writes must wait for. Returns the reason if nothing can make them safe.
pub(crate) async fn assess(
    store: &Store,
    connection: &Connection,
) -> Result<Option<&'static str>, Failure> {
    let Some(Learned(learned)) = &store.learned else { return Ok(None) };
    let Some(persistence) = info(connection, Some("persistence")).await? else {
        return Ok(Some(INFO_DENIED));
    };

    // One member's URL can lower the number for all. It cannot raise it, because a mistake would stop every write.
    if let Some(count) = store.config.replicas {
        require_replicas(store, connection, "lower", count).await?;
    }
    count_replicas(store, connection).await?;
    if store.awaits_replicas() {
        return Ok(None);
    }

    if field(&persistence, "aof_enabled") != Some("1") {
        return Ok(Some(NOT_SYNCED));
    }
    if let Some(syncs) = syncs_each_write(connection).await? {
        return Ok((!syncs).then_some(NOT_SYNCED));
    }

    // With these arguments, the command returns at once.
    let can_wait = connection.query_optional(cmd("WAITAOF").arg(&[0, 0, 0])).await? != Value::Nil;
    learned.awaits_sync.store(can_wait, Ordering::Relaxed);
    Ok((!can_wait).then_some(SYNC_UNKNOWN))
}

/// Follows the number of replicas until the connection fails.
pub(crate) async fn track_replicas(store: &Store, connection: &Connection) -> Result<!, Failure> {
    loop {
        sleep(COUNT_INTERVAL).await;
        count_replicas(store, connection).await?;
    }
}

/// Raises the stored number of replicas to a majority of the servers, and adopts it. Does nothing if the URL has a number.
pub(crate) async fn count_replicas(store: &Store, connection: &Connection) -> Result<(), Failure> {
    if store.learned.is_none() || store.config.replicas.is_some() {
        return Ok(());
    }

    let replication = info(connection, Some("replication")).await?.unwrap_or_default();
    require_replicas(store, connection, "raise", online_replicas(&replication).div_ceil(2)).await
}

async fn require_replicas(
    store: &Store,
    connection: &Connection,
    action: &str,
    count: u16,
) -> Result<(), Failure> {
    let Some(Learned(learned)) = &store.learned else { return Ok(()) };
    let known = learned.replicas.load(Ordering::Relaxed);

    let arguments = [action.to_owned(), count.to_string(), known.to_string()];
    let stored = connection.run(&REQUIRE_REPLICAS, &store.keys, arguments).await?.number()?;
    let replicas = u16::try_from(stored).unwrap_or(u16::MAX);

    learned.replicas.store(replicas, Ordering::Relaxed);
    if replicas != known && store.config.replicas.is_none() {
        tracing::info!(target: LOG, replicas, "each write now waits for this many replicas");
    }
    Ok(())
}

/// Counts the replicas in `INFO replication`. A backup tool such as `redis-cli --rdb` is listed too, but without a port.
fn online_replicas(replication: &str) -> u16 {
    let is_replica = |line: &&str| {
        let has = |property: &str| line.split(',').any(|part| part == property);
        line.starts_with("slave") && has("state=online") && !has("port=0")
    };
    u16::try_from(replication.lines().filter(is_replica).count()).unwrap_or(u16::MAX)
}

/// Returns `None` if the server does not show its settings.
async fn syncs_each_write(connection: &Connection) -> Result<Option<bool>, Failure> {
    let reply = connection.query_optional(cmd("CONFIG").arg("GET").arg("*appendfsync*")).await?;
    let mut settings = Reply::of(reply)?;

    let mut syncs = None;
    while let Some(name) = settings.text()? {
        match (name.as_str(), settings.text()?.as_deref()) {
            ("appendfsync", policy) => syncs = Some(policy == Some("always")),
            ("no-appendfsync-on-rewrite", Some("yes")) => return Ok(Some(false)),
            _ => {}
        }
    }
    Ok(syncs)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn backups_and_replicas_that_are_still_copying_do_not_count() {
        let replication = "# Replication\r\nrole:master\r\nconnected_slaves:4\r\n\
            slave0:ip=10.0.0.2,port=6379,state=online,offset=14,lag=0\r\n\
            slave1:ip=10.0.0.3,port=6379,state=wait_bgsave,offset=0,lag=0\r\n\
            slave2:ip=10.0.0.4,port=0,state=online,offset=0,lag=0\r\n\
            slave3:ip=10.0.0.5,port=6380,state=online,offset=14,lag=1\r\n";

        assert_eq!(online_replicas(replication), 2);
        assert_eq!(online_replicas(""), 0);
    }
}
