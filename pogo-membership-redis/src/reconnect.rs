//! A session's background task: renews the lease, follows the change log and reconnects.
//!
//! A new connection is used for requests only after checking that:
//!
//! 1. the store has the same generation and has lost no data;
//! 2. the member is still registered;
//! 3. the member's connection id has been updated, which fences writes from older connections;
//! 4. with `replicas=N`, enough replicas have acknowledged a lease renewal.

use std::sync::{Arc, atomic::Ordering};

use pogo_core::store::{ConnectionId, Disconnect, Outage, lock, random_u64};
use tokio::time::sleep;

use crate::{
    LOG, NAME,
    address::Servers,
    cluster::track_nodes,
    connect::Connection,
    error::Failure,
    feed::Feed,
    generation::is_intact,
    lease::{keep_alive, renew_as_fallback, renew_once},
    quota,
    scripts::REGISTER_CONNECTION,
    sentinel::wait_for_failover,
    session::Shared,
};

/// Keeps the session going until it ends.
pub(crate) async fn run(
    shared: Arc<Shared>,
    feed: Feed,
    connection: Arc<Connection>,
    mark: ConnectionId,
) {
    tokio::select! {
        () = maintain(&shared, feed, connection, mark) => {}
        never = quota::log_warnings(&shared) => match never {},
        never = renew_as_fallback(&shared), if !pogo_core::mutant::is_mutated("no stand-in on Redis") => match never {},
    }
}

async fn maintain(
    shared: &Shared,
    mut feed: Feed,
    mut connection: Arc<Connection>,
    mut mark: ConnectionId,
) {
    let member = &shared.me;
    let mut outage = Outage::none(feed.event_sender());
    loop {
        let mut disconnect = tokio::select! {
            failure = keep_alive(shared, &connection, mark) => failure.disconnect_reason(),
            failure = watch_topology(shared, &connection) => failure.disconnect_reason(),
            disconnect = feed.follow(shared, &connection) => disconnect,
            disconnect = shared.link.failed(mark) => disconnect,
        };
        connection = loop {
            shared.link.set_down(&disconnect);
            let Disconnect::Broken(error) = &disconnect else {
                tracing::debug!(target: LOG, %member, "the session has ended");
                return feed.emit_evicted();
            };
            let reason = error.to_string();
            if outage.tell(&reason) {
                tracing::warn!(target: LOG, %member, %reason, "the store is unavailable; retrying");
            }
            sleep(outage.pause(random_u64(NAME).unwrap_or_default())).await;
            mark.number += 1;
            match reopen(shared, connection.index, outage.tries(), mark).await {
                Ok(opened) => break Arc::new(opened),
                Err(again) => disconnect = again,
            }
        };
        shared.link.set_up(Arc::clone(&connection), mark);
        tracing::info!(target: LOG, %member, "the store is available again");
        outage.end();
        shared.oom.reset();
        shared.newest.store(0, Ordering::Release);
    }
}

/// Follows changes of the deployment until `connection` must be replaced.
async fn watch_topology(shared: &Shared, connection: &Connection) -> Failure {
    let config = &shared.config;
    match &config.servers {
        Servers::Sentinels { master } => wait_for_failover(config, master, connection).await,
        Servers::Plain | Servers::Cluster => track_nodes(config, connection).await,
    }
}

/// Connects to the current primary, checks for data loss and registers the new connection.
async fn reopen(
    shared: &Shared,
    failed_index: usize,
    tries: u32,
    mark: ConnectionId,
) -> Result<Connection, Disconnect> {
    let from = failed_index.wrapping_add(usize::try_from(tries).unwrap_or_default());
    let connection =
        Connection::open(&shared.config, from, &shared.keys).await.map_err(Disconnect::Broken)?;
    let memory = lock(&shared.memory).clone();
    let is_intact = is_intact(&connection, &shared.keys, &shared.entered, &memory).await;
    if !is_intact.map_err(Failure::disconnect_reason)? {
        tracing::warn!(target: LOG, member = %shared.me, "the store has lost data: joining again");
        return Err(Disconnect::Ended);
    }
    let linked =
        connection.run(&REGISTER_CONNECTION, &shared.keys, shared.session_args(mark)).await;
    linked.map_err(Failure::disconnect_reason)?;
    if shared.config.replicas > 0 {
        renew_once(shared, &connection, mark).await.map_err(Failure::disconnect_reason)?;
    }
    Ok(connection)
}
