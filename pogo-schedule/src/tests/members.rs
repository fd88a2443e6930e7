//! History and triggers between real supervisors.

use std::{
    assert_matches,
    sync::{
        Arc, Mutex,
        atomic::{AtomicU64, Ordering::Relaxed},
        mpsc,
    },
    time::{Duration, UNIX_EPOCH},
};

use pogo_core::{
    id::ChildId,
    node::{ChildInfo, Ending, Signal, Status},
    spec::{AppStatus, ChildSpec, Restart, Shutdown},
};
use pogo_runtime::{Child, ChildContext, Exit, MemoryOnly, Supervisor, internal};
use pogo_test_support::wait::retry;
use serde_json::Value;
use tokio::{
    sync::{mpsc::unbounded_channel, oneshot},
    time::timeout,
};

use crate::{
    BuilderExt, JobError, Outcome, Run, Schedule, ScheduleState, history,
    record::{from_millis, to_millis},
    trigger,
};

const WITHIN: Duration = Duration::from_secs(60);
const POLL: Duration = Duration::from_millis(10);

type Member = Supervisor<MemoryOnly>;

/// A job that is never due, because its clock stands still. Its argument selects its behaviour.
struct Job;

impl Child for Job {
    const KIND: &'static str = "job";
    type Args = String;
    type State = ScheduleState;

    async fn run(&self, args: String, cx: ChildContext<ScheduleState>) -> Exit {
        let schedule = match args.as_str() {
            "stored" => Schedule::lenient("0 15 10 ? * 6L", None)?,
            "misleading" => Schedule::lenient("*/90 * * * *", None)?,
            _ => Schedule::new("@daily")?,
        };
        // An interruption is then the final outcome of a run.
        let schedule = schedule.retry(false);
        schedule.clock(|| from_millis(1_000_000)).run(&cx, |run| work(&args, run)).await
    }
}

async fn work(behaviour: &str, run: Run) -> Exit {
    run.log(&("line\n".repeat(30) + "last line"));
    match behaviour {
        "panics" => panic!("out of paper"),
        "hangs" => std::future::pending().await,
        "cleans up" => {
            run.stopping().await;
            // Without a grace period, the scheduler would drop the job before it polls it again.
            tokio::task::yield_now().await;
            run.log("cleaned up");
            Ok(())
        }
        _ => Ok(()),
    }
}

async fn join(cluster: &str, name: &str, weight: u16) -> Member {
    let builder = Member::builder("jobs").backend(format!("memory://schedule-{cluster}"));
    builder.name(name).weight(weight).kind(Job).start().await.unwrap()
}

async fn start(member: &Member, behaviour: &str, restart: Restart) -> ChildId {
    let mut spec = ChildSpec::new::<Job>(behaviour, &behaviour.to_owned()).unwrap();
    spec.restart = restart;
    spec.shutdown = Shutdown::Immediate;
    member.start_child(spec.clone()).await.unwrap();
    spec.id
}

async fn wait_until(member: &Member, id: &ChildId, condition: impl Fn(ChildInfo) -> bool) {
    let mut watch = member.watch(id).await.unwrap();
    while !watch.latest().is_some_and(&condition) {
        assert!(timeout(WITHIN, watch.changed()).await.unwrap());
    }
}

#[tokio::test]
async fn failure_of_a_triggered_run_stays_visible_across_a_move() {
    let first = join("move", "first", 1).await;
    let client = join("move", "client", 0).await;
    let id = start(&client, "panics", Restart::Permanent).await;
    let run = trigger(&client, &id).await.unwrap().wait().await.unwrap();
    assert_eq!(
        (run.outcome, run.reason.as_deref()),
        (Outcome::Failed, Some("panicked: out of paper"))
    );

    first.shutdown().await;
    let failure = history(&client, &id).await.unwrap().last_failure.unwrap();
    assert_eq!((&failure.run, &failure.output[19..]), (&run, &["last line".to_owned()][..]));

    let _second = join("move", "second", 1).await;
    wait_until(&client, &id, |it| it.member == "second".parse().ok() && it.unhealthy.is_some())
        .await;
    let next = trigger(&client, &id).await.unwrap().wait().await.unwrap();
    assert_eq!(history(&client, &id).await.unwrap().runs, [next, run]);
}

#[tokio::test]
async fn run_that_is_requested_during_a_shutdown_starts_on_the_next_member() {
    let first = join("shutdown", "first", 1).await;
    let client = join("shutdown", "client", 0).await;
    internal::begin_shutdown(&first);
    let id = start(&client, "works", Restart::Permanent).await;
    wait_until(&client, &id, |child| child.app_status.is_some()).await;

    // The clock of the job stands still, so only the stored queue shows that the trigger has arrived.
    let _raised = internal::raise(&client, Signal { child: id.clone(), number: 1 });
    let outcome = async || history(&client, &id).await.unwrap().runs.first().map(|run| run.outcome);
    let stored = retry(POLL, WITHIN, async || outcome().await.ok_or("no run")).await;
    assert_eq!(stored.unwrap(), Outcome::Delayed);

    first.leave().await;
    let _second = join("shutdown", "second", 1).await;
    let has_succeeded =
        async || outcome().await.filter(|found| *found == Outcome::Succeeded).ok_or("no success");
    retry(POLL, WITHIN, has_succeeded).await.unwrap();
    assert_eq!(history(&client, &id).await.unwrap().runs[0].member, "second".parse().ok());
}

