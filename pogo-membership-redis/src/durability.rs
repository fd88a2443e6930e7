//! Decides what a write waits for, so that a crash or a failover of the server loses no acknowledged state.
//!
//! A write survives a restart once the primary has synced it, and a failover once a majority of the servers has it.
//! A Redis Cluster can promote any replica, so there all replicas of the shard must have it.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU16, Ordering},
    },
    time::Duration,
};

use tokio::time::sleep;

use crate::{
    LOG, cluster,
    connect::Connection,
    error::Failure,
    persistence::{Continuity, SyncPolicy},
    scripts::REQUIRE_REPLICAS,
    server_info::{field, info},
    store::Store,
};

/// How soon a running member notices a new replica.
const COUNT_INTERVAL: Duration = Duration::from_secs(5);

const INFO_DENIED: &str = "it may not run `INFO`, which shows whether the server evicts keys and persists its data: \
    add `+info` to the user's ACL";
const NOT_SYNCED: &str = "the server does not sync each write to its disk, so its restart loses writes, even if it has \
    replicas: set `appendonly yes` and `appendfsync always` in the redis.conf of every server, and leave \
    `no-appendfsync-on-rewrite` off";
const SYNC_UNKNOWN: &str = "it cannot tell whether the server syncs each write to its disk: set `appendfsync always` in \
    redis.conf, and add `+waitaof` to the user's ACL, or `+config|get` before Redis 7.2";
const RESTARTED: &str = "the server has restarted, and has lost writes unless it had `appendfsync always`, which this user \
    cannot see: check that setting, and add `+waitaof` to the user's ACL, or `+config|get` before Redis 7.2";

/// What a write waits for after the server has executed it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Confirmation {
    pub(crate) replicas: u16,
    pub(crate) awaits_sync: bool,
}

/// What the sessions of a backend have learned about its server. Clones share that knowledge.
#[derive(Debug, Clone, Default)]
pub(crate) struct Learned(Arc<Requirements>);

#[derive(Debug, Default)]
struct Requirements {
    replicas: AtomicU16,
    awaits_sync: AtomicBool,
    is_cluster: AtomicBool,
    /// Whether a server has passed the check, so that a member may be running.
    is_admitted: AtomicBool,
    /// Whether the server has passed only because it has not restarted.
    tracks_restarts: AtomicBool,
}

/// The result of checking a server.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Assessment {
    /// Why acknowledged writes can be lost, if they can.
    pub(crate) loss_risk: Option<&'static str>,
    /// Whether each write is known to be synced, and the cluster has no replica that could be promoted.
    pub(crate) is_lossless: bool,
}

impl Store {
    /// Returns what a write must wait for, if anything.
    pub(crate) fn confirmation(&self) -> Option<Confirmation> {
        let learned = self.learned.as_ref().map(|learned| &*learned.0);
        let counted = learned.map_or(0, |learned| learned.replicas.load(Ordering::Relaxed));

        let replicas = self.config.replicas.unwrap_or(counted);
        let awaits_sync =
            learned.is_some_and(|learned| learned.awaits_sync.load(Ordering::Relaxed));
        (replicas > 0 || awaits_sync).then_some(Confirmation { replicas, awaits_sync })
    }

    /// Returns whether writes and lease renewals wait for replicas.
    pub(crate) fn awaits_replicas(&self) -> bool {
        self.confirmation().is_some_and(|confirmation| confirmation.replicas > 0)
    }
}

/// Learns what writes must wait for, before a session uses `connection`.
///
/// A member that is starting is refused because of the result. One that is running gets an error instead, and so
/// acknowledges nothing until the server is safe again. A promoted replica can have other settings than the old primary.
pub(crate) async fn assess(store: &Store, connection: &Connection) -> Result<Assessment, Failure> {
    let Some(Learned(learned)) = &store.learned else { return Ok(Assessment::default()) };
    let assessment = inspect(store, connection, learned).await?;

    let was_admitted =
        learned.is_admitted.fetch_or(assessment.loss_risk.is_none(), Ordering::Relaxed);
    match assessment.loss_risk {
        Some(reason) if was_admitted => {
            Err(Failure::Refused(format!("this member needs durable writes, but {reason}")))
        }
        _ => Ok(assessment),
    }
}

