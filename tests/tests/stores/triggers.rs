//! Triggers and run history between members that share only a store and cannot call each other.

use std::time::Duration;

use pogo::{
    Args,
    prelude::*,
    schedule::{self, Outcome, Schedule, ScheduleState},
};
use tokio::time::timeout;

use crate::{
    each_store::{Store, on_each_store},
    supervisors::shows,
};

async fn job((): (), cx: ChildContext<ScheduleState>) -> Exit {
    Schedule::new("0 0 29 2 */7")?.run(&cx, |_| async { Ok(()) }).await
}

async fn job_is_triggered(store: Store) {
    let server = store.start().await;
    let url = store.url(&server.endpoints(), "triggers", "");
    let member = |name| Supervisor::builder("jobs").backend(&url).name(name);
    let worker = member("worker").kind_fn("job", job).start().await.unwrap();
    let client = member("client").start().await.unwrap();
    let id: ChildId = "report".parse().unwrap();
    let spec = ChildSpec::of_kind(id.clone(), "job".parse().unwrap(), Args::new(&()).unwrap());
    client.start_child(spec).await.unwrap();
    shows(&client, &id, "the job has published its schedule", |child| child.app_status.is_some())
        .await;
    let mut triggered = schedule::trigger(&client, &id).await.unwrap();
    let run = timeout(Duration::from_secs(60), triggered.wait()).await.unwrap().unwrap();
    assert_eq!(run.outcome, Outcome::Succeeded);
    worker.shutdown().await;
    assert_eq!(schedule::history(&client, &id).await.unwrap().runs, [run]);
    client.shutdown().await;
}

on_each_store! {
    etcd: default, redis: soak, postgres: default;
    job_is_triggered,
}