#[tokio::test]
async fn run_that_a_drain_interrupts_is_counted_by_the_member_that_stays() {
    let first = join("count", "first", 1).await;
    let spec = ChildSpec::new::<Job>("long", &"cleans up".to_owned()).unwrap();
    let id = spec.id.clone();
    first.start_child(spec.shutdown(Shutdown::Grace(WITHIN))).await.unwrap();
    trigger(&first, &id).await.unwrap();
    let is_running =
        |status: AppStatus| status.decode::<Value>().unwrap().get("running_since").is_some();
    wait_until(&first, &id, |child| child.app_status.is_some_and(is_running)).await;

    let second = join("count", "second", 1).await;
    first.leave().within(POLL).await;

    let is_counted = async || {
        let page = second.metrics().await.unwrap().to_string();
        if page.contains("pogo_schedule_runs_total{outcome=\"interrupted\"} 1\n") {
            Ok(())
        } else {
            Err(page)
        }
    };
    retry(POLL, WITHIN, is_counted).await.unwrap();
}

#[tokio::test]
async fn paused_job_shows_its_history_and_refuses_triggers() {
    let member = join("pause", "a", 1).await;
    let id = start(&member, "hangs", Restart::Permanent).await;
    let mut hung = trigger(&member, &id).await.unwrap();
    assert_eq!(trigger(&member, &id).await.unwrap().run().outcome, Outcome::Skipped);
    member.pause_child(&id).await.unwrap();
    wait_until(&member, &id, |it| it.status == Status::Paused).await;
    assert_eq!(timeout(WITHIN, hung.wait()).await.unwrap().unwrap().outcome, Outcome::Interrupted);
    assert!(matches!(trigger(&member, &id).await, Err(JobError::Paused(_))));
}

#[tokio::test]
async fn run_survives_a_changed_grace_period_and_then_gets_it() {
    let member = join("grace", "a", 1).await;
    let id = start(&member, "cleans up", Restart::Permanent).await;
    let mut triggered = trigger(&member, &id).await.unwrap();
    assert_eq!(trigger(&member, &id).await.unwrap().run().outcome, Outcome::Skipped);

    let spec = ChildSpec::clone(&member.spec(&id).await.unwrap().unwrap());
    member.replace_child(spec.shutdown(Shutdown::Grace(WITHIN))).await.unwrap();
    member.pause_child(&id).await.unwrap();

    let run = timeout(WITHIN, triggered.wait()).await.unwrap().unwrap();
    assert_eq!(run.reason.as_deref(), Some("the job was paused"));
    let output = history(&member, &id).await.unwrap().last_failure.unwrap().output;
    assert_eq!(output.last().unwrap(), "cleaned up");
}

#[tokio::test]
async fn refused_expression_that_is_already_stored_runs_and_is_reported() {
    let member = join("stored", "a", 1).await;
    for (behaviour, said) in [("stored", "Quartz"), ("misleading", "90 minutes")] {
        let id = start(&member, behaviour, Restart::Permanent).await;
        wait_until(&member, &id, |child| {
            child.unhealthy.is_some_and(|reason| reason.contains(said))
        })
        .await;

        let run = trigger(&member, &id).await.unwrap().wait().await.unwrap();
        assert_eq!(run.outcome, Outcome::Succeeded);
    }
}

#[tokio::test]
async fn temporary_schedule_fails_at_once() {
    let member = join("temporary", "a", 1).await;
    let id = start(&member, "works", Restart::Temporary).await;
    member.wait_gone(&id, WITHIN).await.unwrap();
    let ending = member.ending(&id).await.unwrap();
    assert_matches!(&ending, Some(Ending::Failed { reason }) if reason.contains("remove `restart`"));
}

#[tokio::test(flavor = "multi_thread")]
async fn trigger_of_a_cron_function_waits_for_its_last_attempt() {
    let schedule =
        Schedule::new("0 0 29 2 *").unwrap().attempts(3).backoff(Duration::from_millis(200));
    let builder = Member::builder("jobs").backend("memory://schedule-cron");
    let builder = builder.cron("digest", schedule.jitter(WITHIN * 60), |run| async move {
        assert!(run.token().is_some() && run.supervisor().is_ok());
        if run.attempt() < 3 { Err(std::fmt::Error) } else { Ok(()) }
    });
    let member = builder.start().await.unwrap();
    let id = "digest".parse().unwrap();
    member.wait_running(&id, WITHIN).await.unwrap();

    let mut triggered = trigger(&member, &id).await.unwrap();
    let run = timeout(WITHIN, triggered.wait()).await.unwrap().unwrap();

    assert_eq!(run.outcome, Outcome::Succeeded);
    assert_eq!(history(&member, &id).await.unwrap().totals[&Outcome::Failed], 2);
}

