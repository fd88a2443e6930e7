//! The lease: renewed each quarter of its time (R16), and at once when another's ends, so that its end is told then.

use std::{convert::Infallible, time::Duration};

use pogo_core::store::LinkMark;
use redis::cmd;
use tokio::time::{Instant, sleep, sleep_until};

use crate::{LOG, connect::Connection, error::Meaning, scripts::BEAT, session::Shared};

/// Between two renewals at most: they also tell that the connection is whole.
const LONGEST_PAUSE: Duration = Duration::from_secs(15);

/// What the server said to a renewal.
struct Beat {
    /// Somebody who is gone has claims that are still to be freed.
    has_more: bool,
    /// When the next lease ends.
    next: Duration,
}

async fn beat(shared: &Shared, connection: &Connection, link: LinkMark) -> Result<Beat, Meaning> {
    let sent = shared.clock.now().mono;
    let arguments = shared.head(link).into_iter().chain([shared.config.ttl_millis().into_bytes()]);
    let mut answer = connection.run(&BEAT, &shared.keys, arguments).await?;
    shared.renewed.acknowledge(sent);
    let (newest, left, next) = (answer.number()?, answer.number()?, answer.number()?);
    shared.note_newest(newest);
    let next = Duration::from_millis(u64::try_from(next).unwrap_or_default());
    Ok(Beat { has_more: left > 0, next })
}

/// Between two renewals.
fn pause(shared: &Shared) -> Duration {
    (shared.config.ttl / 4).min(LONGEST_PAUSE)
}

/// Renews the lease until that fails; says why it did.
pub(crate) async fn keep_alive(
    shared: &Shared,
    connection: &Connection,
    link: LinkMark,
) -> Meaning {
    let mut due = Instant::now();
    loop {
        let beat = match beat(shared, connection, link).await {
            Ok(beat) => beat,
            Err(meaning) => return meaning,
        };
        if shared.room.is_full() && !pogo_core::mutant::planted("full Redis is full for ever") {
            // Nothing more, and yet it is refused where there is no room.
            let key = shared.keys.last(&shared.me.name);
            if connection.ask(cmd("APPEND").arg(key).arg(""), Duration::ZERO).await.is_ok() {
                shared.room.is_back();
            }
        }
        let now = Instant::now();
        if beat.has_more {
            continue;
        }
        if due <= now {
            // After a pause there is nothing to catch up with.
            due = (due + pause(shared)).max(now);
        }
        // A moment later: the server counts in milliseconds.
        sleep_until(due.min(now + beat.next + Duration::from_millis(1))).await;
    }
}

/// Renews the lease over connections of its own wherever the present one is late with it, or there is none: one
/// answer that does not come ends no strict child.
pub(crate) async fn stand_in(shared: &Shared) -> Infallible {
    let config = &shared.config;
    let patience = pause(shared) + config.ttl / 8;
    loop {
        let due = shared.renewed.sent() + patience;
        let now = shared.clock.now().mono;
        if now < due {
            sleep(due.since(now)).await;
            continue;
        }
        let link = LinkMark { boot: shared.me.boot, incarnation: shared.me.incarnation, number: 0 };
        let renewed = match Connection::open(config, 0, &shared.keys).await {
            Ok(connection) => beat(shared, &connection, link).await.is_ok(),
            Err(_) => false,
        };
        tracing::debug!(target: LOG, member = %shared.me, renewed, "the usual renewal is late");
        if !renewed {
            sleep(config.ttl / 8).await;
        }
    }
}
