//! A session's background task: renews the lease, follows the watch and reconnects.
//!
//! A new connection is used for requests only after checking that:
//!
//! 1. the store has the same generation and has lost no data;
//! 2. the lease still exists;
//! 3. the member's connection key has been updated, which fences writes from older connections.
//!
//! Lease renewal starts before the last step, because a full store rejects that write and members
//! must survive this. On a full store, the connection serves reads meanwhile.

use std::{sync::Arc, time::Duration};

use etcd_client::{Compare, CompareOp, PutOptions, Txn, TxnOp};
use pogo_backend::store::{
    ConnectionId, Disconnect, FeedItem, Outage, Sender, encode, lock, random_u64,
};
use pogo_core::membership::Event;
use tokio::time::sleep;

use crate::{
    LOG, NAME,
    connect::Connection,
    error::{Failure, Intent},
    feed::{Feed, disconnect_reason},
    generation::is_intact,
    lease::{keep_alive, renew_as_fallback},
    maintenance,
    session::Shared,
};

/// The retry interval while the store rejects writes.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// Keeps the session going until it ends.
pub(crate) async fn run(
    shared: Arc<Shared>,
    feed: Feed,
    connection: Arc<Connection>,
    mark: ConnectionId,
) {
    tokio::select! {
        () = maintain(&shared, feed, connection, mark) => {}
        never = maintenance::run(&shared) => never,
        never = renew_as_fallback(&shared), if !pogo_core::mutant::is_mutated("no stand-in on etcd") => never,
    }
}

async fn maintain(
    shared: &Shared,
    mut feed: Feed,
    mut connection: Arc<Connection>,
    mut mark: ConnectionId,
) {
    let mut outage = Outage::none(feed.event_sender());
    let mut is_current = true;
    let events = feed.event_sender();

    loop {
        let serving = serve(shared, &connection, mark, is_current, &mut outage, &events);
        feed.learn_term(&connection, connection.term);
        let mut failure = tokio::select! {
            failure = keep_alive(shared, &connection) => disconnect_reason(failure),
            disconnect = feed.follow(shared, &connection) => disconnect,
            disconnect = serving => disconnect,
        };
        if shared.is_full() {
            events.send(FeedItem::Event(Event::ReadOnly(false)));
        }

        connection = loop {
            if matches!(failure, Disconnect::Doubted)
                && std::mem::replace(&mut outage.is_doubted, true)
            {
                // A second report confirms that the session has ended.
                failure = Disconnect::Ended;
            }

            shared.link.set_down(&failure);
            match &failure {
                Disconnect::Ended => {
                    tracing::debug!(target: LOG, member = %shared.me, "the session has ended");
                    return feed.emit_evicted(shared);
                }
                Disconnect::Broken(error) => report_outage(&mut outage, shared, &error.to_string()),
                Disconnect::Doubted => {}
            }

            sleep(outage.pause(random_u64(NAME).unwrap_or_default())).await;
            mark.number += 1;
            match reopen(shared, connection.index, outage.tries()).await {
                Ok(opened) => break Arc::new(opened),
                Err(again) => failure = again,
            }
        };

        is_current = false;
    }
}

/// Offers the connection for requests until one of them fails. `is_current` means that it is registered already.
async fn serve(
    shared: &Shared,
    connection: &Arc<Connection>,
    mark: ConnectionId,
    mut is_current: bool,
    outage: &mut Outage,
    events: &Sender,
) -> Disconnect {
    let mut full = shared.full.subscribe();
    loop {
        if !is_current {
            if let Err(disconnect) = take_over(shared, connection, mark, outage, events).await {
                return disconnect;
            }
            shared.link.set_up(Arc::clone(connection), mark);
            if shared.full.send_replace(false) {
                events.send(FeedItem::Event(Event::ReadOnly(false)));
            }
            tracing::info!(target: LOG, member = %shared.me, "the store is available again");
            outage.end();
        }

        tokio::select! {
            biased;
            disconnect = shared.link.failed(mark) => return disconnect,
            () = async { drop(full.wait_for(|is_full| *is_full).await) } => is_current = false,
        }
    }
}

/// Reports degraded health, and logs the beginning and the cause of an outage.
fn report_outage(outage: &mut Outage, shared: &Shared, reason: &str) {
    outage.tell(reason);
    if let Some(message) = outage.warning(reason, false) {
        tracing::warn!(target: LOG, member = %shared.me, %reason, "{message}");
    }
}

/// Connects to a later endpoint than the failed one, and checks that the store has lost no data.
async fn reopen(
    shared: &Shared,
    failed_index: usize,
    tries: u32,
) -> Result<Connection, Disconnect> {
    let from = failed_index.wrapping_add(usize::try_from(tries).unwrap_or_default());
    let opened = Connection::open(&shared.config, from, &shared.keys.epoch()).await;
    let (connection, _) = opened.map_err(Disconnect::Broken)?;

    let memory = lock(&shared.memory).clone();
    if !is_intact(&connection, &shared.keys, &shared.entered, &memory)
        .await
        .map_err(disconnect_reason)?
    {
        tracing::warn!(target: LOG, member = %shared.me, "the store has lost data: joining again");
        return Err(Disconnect::Ended);
    }
    Ok(connection)
}

/// Registers this connection as the member's current one. Retries while the store rejects writes.
/// Lease renewal and the watch continue meanwhile.
async fn take_over(
    shared: &Shared,
    connection: &Arc<Connection>,
    mark: ConnectionId,
    outage: &mut Outage,
    events: &Sender,
) -> Result<(), Disconnect> {
    let key = shared.keys.link(&shared.me.name);
    let mut is_read_only = false;
    loop {
        let is_mine =
            Compare::lease(shared.keys.member(&shared.me.name), CompareOp::Equal, shared.lease);
        let leased = PutOptions::new().with_lease(shared.lease);
        let write = TxnOp::put(key.clone(), encode(&mark), Some(leased));

        let mut kv = connection.kv.clone();
        let response =
            connection.with_timeout(kv.txn(Txn::new().when([is_mine]).and_then([write]))).await;
        let refused = match response {
            Ok(response) if response.succeeded() => return Ok(()),
            Ok(_gone) => return Err(Disconnect::Ended),
            Err(Failure::Full) if pogo_core::mutant::is_mutated("full etcd ends a stay") => {
                return Err(Disconnect::Ended);
            }
            Err(refused @ (Failure::Full | Failure::Refused(_))) => refused,
            Err(Failure::LeaseGone) => return Err(Disconnect::Ended),
            Err(failure) => return Err(disconnect_reason(failure)),
        };

        let is_full = matches!(refused, Failure::Full);
        let error = refused.into_error(Intent::Read, 0);
        report_outage(outage, shared, &error.to_string());

        if is_full && !std::mem::replace(&mut is_read_only, true) {
            shared.full.send_replace(true);
            shared.link.set_up(Arc::clone(connection), mark);
            events.send(FeedItem::Event(Event::ReadOnly(true)));
        } else if !is_read_only {
            shared.link.set_down(&Disconnect::Broken(error));
        }

        tokio::select! {
            disconnect = shared.link.failed(mark), if is_read_only => return Err(disconnect),
            () = sleep(RETRY_INTERVAL) => {}
        }
    }
}
