//! A session's task: renewals and the feed over one connection, and the next one where it breaks.
//!
//! A new connection serves once three things are certain: the store is in the life that the session
//! began in, with nothing less in it than was seen; the lease is still there; and the member's link key
//! names this connection, so that nothing which an earlier one sent comes through any more. The lease is
//! renewed before that: a store that is full takes no keys for long, and no member is to end for it.

use std::{sync::Arc, time::Duration};

use etcd_client::{Compare, CompareOp, PutOptions, Txn, TxnOp};
use pogo_core::store::{Fall, LinkMark, Outage, encode, lock};
use tokio::time::sleep;

use crate::{
    LOG,
    connect::Connection,
    error::{Intent, Meaning},
    feed::{Feed, fall},
    lease::{keep_alive, stand_in},
    life::{goes_on, random},
    session::Shared,
};

/// How often a store that takes no changes is asked again.
const LONGEST_PAUSE: Duration = Duration::from_secs(1);

/// Keeps the session going until it ends.
pub(crate) async fn run(
    shared: Arc<Shared>,
    feed: Feed,
    connection: Arc<Connection>,
    mark: LinkMark,
) {
    tokio::select! {
        () = hold(&shared, feed, connection, mark) => {}
        never = stand_in(&shared), if !pogo_core::mutant::planted("no stand-in on etcd") => match never {},
    }
}

async fn hold(
    shared: &Shared,
    mut feed: Feed,
    mut connection: Arc<Connection>,
    mut mark: LinkMark,
) {
    let mut outage = Outage::none(feed.teller());
    let mut is_current = true;
    loop {
        let serving = async {
            if !is_current {
                if let Err(fall) = take_over(shared, &connection, mark, &mut outage).await {
                    return fall;
                }
                shared.link.set_up(Arc::clone(&connection), mark);
                tracing::info!(target: LOG, member = %shared.me, "the store serves this member again");
                outage.end();
            }
            shared.link.failed(mark).await
        };
        feed.learn_term(&connection, connection.term);
        let mut fell = tokio::select! {
            meaning = keep_alive(shared, &connection) => fall(meaning),
            fall = feed.follow(shared, &connection) => fall,
            fall = serving => fall,
        };
        connection = loop {
            if matches!(fell, Fall::Doubted) && std::mem::replace(&mut outage.is_doubted, true) {
                // Two say so.
                fell = Fall::Ended;
            }
            shared.link.set_down(&fell);
            match &fell {
                Fall::Ended => {
                    tracing::debug!(target: LOG, member = %shared.me, "the session has ended");
                    return feed.tell_end(shared);
                }
                Fall::Broken(error) => tell(&mut outage, shared, &error.to_string()),
                Fall::Doubted => {}
            }
            sleep(outage.pause(random().unwrap_or_default())).await;
            mark.number += 1;
            match reopen(shared, connection.index, outage.tries()).await {
                Ok(opened) => break Arc::new(opened),
                Err(again) => fell = again,
            }
        };
        is_current = false;
    }
}

/// Tells why the member is not served.
fn tell(outage: &mut Outage, shared: &Shared, reason: &str) {
    if outage.tell(reason) {
        tracing::warn!(target: LOG, member = %shared.me, %reason, "the store does not serve this member");
    }
}

/// A connection to the server after the one that fell, or to one further on, if the store is still in the life
/// that the session began in.
async fn reopen(shared: &Shared, fallen: usize, tries: u32) -> Result<Connection, Fall> {
    let from = fallen.wrapping_add(usize::try_from(tries).unwrap_or_default());
    let opened = Connection::open(&shared.config, from, &shared.keys.epoch()).await;
    let (connection, _) = opened.map_err(Fall::Broken)?;
    let memory = lock(&shared.memory).clone();
    if !goes_on(&connection, &shared.keys, &shared.entered, &memory).await.map_err(fall)? {
        tracing::warn!(target: LOG, member = %shared.me, "the store has lost data: joining again");
        return Err(Fall::Ended);
    }
    Ok(connection)
}

/// Makes this connection the member's current one, and waits for as long as the store takes no changes: the
/// lease is renewed over it meanwhile, and the feed followed.
async fn take_over(
    shared: &Shared,
    connection: &Connection,
    mark: LinkMark,
    outage: &mut Outage,
) -> Result<(), Fall> {
    let key = shared.keys.link(&shared.me.name);
    loop {
        let is_mine =
            Compare::lease(shared.keys.member(&shared.me.name), CompareOp::Equal, shared.lease);
        let leased = PutOptions::new().with_lease(shared.lease);
        let write = TxnOp::put(key.clone(), encode(&mark), Some(leased));
        let mut kv = connection.kv.clone();
        let answer = connection.answer(kv.txn(Txn::new().when([is_mine]).and_then([write]))).await;
        let refused = match answer {
            Ok(answer) if answer.succeeded() => return Ok(()),
            Ok(_gone) => return Err(Fall::Ended),
            Err(Meaning::Full) if pogo_core::mutant::planted("full etcd ends a stay") => {
                return Err(Fall::Ended);
            }
            Err(refused @ (Meaning::Full | Meaning::Refused(_))) => refused,
            Err(Meaning::LeaseGone) => return Err(Fall::Ended),
            Err(meaning) => return Err(fall(meaning)),
        };
        let error = refused.into_error(Intent::Read, 0);
        tell(outage, shared, &error.to_string());
        shared.link.set_down(&Fall::Broken(error));
        sleep(LONGEST_PAUSE).await;
    }
}
