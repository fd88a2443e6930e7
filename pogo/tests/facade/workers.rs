//! Tests a worker for each row, in virtual time.

use std::{fmt, future, io, time::Duration};

use pogo::{Builder, CallError, ChildInfo, Status, prelude::*};
use serde::{Deserialize, Serialize};
use tokio::{sync::watch, time::sleep};

const FEEDS: Workers<(), u32> = Workers::named("feed");
const SECOND: Duration = Duration::from_secs(1);
const HOUR: Duration = Duration::from_hours(1);

#[derive(Clone, Serialize, Deserialize)]
struct Row {
    key: u32,
    value: u32,
}

impl fmt::Display for Row {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.key.fmt(f)
    }
}

fn rows(count: u32, value: u32) -> Vec<Row> {
    (0..count).map(|key| Row { key, value }).collect()
}

/// Returns a job whose rows only `poll_now` refreshes.
fn feeds(initial: Vec<Row>) -> (watch::Sender<Vec<Row>>, Job<Row>) {
    let (table, current) = watch::channel(initial);
    let load = move || future::ready(io::Result::Ok(current.borrow().clone()));
    (table, Job::for_rows(FEEDS, 24 * HOUR, load))
}

async fn serve(row: Row, cx: ChildContext) -> Exit {
    sleep(SECOND).await;
    cx.ready();
    while let Some(((), reply)) = FEEDS.next_request(&cx).await {
        reply.send(row.value);
    }
    Ok(())
}

async fn start(builder: Builder) -> Supervisor {
    let member = builder.start().await.unwrap();
    sleep(60 * SECOND).await;
    member
}

fn private() -> Builder {
    Supervisor::builder("test").backend("memory://")
}

async fn info(member: &Supervisor, key: u32) -> ChildInfo {
    FEEDS.get(member, key).unwrap().info().await.unwrap().unwrap()
}

#[tokio::test(start_paused = true)]
async fn function_answers_calls_as_a_singleton() {
    let (table, job) = feeds(rows(2, 7));
    let member = start(private().job(job, serve)).await;
    assert!(info(&member, 0).await.token.is_some());

    let third = FEEDS.get(&member, 2).unwrap();
    assert!(matches!(third.call(&()).await, Err(CallError::NotFound { .. })));
    table.send_replace(rows(3, 7));
    FEEDS.poll_now(&member).await.unwrap();
    assert_eq!(third.call(&()).await.unwrap(), 7);

    let replies = FEEDS.call_all(&member, &()).await.unwrap();
    assert_eq!(replies.into_values().flatten().collect::<Vec<_>>(), [7, 7, 7]);
}

#[tokio::test(start_paused = true)]
async fn named_mode_replaces_the_default() {
    let available = |spec: ChildSpec| spec.exclusivity(Exclusivity::Available);
    let by_job = private().job(feeds(rows(1, 0)).1.configure(available), serve);
    let by_builder = private().exclusivity(Exclusivity::Available).job(feeds(rows(1, 0)).1, serve);

    for builder in [by_job, by_builder] {
        let worker = info(&start(builder).await, 0).await;
        assert_eq!((worker.status, worker.token), (Status::Running, None));
    }
}

#[cfg(feature = "gossip")]
#[tokio::test]
async fn member_that_cannot_run_singletons_names_both_remedies() {
    for (parameters, remedy) in
        [("", "quorum=N"), ("?quorum=2&voter=no&seeds=127.0.0.1:1", "use a store")]
    {
        let builder =
            Supervisor::builder("test").backend(format!("gossip://127.0.0.1:0{parameters}"));
        let error = builder.job(feeds(Vec::new()).1, serve).start().await.unwrap_err().to_string();
        assert!(error.contains(remedy) && error.contains("Exclusivity::Available"), "{error}");
    }
}

#[cfg(feature = "gossip")]
#[tokio::test]
async fn workers_of_many_members_are_not_left_to_a_few_voters() {
    let start = |name: &str, seeds: &str| {
        let url = format!("gossip://127.0.0.1:0?quorum=1&accept_loss=yes&name={name}{seeds}");
        Supervisor::builder("test").backend(url).job(feeds(Vec::new()).1, serve).start()
    };
    let voter = start("a", "").await.unwrap();
    let seeds = format!("&seeds={}", voter.me().await.unwrap().address.unwrap());

    // A deploy can add as many members as there are voters.
    let _successor = start("b", &seeds).await.unwrap();

    let error = start("c", &seeds).await.unwrap_err().to_string();
    assert!(error.contains("use a store") && error.contains("Exclusivity::Available"), "{error}");
}