#[tokio::test]
async fn member_exports_the_runs_of_a_cron_function_and_the_missed_ones() {
    const HOUR_MS: u64 = 3_600_000;
    let millis = Arc::new(AtomicU64::new(HOUR_MS / 2));
    let clock = Arc::clone(&millis);
    let (sender, mut outcomes) = unbounded_channel();
    let schedule = Schedule::new("@hourly")
        .unwrap()
        .jitter(WITHIN * 10)
        .clock(move || from_millis(clock.load(Relaxed)))
        .observe(move |run| sender.send(run.outcome).unwrap());
    let jitter = schedule.for_child(&"digest".parse().unwrap()).offset;

    let builder = Member::builder("jobs").backend("memory://schedule-metrics");
    let member = builder.cron("digest", schedule, |_| async {}).start().await.unwrap();
    let id = "digest".parse().unwrap();
    member.wait_running(&id, WITHIN).await.unwrap();
    let before = member.metrics().await.unwrap().to_string();
    assert!(before.contains("pogo_schedule_runs_total{outcome=\"missed\"} 0\n"), "{before}");

    // Three runs are owed, and the last one catches up. The restart makes the scheduler read the clock at once.
    millis.store(3 * HOUR_MS + to_millis(UNIX_EPOCH + jitter + WITHIN), Relaxed);
    member.restart_child(&id).await.unwrap();
    while timeout(WITHIN, outcomes.recv()).await.unwrap() != Some(Outcome::Succeeded) {}

    let after = member.metrics().await.unwrap().to_string();
    for line in [
        "pogo_schedule_runs_total{outcome=\"ok\"} 1",
        "pogo_schedule_runs_total{outcome=\"skipped\"} 0",
        "pogo_schedule_runs_total{outcome=\"missed\"} 2",
        "pogo_schedule_delay_seconds_sum 60",
    ] {
        assert!(after.lines().any(|exported| exported == line), "{line} is not in {after}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn run_past_its_time_limit_lasts_until_its_blocking_work_returns() {
    let (release, released) = mpsc::channel::<()>();
    let released = Arc::new(Mutex::new(released));
    let (sender, mut futures) = unbounded_channel();
    let job = move |run: Run| {
        let released = Arc::clone(&released);
        // The test sees when the job's future is dropped.
        let (guard, dropped) = oneshot::channel::<()>();
        sender.send(dropped).unwrap();
        async move {
            let _guard = guard;
            run.spawn_blocking(move || assert!(released.lock().unwrap().recv().is_err())).await
        }
    };

    let schedule = Schedule::new("0 0 29 2 *").unwrap().time_limit(Duration::from_millis(10));
    let builder = Member::builder("jobs").backend("memory://schedule-blocking");
    let builder = builder.cron("export", schedule, job);
    let builder = builder.configure("export", |spec| spec.shutdown(Shutdown::Immediate));
    let member = builder.start().await.unwrap();
    let id = "export".parse().unwrap();
    member.wait_running(&id, WITHIN).await.unwrap();

    let mut first = trigger(&member, &id).await.unwrap();
    timeout(WITHIN, futures.recv().await.unwrap()).await.unwrap().unwrap_err();
    assert_eq!(trigger(&member, &id).await.unwrap().run().outcome, Outcome::Skipped);

    drop(release);
    assert_eq!(timeout(WITHIN, first.wait()).await.unwrap().unwrap().outcome, Outcome::TimedOut);
}

#[tokio::test(flavor = "multi_thread")]
async fn tasks_of_an_isolated_cron_function_end_with_its_child() {
    let token = Arc::new(());
    let weak = Arc::downgrade(&token);
    let job = move |_| {
        let token = weak.upgrade();
        tokio::spawn(async move {
            std::future::pending::<()>().await;
            drop(token);
        });
        std::future::ready(())
    };

    let builder = Member::builder("jobs").backend("memory://schedule-isolated");
    let builder = builder.cron("digest", Schedule::new("0 0 29 2 *").unwrap(), job);
    let member = builder.isolate("digest").start().await.unwrap();
    let id = "digest".parse().unwrap();
    member.wait_running(&id, WITHIN).await.unwrap();

    let mut triggered = trigger(&member, &id).await.unwrap();
    timeout(WITHIN, triggered.wait()).await.unwrap().unwrap();
    assert_eq!(Arc::strong_count(&token), 2);

    member.shutdown().await;
    assert_eq!(Arc::strong_count(&token), 1);
}
