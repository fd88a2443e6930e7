//! The singleton and the scheduled jobs.

use std::time::Duration;

use pogo::{prelude::*, schedule::Run};
use tokio::time::sleep;

use crate::{database::Database, worker::WORKERS};

const MONITOR_INTERVAL: Duration = Duration::from_secs(30);

/// Collects the progress of all workers, and logs their sum.
pub(crate) async fn monitor(cx: ChildContext) -> Exit {
    loop {
        sleep(MONITOR_INTERVAL).await;

        let results = WORKERS.call_all(&cx.supervisor()?, &()).await?;
        let failed = results.values().filter(|result| result.is_err()).count();
        let events: i64 = results.values().flatten().map(|report| report.offset).sum();
        tracing::info!(workers = results.len(), failed, events, "collected the workers' progress");
    }
}

/// Stands for a billing system, which would use the tenant and the due time as an idempotency key.
pub(crate) async fn send_invoices<D: Database>(database: D, run: Run) -> Exit {
    for (tenant, _size) in database.tenants().await? {
        tracing::info!(%tenant, due = ?run.due(), "sending an invoice");
    }
    Ok(())
}

/// Stands for a mail, which each tenant gets on its own schedule.
pub(crate) async fn send_digest(run: Run) {
    tracing::info!(tenant = run.key(), due = ?run.due(), "sending a digest");
}
