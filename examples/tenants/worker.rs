//! The worker of one tenant.

use std::time::Duration;

use pogo::prelude::*;
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep_until};

use crate::database::Database;

const PAUSE_BETWEEN_BATCHES: Duration = Duration::from_secs(1);
/// The worker restarts if a batch takes longer, for example on a dead connection.
const WATCHDOG_INTERVAL: Duration = Duration::from_secs(30);

/// All workers of a member share this value, and thus one connection pool.
pub(crate) struct Worker<D> {
    pub(crate) database: D,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct Report {
    member: String,
    batch: i64,
    /// The offset at which this run began.
    resumed_at: i64,
    pub(crate) offset: i64,
}

impl<D: Database> Callable for Worker<D> {
    type Request = ();
    type Reply = Report;
}

impl<D: Database> Child for Worker<D> {
    const KIND: &'static str = "worker";
    /// The tenant's name. Its settings are not arguments, because a change of those restarts the worker.
    type Args = String;
    type State = D::State;

    async fn run(&self, args: String, cx: ChildContext<D::State>) -> Exit {
        let tenant = args.as_str();
        let (subscription, resumed_at) = self.database.subscribe(tenant, &cx).await?;
        let watchdog = cx.watchdog(WATCHDOG_INTERVAL);
        cx.ready();

        let mut offset = resumed_at;
        let mut batch = 0;
        loop {
            match self.database.batch(tenant).await {
                Ok(latest) => batch = latest,
                Err(error) => {
                    tracing::warn!(%error, "cannot read the settings, so they stay as they are");
                }
            }

            offset = self.database.process(&subscription, offset, batch).await?;
            watchdog.progress();

            // The worker responds to calls and stop requests between batches.
            let next_batch = Instant::now() + PAUSE_BETWEEN_BATCHES;
            loop {
                let request = tokio::select! {
                    () = sleep_until(next_batch) => break,
                    request = cx.next_request::<Self>() => request,
                };
                let Some(((), reply)) = request else { return Ok(()) };
                reply.send(Report { member: cx.member().to_string(), batch, resumed_at, offset });
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{database::Tenant, files::Files};

    #[tokio::test(flavor = "multi_thread")]
    async fn worker_follows_its_settings_and_continues_on_another_member() -> Exit {
        let directory = tempfile::tempdir()?;
        let list = directory.path().join("tenants.json");
        std::fs::write(&list, r#"{"tenants": ["acme"]}"#)?;
        let files = Files { directory: directory.path().into() };
        let join = |name| {
            let member = Supervisor::builder("tenants").backend("memory://tenants").name(name);
            member
                .exclusivity(Exclusivity::Singleton)
                .kind(Worker { database: files.clone() })
                .start()
        };

        let first = join("first").await?;
        for Tenant { name, cost } in files.clone().tenants().await? {
            first.start_child(ChildSpec::new::<Worker<Files>>(&name, &name)?.cost(cost)).await?;
        }
        let worker = first.named::<Worker<Files>>("acme")?;
        assert_eq!(worker.call(&()).await?.batch, 1);

        std::fs::write(&list, r#"{"tenants": ["acme"], "batch": 5}"#)?;
        while worker.call(&()).await?.batch != 5 {}
        assert_eq!(worker.call(&()).await?.resumed_at, 0, "the worker has restarted");

        let second = join("second").await?;
        second.ready().await?;
        first.leave().await;

        let report = second.named::<Worker<Files>>("acme")?.call(&()).await?;
        assert_eq!(report.member, "second");
        assert!(report.resumed_at > 0);
        Ok(())
    }
}
