//! The worker of one tenant.

use std::{sync::Arc, time::Duration};

use pogo::prelude::*;
use serde::{Deserialize, Serialize};
use tokio::time::interval;

use crate::database::Pool;

/// All workers of a member share this value.
pub(crate) struct Worker {
    pub(crate) pool: Arc<Pool>,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct Config {
    pub(crate) tenant: String,
    /// A field from a later release. It is optional, so that both releases can run every worker.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) batch: Option<u64>,
}

#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Progress {
    offset: u64,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct Report {
    member: String,
    batch: u64,
    /// The offset at which this run began.
    resumed_at: u64,
    offset: u64,
}

impl Callable for Worker {
    type Request = ();
    type Reply = Report;
}

impl Child for Worker {
    const KIND: &'static str = "worker";
    type Args = Config;
    type State = Progress;

    async fn run(&self, args: Config, cx: ChildContext<Progress>) -> Exit {
        // If a release cannot decode the state, this error returns the worker to an older member.
        let mut progress = cx.inherited()?.unwrap_or_default();
        let _subscription = self.pool.subscribe(&args.tenant)?;
        let resumed_at = progress.offset;
        let batch = args.batch.unwrap_or(1);
        let mut tick = interval(Duration::from_secs(1));
        cx.ready();
        loop {
            tokio::select! {
                _ = tick.tick() => {
                    // After a crash, the successor repeats the events since the last checkpoint.
                    progress.offset = self.pool.process(progress.offset, batch).await;
                    cx.checkpoint(&progress).await?;
                }
                request = cx.next_request::<Self>() => {
                    let Some(((), reply)) = request else { return Ok(()) };
                    reply.send(Report { member: cx.member().to_string(), batch, resumed_at, offset: progress.offset });
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::{error::Error, fs};

    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn worker_continues_on_another_member() -> Result<(), Box<dyn Error>> {
        let directory = tempfile::tempdir()?;
        fs::write(
            directory.path().join("tenants.json"),
            r#"{"revision": 1, "tenants": ["acme"]}"#,
        )?;
        let pool = Arc::new(Pool::new(directory.path()));
        let join = |name| {
            let member = Supervisor::builder("tenants").backend("memory://tenants").name(name);
            member
                .exclusivity(Exclusivity::Singleton)
                .kind(Worker { pool: Arc::clone(&pool) })
                .start()
        };
        let first = join("first").await?;
        let list = pool.tenants().await?;
        let spec = ChildSpec::new::<Worker>(
            "acme",
            &Config { tenant: list.tenants[0].clone(), batch: None },
        )?;
        first.apply_set("tenants", list.revision, [spec.clone()]).await?;
        while first.child_ref::<Worker>(spec.id.clone()).call(&()).await?.offset == 0 {}

        let second = join("second").await?;
        second.ready().await?;
        first.leave().await;
        let report = second.child_ref::<Worker>(spec.id).call(&()).await?;
        assert_eq!(report.member, "second");
        assert!(report.resumed_at > 0);
        Ok(())
    }
}
