//! Lease renewal, four times per TTL (R16). A member also renews when another member's lease is due
//! to expire, because the renewal script is what detects expiry.

use std::{convert::Infallible, time::Duration};

use pogo_core::store::{ConnectionId, fallback_delay, lock, renewal_interval};
use redis::cmd;
use tokio::time::{Instant, sleep, sleep_until};

use crate::{
    LOG,
    connect::Connection,
    error::Failure,
    replication::{barrier, shared_barrier},
    scripts::RENEW_LEASE,
    session::Shared,
};

/// The server's response to a renewal.
struct Heartbeat {
    /// Whether departed members still have claims to release.
    has_more: bool,
    /// The time until the earliest lease of any member expires.
    next: Duration,
}

/// Renews the lease. The renewal counts only if `replication`, which is awaited afterwards, succeeds.
async fn heartbeat(
    shared: &Shared,
    connection: &Connection,
    link: ConnectionId,
    replication: impl Future<Output = Result<(), Failure>>,
) -> Result<Heartbeat, Failure> {
    let sent = shared.clock.now().mono;
    let emitted = lock(&shared.memory).known.revision;
    let read_up_to = shared.dumps.lowest(emitted);
    let mut arguments = shared.session_args(link);
    arguments.extend([shared.config.ttl_millis(), read_up_to.to_string()].map(String::into_bytes));
    let mut reply = connection.run(&RENEW_LEASE, &shared.keys, arguments).await?;
    replication.await?;
    shared.renewed.acknowledge(sent);
    let newest = reply.number()?;
    let left = reply.number()?;
    let next = reply.number()?;
    shared.note_newest(newest);
    let next = Duration::from_millis(u64::try_from(next).unwrap_or_default());
    Ok(Heartbeat { has_more: left > 0, next })
}

/// Renews the lease on a connection that serves no other request.
pub(crate) async fn renew_once(
    shared: &Shared,
    connection: &Connection,
    link: ConnectionId,
) -> Result<(), Failure> {
    let replication = barrier(connection, &shared.config, &shared.keys);
    heartbeat(shared, connection, link, replication).await.map(drop)
}

/// Renews the lease periodically until a renewal fails, and returns that error.
pub(crate) async fn keep_alive(
    shared: &Shared,
    connection: &Connection,
    link: ConnectionId,
) -> Failure {
    let mut due = Instant::now();
    loop {
        let replication = shared_barrier(shared, connection);
        let heartbeat = match heartbeat(shared, connection, link, replication).await {
            Ok(heartbeat) => heartbeat,
            Err(failure) => return failure,
        };
        if shared.oom.is_full() && !pogo_core::mutant::is_mutated("full Redis is full for ever") {
            // Probe with an empty append. It changes nothing but fails while the server is out of
            // memory.
            let key = shared.keys.last(&shared.me.name);
            if connection.query(cmd("APPEND").arg(key).arg(""), Duration::ZERO).await.is_ok() {
                shared.oom.set_recovered();
            }
        }
        let now = Instant::now();
        if heartbeat.has_more {
            continue;
        }
        if due <= now {
            // Skip renewals that were missed while the process was paused.
            due = (due + renewal_interval(shared.config.ttl)).max(now);
        }
        // Add a millisecond to allow for the server's clock resolution.
        let next = due.min(now + heartbeat.next + Duration::from_millis(1));
        tokio::select! {
            () = sleep_until(next) => {}
            () = shared.renew_early.notified() => {}
        }
    }
}

/// Renews the lease on a separate connection whenever the regular renewal is overdue, so that one
/// lost response does not stop strict children.
pub(crate) async fn renew_as_fallback(shared: &Shared) -> Infallible {
    let config = &shared.config;
    loop {
        shared.renewed.overdue(&*shared.clock, config.ttl).await;
        let link =
            ConnectionId { boot: shared.me.boot, incarnation: shared.me.incarnation, number: 0 };
        let renewed = match Connection::open(config, 0, &shared.keys).await {
            Ok(connection) => renew_once(shared, &connection, link).await.is_ok(),
            Err(_) => false,
        };
        tracing::debug!(target: LOG, member = %shared.me, renewed, "lease renewal is overdue; tried a fallback connection");
        if !renewed {
            sleep(fallback_delay(config.ttl)).await;
        }
    }
}