async fn inspect(
    store: &Store,
    connection: &Connection,
    learned: &Requirements,
) -> Result<Assessment, Failure> {
    let Some(info) = info(connection, None).await? else {
        return Ok(Assessment { loss_risk: Some(INFO_DENIED), is_lossless: false });
    };

    let policy = SyncPolicy::of(connection, &info).await?;
    let loss_risk = match policy {
        SyncPolicy::EachWrite | SyncPolicy::Awaitable => None,
        SyncPolicy::Hidden => check_for_restart(store, connection, learned, &info).await?,
        SyncPolicy::Late => Some(NOT_SYNCED),
    };
    if loss_risk.is_none() {
        learned.awaits_sync.store(policy == SyncPolicy::Awaitable, Ordering::Relaxed);
        learned.tracks_restarts.store(policy == SyncPolicy::Hidden, Ordering::Relaxed);
    }

    learned.is_cluster.store(field(&info, "cluster_enabled") == Some("1"), Ordering::Relaxed);

    // One member's URL can lower the number for all. It cannot raise it, because a mistake would stop every write.
    match store.config.replicas {
        Some(count) => require_replicas(store, connection, "lower", count).await?,
        None => follow_replicas(store, connection, learned, &info).await?,
    }

    let is_synced = matches!(policy, SyncPolicy::EachWrite | SyncPolicy::Awaitable);
    let has_replicas = store.awaits_replicas() || online_replicas(&info) > 0;
    Ok(Assessment { loss_risk, is_lossless: is_synced && !has_replicas })
}

/// Returns the risk of a server that hides its sync policy.
///
/// A member that has outlived the restart continues, because it compares the log with the entries that it has seen (R18).
async fn check_for_restart(
    store: &Store,
    connection: &Connection,
    learned: &Requirements,
    info: &str,
) -> Result<Option<&'static str>, Failure> {
    let is_running = learned.tracks_restarts.load(Ordering::Relaxed);

    Ok(match Continuity::of(connection, &store.keys, info, is_running).await? {
        Continuity::Same => None,
        Continuity::Restarted | Continuity::Untracked if is_running => {
            tracing::warn!(target: LOG, "{RESTARTED}");
            None
        }
        Continuity::Restarted => Some(RESTARTED),
        Continuity::Untracked => Some(SYNC_UNKNOWN),
    })
}

/// Follows the number of replicas until the connection fails.
pub(crate) async fn track_replicas(store: &Store, connection: &Connection) -> Result<!, Failure> {
    let Some(Learned(learned)) = &store.learned else { return std::future::pending().await };
    loop {
        sleep(COUNT_INTERVAL).await;

        if store.config.replicas.is_none() {
            let replication = info(connection, Some("replication")).await?.unwrap_or_default();
            follow_replicas(store, connection, learned, &replication).await?;
        }

        // A server begins a new replication history when its first replica connects.
        if learned.tracks_restarts.load(Ordering::Relaxed)
            && let Some(info) = info(connection, None).await?
        {
            Continuity::of(connection, &store.keys, &info, false).await?;
        }
    }
}

/// Adapts the stored number of replicas to the servers in `info`, and adopts it.
async fn follow_replicas(
    store: &Store,
    connection: &Connection,
    learned: &Requirements,
    info: &str,
) -> Result<(), Failure> {
    let online = online_replicas(info);
    if !learned.is_cluster.load(Ordering::Relaxed) {
        return require_replicas(store, connection, "raise", online.div_ceil(2)).await;
    }

    // A node that has left the shard cannot be promoted. Unlike `INFO`, the cluster still lists an unreachable replica.
    // The number stays above 0, so that the return of the only replica begins no period without a wait.
    if let Some(listed) = cluster::count_replicas(connection).await? {
        require_replicas(store, connection, "lower", listed.max(online).max(1)).await?;
    }
    require_replicas(store, connection, "raise", online).await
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