#[tokio::test(start_paused = true)]
async fn changed_workers_take_turns() {
    for (max_starts, most_down) in [(1, 1), (100, 3)] {
        let (table, job) = feeds(rows(12, 1));
        let member = start(private().job(job.max_starts(max_starts), serve)).await;
        table.send_replace(rows(12, 2));
        FEEDS.poll_now(&member).await.unwrap();

        let mut down = Vec::new();
        for _ in 0..150 {
            let children = member.which_children(Listing::Global).await.unwrap();
            down.push(children.iter().filter(|child| child.status != Status::Running).count());
            sleep(SECOND / 10).await;
        }
        assert_eq!(down.into_iter().max(), Some(most_down));

        let replies = FEEDS.call_all(&member, &()).await.unwrap();
        assert_eq!(replies.into_values().flatten().collect::<Vec<_>>(), [2; 12]);
    }
}

#[tokio::test(start_paused = true)]
async fn busy_worker_delays_its_change_for_an_hour_or_until_a_restart() {
    let (table, job) = feeds(rows(2, 1));
    let member = start(private().job(job, |row, cx| async move {
        let _guard = cx.busy().await;
        serve(row, cx).await
    }))
    .await;
    let value = async |key: u32| FEEDS.get(&member, key).unwrap().call(&()).await.unwrap();

    table.send_replace(rows(2, 2));
    FEEDS.poll_now(&member).await.unwrap();
    member.restart_child(&"feed/0".parse().unwrap()).await.unwrap();
    sleep(HOUR.saturating_sub(10 * SECOND)).await;
    assert_eq!([value(0).await, value(1).await], [2, 1]);

    sleep(20 * SECOND).await;
    assert_eq!(value(1).await, 2);
}

#[tokio::test(start_paused = true)]
async fn pause_survives_the_absence_of_its_row_but_not_a_termination() {
    let (table, job) = feeds(rows(2, 0));
    let member = start(private().job(job, serve)).await;
    for key in [0, 1] {
        FEEDS.get(&member, key).unwrap().pause().await.unwrap();
    }

    table.send_replace(Vec::new());
    FEEDS.poll_now(&member).await.unwrap();
    member.terminate_child(&"feed/1".parse().unwrap()).await.unwrap();
    table.send_replace(rows(2, 0));
    FEEDS.poll_now(&member).await.unwrap();
    sleep(10 * SECOND).await;

    let statuses = [info(&member, 0).await.status, info(&member, 1).await.status];
    assert_eq!(statuses, [Status::Paused, Status::Running]);
}

#[tokio::test(start_paused = true)]
async fn last_failure_outlasts_the_recovery() {
    let member = start(private().job(feeds(rows(1, 0)).1, |_, cx| async move {
        loop {
            (cx.attempt() > 1).then_some(()).ok_or("connection reset")?;
            sleep(SECOND).await;
        }
    }))
    .await;
    sleep(120 * SECOND).await;

    let worker = info(&member, 0).await;
    assert_eq!((&worker.status, worker.failed_recently), (&Status::Running, false));
    let failure = worker.last_failure.unwrap();
    assert_eq!(
        (failure.reason.as_str(), failure.is_customers),
        ("failed: connection reset", false)
    );
}

#[tokio::test(start_paused = true)]
async fn only_the_failures_of_the_service_lead_to_quarantine() {
    let member = start(private().job(feeds(rows(2, 0)).1, |row, _| async move {
        if row.key == 0 { Err(CustomerError::new("401").into()) } else { Err("no database".into()) }
    }))
    .await;
    sleep(900 * SECOND).await;

    let [theirs, ours] = [info(&member, 0).await, info(&member, 1).await];
    assert_eq!([theirs.status.name(), ours.status.name()], ["backoff", "quarantined"]);
    assert_eq!(member.metrics().await.unwrap().runs_failed, u64::from(ours.restarts));
}

