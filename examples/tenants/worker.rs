//! The worker of one tenant.

use std::time::Duration;

use pogo::prelude::*;
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep_until};

use crate::database::Database;

/// Each worker answers a call with its progress.
pub(crate) const WORKERS: Workers<(), Report> = Workers::named("worker");

const PAUSE_BETWEEN_BATCHES: Duration = Duration::from_secs(1);
/// The worker restarts if a batch takes longer, for example on a dead connection.
const WATCHDOG_INTERVAL: Duration = Duration::from_secs(30);

#[derive(Serialize, Deserialize)]
pub(crate) struct Report {
    member: String,
    pub(crate) batch: i64,
    /// The offset at which this run began.
    pub(crate) resumed_at: i64,
    pub(crate) offset: i64,
}

/// The row is only the tenant's name. The worker reads its settings itself, because a change of the row would restart it.
pub(crate) async fn work<D: Database>(
    database: D,
    tenant: String,
    cx: ChildContext<D::State>,
) -> Exit {
    let (subscription, resumed_at) = database.subscribe(&tenant, &cx).await?;
    let watchdog = cx.watchdog(WATCHDOG_INTERVAL);
    cx.ready();

    let mut offset = resumed_at;
    let mut batch = 0;
    loop {
        match database.batch(&tenant).await {
            Ok(latest) => batch = latest,
            Err(error) => {
                tracing::warn!(%error, "cannot read the settings, so they stay as they are");
            }
        }

        offset = database.process(&subscription, offset, batch).await?;
        watchdog.progress();

        // The worker responds to calls and stop requests between batches.
        let next_batch = Instant::now() + PAUSE_BETWEEN_BATCHES;
        loop {
            let request = tokio::select! {
                () = sleep_until(next_batch) => break,
                request = WORKERS.next_request(&cx) => request,
            };
            let Some(((), reply)) = request else { return Ok(()) };
            reply.send(Report { member: cx.member().to_string(), batch, resumed_at, offset });
        }
    }
}
