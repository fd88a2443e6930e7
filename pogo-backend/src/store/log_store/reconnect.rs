//! A session's background task: renews the lease, follows the change log and reconnects.
//!
//! A new connection is used for requests only after checking that:
//!
//! 1. the store has the same generation and has lost no data, and the member's hold is still valid;
//! 2. the member is still registered;
//! 3. the member's connection id has been updated, which fences writes from older connections.

use std::sync::{Arc, atomic::Ordering};

use pogo_core::{membership::Event, mutant::is_mutated};
use tokio::time::sleep;
use tracing::Level;

use super::{
    LogLine, SessionRequests, Shared, StoreError,
    feed::Feed,
    generation::is_intact,
    lease::{keep_alive, renew_as_fallback},
};
use crate::store::{ConnectionId, Disconnect, Outage};

/// Keeps the session going until it ends.
pub(super) async fn run<S: SessionRequests>(
    shared: Arc<Shared<S>>,
    feed: Feed<S>,
    connection: Arc<S::Connection>,
    link: ConnectionId,
) {
    tokio::select! {
        biased;
        never = renew_as_fallback(&shared), if !is_mutated("no stand-in on Redis") => never,
        () = maintain(&shared, feed, connection, link) => {}
    }
}

async fn maintain<S: SessionRequests>(
    shared: &Shared<S>,
    mut feed: Feed<S>,
    mut connection: Arc<S::Connection>,
    mut link: ConnectionId,
) {
    let member = &shared.me;
    let mut outage = Outage::none(shared.events.clone());
    loop {
        let mut disconnect = tokio::select! {
            biased;
            disconnect = shared.link.failed(link) => disconnect,
            failure = keep_alive(shared, &connection, link) => failure.disconnect_reason(),
            failure = S::watch(shared, &connection) => failure.disconnect_reason(),
            // The feed comes last, because it can use up the budget of the task.
            Err(disconnect) = feed.follow(&connection) => disconnect,
        };

        connection = loop {
            shared.link.set_down(&disconnect);
            let Disconnect::Broken(error) = &disconnect else {
                shared.log(Level::DEBUG, "the session has ended");
                return shared.emit(Event::Evicted);
            };

            let reason = error.to_string();
            outage.tell(&reason);
            if let Some(message) = outage.warning(&reason, !error.is_retryable()) {
                S::log(LogLine { level: Level::WARN, member, message, reason: Some(&reason) });
            }

            sleep(outage.pause(shared.store.random_u64().unwrap_or_default())).await;
            link.number += 1;
            match reopen(shared, &connection, outage.tries(), link).await {
                Ok(opened) => break Arc::new(opened),
                Err(again) => disconnect = again,
            }
        };

        shared.link.set_up(Arc::clone(&connection), link);
        shared.log(Level::INFO, "the store is available again");
        outage.end();
        shared.is_full.store(false, Ordering::Release);
        shared.newest.store(0, Ordering::Release);
    }
}

/// Connects to the current primary, checks for data loss and registers the new connection.
async fn reopen<S: SessionRequests>(
    shared: &Shared<S>,
    failed: &S::Connection,
    tries: u32,
    link: ConnectionId,
) -> Result<S::Connection, Disconnect> {
    let connection = shared.store.connect(Some(failed), tries).await.map_err(Disconnect::Broken)?;
    shared.reconnects.fetch_add(1, Ordering::SeqCst);

    if !is_intact(shared, &connection).await.map_err(StoreError::disconnect_reason)? {
        let message = if shared.has_hold_lapsed() {
            "this member has lost contact for longer than `failover` allows, and the server may have changed: joining again"
        } else {
            "the store has lost data: joining again"
        };
        shared.log(Level::WARN, message);
        return Err(Disconnect::Ended);
    }

    S::resume(shared, &connection, link).await.map_err(StoreError::disconnect_reason)?;
    Ok(connection)
}
