//! Lease renewal, four times per TTL (R16).

use std::{sync::atomic::Ordering, time::Duration};

use pogo_core::mutant::is_mutated;
use tokio::time::{Instant, sleep, sleep_until};
use tracing::Level;

use super::{LogStore, SessionRequests, Shared, StoreError, generation::is_intact};
use crate::store::{ConnectionId, fallback_delay, lock, renewal_interval};

/// The store's response to a renewal.
#[derive(Debug, Clone, Copy)]
pub struct Heartbeat {
    /// The number of the newest log entry.
    pub newest: i64,
    /// The time after which the store needs another renewal, for example to expire the lease of another member.
    pub repeat_after: Option<Duration>,
}

/// Renews the lease. The renewal counts only if `replication`, which is awaited afterwards, succeeds.
async fn heartbeat<S: LogStore>(
    shared: &Shared<S>,
    connection: &S::Connection,
    link: ConnectionId,
    replication: impl Future<Output = Result<(), StoreError>>,
) -> Result<Heartbeat, StoreError> {
    let sent = shared.clock.now().mono;
    let emitted = lock(&shared.memory).known.revision;
    let read_up_to = shared.dumps.lowest(emitted);
    let heartbeat = shared.store.renew(connection, &shared.caller(link), Some(read_up_to)).await?;
    replication.await?;

    let sent =
        if is_mutated("lease counts from the reply") { shared.clock.now().mono } else { sent };
    shared.renewed.acknowledge(sent);
    shared.newest.fetch_max(heartbeat.newest, Ordering::AcqRel);
    Ok(heartbeat)
}

/// Renews the lease on a connection that serves no other request.
pub async fn renew_once<S: LogStore>(
    shared: &Shared<S>,
    connection: &S::Connection,
    link: ConnectionId,
) -> Result<(), StoreError> {
    heartbeat(shared, connection, link, shared.store.replicate(connection)).await.map(drop)
}

/// Renews the lease periodically until a renewal fails, and returns that error.
pub(super) async fn keep_alive<S: SessionRequests>(
    shared: &Shared<S>,
    connection: &S::Connection,
    link: ConnectionId,
) -> StoreError {
    let mut due = Instant::now();
    loop {
        let replication = S::replicate_beside(shared, connection);
        let heartbeat = match heartbeat(shared, connection, link, replication).await {
            Ok(heartbeat) => heartbeat,
            Err(failure) => return failure,
        };

        if shared.is_full()
            && !is_mutated("full Redis is full for ever")
            && S::has_space(shared, connection).await
        {
            shared.set_has_space();
        }

        let now = Instant::now();
        if due <= now {
            // Skip renewals that were missed while the process was paused.
            due = (due + renewal_interval(shared.store.ttl())).max(now);
        }
        let next = heartbeat.repeat_after.map_or(due, |delay| due.min(now + delay));

        tokio::select! {
            biased;
            () = sleep_until(next) => {}
            () = shared.renew_early.notified() => {}
        }
    }
}

/// Renews the lease on a separate connection whenever the regular renewal is overdue, so that one
/// lost response does not stop strict children.
pub(super) async fn renew_as_fallback<S: LogStore>(shared: &Shared<S>) -> ! {
    let ttl = shared.store.ttl();
    let link = shared.fallback_link();
    loop {
        shared.renewed.overdue(&*shared.clock, ttl).await;
        shared.log(Level::DEBUG, "lease renewal is overdue; trying a fallback connection");

        let is_renewed = match shared.store.connect(None, 0).await {
            // The server may have changed. A renewal there would extend claims that it has lost.
            Ok(connection) => {
                (is_mutated("fallback renews after a loss")
                    || is_intact(shared, &connection).await.unwrap_or(false))
                    && renew_once(shared, &connection, link).await.is_ok()
            }
            Err(_) => false,
        };

        if !is_renewed {
            sleep(fallback_delay(ttl)).await;
        }
    }
}
