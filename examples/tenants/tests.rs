//! Tests the jobs in virtual time. Each test has a private cluster, and a list of tenants in a file.

use std::time::Duration;

use pogo::{ChildError, Status, prelude::*, schedule};
use tempfile::TempDir;
use tokio::time::sleep;

use crate::{files::Files, service::declare, worker::WORKERS};

const MINUTE: Duration = Duration::from_mins(1);

struct Service {
    member: Supervisor,
    directory: TempDir,
}

impl Service {
    async fn start(list: &str) -> Result<Self, ChildError> {
        let directory = tempfile::tempdir()?;
        std::fs::write(directory.path().join("tenants.json"), list)?;

        let files = Files { directory: directory.path().into() };
        let member = declare(files)?.backend("memory://").start().await?;
        sleep(MINUTE).await;
        Ok(Self { member, directory })
    }

    async fn edit(&self, list: &str) -> Exit {
        std::fs::write(self.directory.path().join("next.json"), list)?;
        std::fs::rename(
            self.directory.path().join("next.json"),
            self.directory.path().join("tenants.json"),
        )?;
        Ok(WORKERS.poll_now(&self.member).await?)
    }
}

#[tokio::test(start_paused = true)]
async fn worker_follows_its_settings_and_continues_after_a_pause() -> Exit {
    let service = Service::start(r#"{"tenants": ["acme"]}"#).await?;
    let worker = WORKERS.get(&service.member, "acme")?;
    assert_eq!(worker.call(&()).await?.batch, 1);

    service.edit(r#"{"tenants": ["acme"], "batch": 5}"#).await?;
    sleep(MINUTE).await;
    let report = worker.call(&()).await?;
    assert_eq!((report.batch, report.resumed_at), (5, 0));

    worker.pause().await?;
    service.edit(r#"{"tenants": []}"#).await?;
    service.edit(r#"{"tenants": ["acme"]}"#).await?;
    sleep(MINUTE).await;
    assert_eq!(worker.info().await?.map(|info| info.status), Some(Status::Paused));

    worker.resume().await?;
    assert!(worker.call(&()).await?.resumed_at >= report.offset);
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn tenant_sees_its_own_failure() -> Exit {
    let service = Service::start(r#"{"tenants": ["acme"], "revoked": ["acme"]}"#).await?;

    let info = WORKERS.get(&service.member, "acme")?.info().await?;
    let failure = info.and_then(|info| info.last_failure).ok_or("no failure")?;
    assert_eq!((failure.reason.as_str(), failure.is_customers), ("failed: 401 Unauthorized", true));
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn digest_is_sent_on_the_schedule_of_its_tenant() -> Exit {
    let service = Service::start(r#"{"tenants": [], "digests": {"acme": "@every 5m"}}"#).await?;
    let id = "digest/acme".parse()?;
    let sent =
        async || schedule::history(&service.member, &id).await.map(|history| history.runs.len());

    let before = sent().await?;
    sleep(15 * MINUTE).await;
    assert_eq!(sent().await?, before + 3);
    Ok(())
}