#[tokio::test(start_paused = true)]
async fn weighted_row_changes_its_cost_without_a_restart() {
    let (cost, current) = watch::channel(10);
    let load =
        move || future::ready(io::Result::Ok(vec![(Row { key: 0, value: 0 }, *current.borrow())]));
    let member = start(private().job(Job::for_weighted_rows(FEEDS, HOUR, load), serve)).await;
    let runs = member.metrics().await.unwrap().runs_started;

    cost.send_replace(50);
    FEEDS.poll_now(&member).await.unwrap();
    sleep(10 * SECOND).await;

    assert_eq!(member.metrics().await.unwrap().runs_started, runs);
    let explanation = member.explain(&"feed/0".parse().unwrap()).await.unwrap().unwrap();
    assert!(explanation.placement.concat().contains("cost 50: it counts"), "{explanation:?}");
}

#[cfg(feature = "schedule")]
mod schedules {
    use std::{
        collections::BTreeMap,
        sync::{Arc, Mutex},
    };

    use pogo::schedule::Run;
    use tokio::time::Instant;

    use super::*;

    const DIGESTS: Workers = Workers::named("digest");

    /// The beginning and the duration of each completed run, by key.
    type Runs = Arc<Mutex<BTreeMap<String, Vec<(Instant, Duration)>>>>;

    struct Service {
        member: Supervisor,
        table: watch::Sender<Vec<(&'static str, String)>>,
        runs: Runs,
    }

    impl Service {
        async fn start(run_time: Duration) -> Self {
            let (table, current) = watch::channel(Vec::new());
            let load = move || future::ready(io::Result::Ok(current.borrow().clone()));

            let runs = Runs::default();
            let completed = Arc::clone(&runs);
            let send = move |run: Run| {
                let completed = Arc::clone(&completed);
                async move {
                    let began = Instant::now();
                    sleep(run_time).await;
                    let mut completed = completed.lock().unwrap();
                    completed
                        .entry(run.key().to_owned())
                        .or_default()
                        .push((began, began.elapsed()));
                }
            };

            let member = start(private().cron_from(DIGESTS, 24 * HOUR, load, send)).await;
            Self { member, table, runs }
        }

        async fn edit(&self, rows: &[(&'static str, &str)]) {
            self.table
                .send_replace(rows.iter().map(|(key, text)| (*key, (*text).to_owned())).collect());
            DIGESTS.poll_now(&self.member).await.unwrap();
        }

        fn runs_of(&self, key: &str) -> Vec<(Instant, Duration)> {
            self.runs.lock().unwrap().get(key).cloned().unwrap_or_default()
        }
    }

    #[tokio::test(start_paused = true)]
    async fn schedule_that_returns_does_not_catch_up() {
        let service = Service::start(Duration::ZERO).await;
        service.edit(&[("acme", "@every 10m")]).await;
        while service.runs_of("acme").is_empty() {
            sleep(SECOND).await;
        }

        service.edit(&[]).await;
        sleep(900 * SECOND).await;
        service.edit(&[("acme", "@every 10m")]).await;
        sleep(240 * SECOND).await;
        assert_eq!(service.runs_of("acme").len(), 1);

        sleep(120 * SECOND).await;
        assert_eq!(service.runs_of("acme").len(), 2);
    }

    #[tokio::test(start_paused = true)]
    async fn edit_lets_the_active_run_finish() {
        let service = Service::start(300 * SECOND).await;
        service.edit(&[("acme", "@every 10s")]).await;
        sleep(60 * SECOND).await;

        let edited_at = Instant::now();
        service.edit(&[("acme", "0 0 29 2 *")]).await;
        sleep(900 * SECOND).await;

        let runs = service.runs_of("acme");
        assert!(matches!(runs[..], [(began, _)] if began < edited_at), "{runs:?}");
    }

    #[tokio::test(start_paused = true)]
    async fn invalid_expression_is_reported_without_restarts() {
        let service = Service::start(Duration::ZERO).await;
        service.edit(&[("acme", "every day")]).await;
        sleep(900 * SECOND).await;

        let child = DIGESTS.get(&service.member, "acme").unwrap().info().await.unwrap().unwrap();
        assert!(child.has_customer_failure() && child.restarts == 0, "{child:?}");

        service.edit(&[("acme", "@every 10s")]).await;
        sleep(15 * SECOND).await;
        assert!(!service.runs_of("acme").is_empty());
    }
}
