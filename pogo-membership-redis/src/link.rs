//! A session's task: renewals and the feed over one connection, and the next one where it breaks.
//!
//! A new connection serves once three things are certain: the store is in the life that the session began in, with
//! nothing less in it than was seen; the member is still there; and its link names this connection, so that nothing
//! which an earlier one sent comes through any more.

use std::sync::{Arc, atomic::Ordering};

use pogo_core::store::{Fall, LinkMark, Outage, lock};
use tokio::time::sleep;

use crate::{
    LOG,
    connect::Connection,
    error::Meaning,
    feed::Feed,
    lease::{keep_alive, stand_in},
    life::{goes_on, random},
    scripts::LINK,
    session::Shared,
};

/// Keeps the session going until it ends.
pub(crate) async fn run(
    shared: Arc<Shared>,
    feed: Feed,
    connection: Arc<Connection>,
    mark: LinkMark,
) {
    tokio::select! {
        () = hold(&shared, feed, connection, mark) => {}
        never = stand_in(&shared), if !pogo_core::mutant::planted("no stand-in on Redis") => match never {},
    }
}

async fn hold(
    shared: &Shared,
    mut feed: Feed,
    mut connection: Arc<Connection>,
    mut mark: LinkMark,
) {
    let member = &shared.me;
    let mut outage = Outage::none(feed.teller());
    loop {
        let mut fall = tokio::select! {
            meaning = keep_alive(shared, &connection, mark) => meaning.fall(),
            fall = feed.follow(shared, &connection) => fall,
            fall = shared.link.failed(mark) => fall,
        };
        connection = loop {
            shared.link.set_down(&fall);
            let Fall::Broken(error) = &fall else {
                tracing::debug!(target: LOG, %member, "the session has ended");
                return feed.tell_end();
            };
            let reason = error.to_string();
            if outage.tell(&reason) {
                tracing::warn!(target: LOG, %member, %reason, "the store does not serve this member");
            }
            sleep(outage.pause(random().unwrap_or_default())).await;
            mark.number += 1;
            match reopen(shared, connection.index, outage.tries(), mark).await {
                Ok(opened) => break Arc::new(opened),
                Err(again) => fall = again,
            }
        };
        shared.link.set_up(Arc::clone(&connection), mark);
        tracing::info!(target: LOG, %member, "the store serves this member again");
        outage.end();
        shared.room.is_open();
        shared.newest.store(0, Ordering::Release);
    }
}

/// A connection that serves: to the server that takes changes by now.
async fn reopen(
    shared: &Shared,
    fallen: usize,
    tries: u32,
    mark: LinkMark,
) -> Result<Connection, Fall> {
    let from = fallen.wrapping_add(usize::try_from(tries).unwrap_or_default());
    let connection =
        Connection::open(&shared.config, from, &shared.keys).await.map_err(Fall::Broken)?;
    let memory = lock(&shared.memory).clone();
    let goes_on = goes_on(&connection, &shared.keys, &shared.entered, &memory).await;
    if !goes_on.map_err(Meaning::fall)? {
        tracing::warn!(target: LOG, member = %shared.me, "the store has lost data: joining again");
        return Err(Fall::Ended);
    }
    let linked = connection.run(&LINK, &shared.keys, shared.head(mark)).await;
    linked.map_err(Meaning::fall)?;
    Ok(connection)
}
