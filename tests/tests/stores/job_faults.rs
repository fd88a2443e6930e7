//! Freezes and cuts off a process with ordinary async jobs. It must not abort, its spawned task must end with its job, and its
//! shared pool must keep working (R16, R24).

use std::time::{Duration, Instant};

use pogo::Supervisor;
use pogo_test_support::by_tier;
use rustix::process::Signal;

use crate::{
    each_store::{Store, StoreServer, short_ttl},
    fencing_deadline::monotonic,
    strict::Process,
    supervisors::{SCOPE, started},
    wait::{eventually, throughout},
};

const WITHIN: Duration = Duration::from_secs(60);
/// Longer than a process that has resumed can take to abort.
const ABORT_DELAY: Duration = Duration::from_secs(2);

#[derive(Clone, Copy, PartialEq, Eq)]
enum Fault {
    Freeze,
    Outage,
}

async fn prints(process: &Process, since: Option<Instant>, words: &str) {
    eventually(words, WITHIN, || async {
        let lines = process.since(since);
        if lines.iter().any(|(_, line)| line == words) {
            Ok(())
        } else {
            Err(lines.last().cloned())
        }
    })
    .await;
}

async fn has_members(observer: &Supervisor, count: usize) {
    eventually("the members change", WITHIN, || async {
        let members = observer.members().await.expect("members failed");
        if members.len() == count { Ok(()) } else { Err(members) }
    })
    .await;
}

async fn survives_once(server: &dyn StoreServer, cluster: &str, query: &str, fault: Fault) {
    let url = |endpoints: &[String]| Store::Postgres.url_with_calls(endpoints, cluster, query);
    let birch = Supervisor::builder(SCOPE).backend(url(&server.endpoints())).name("birch");
    let birch = started(birch).await;

    let route = server.route().await;
    let database = format!("postgres://shop@{}/shop?sslmode=disable", server.endpoints()[0]);
    let mut ash = Process::start("job_member", &[&url(&route.endpoints()), "ash", &database]);
    for words in ["relay runs", "lookup hangs", "query succeeded"] {
        prints(&ash, None, words).await;
    }
    has_members(&birch, 2).await;

    match fault {
        Fault::Freeze => ash.signal(Signal::STOP),
        Fault::Outage => route.cut_off(),
    }
    has_members(&birch, 1).await;

    // From now on, another member could run the jobs.
    let expired = monotonic();
    let resumed = Some(Instant::now());
    ash.signal(Signal::CONT);
    route.reconnect();

    throughout("the process lives", ABORT_DELAY, || ash.end().map_or(Ok(()), Err)).await;
    prints(&ash, resumed, "relay runs").await;
    prints(&ash, resumed, "query succeeded").await;
    assert_eq!(ash.last("query failed"), None);

    let lines = ash.since(None);
    let acts = lines.iter().filter_map(|(_, line)| line.strip_prefix("acts at ")?.parse().ok());
    let late_acts = acts.filter(|nanos| Duration::from_nanos(*nanos) > expired).count();
    // A freeze can interrupt one step.
    assert!(
        late_acts <= usize::from(fault == Fault::Freeze),
        "{late_acts} steps after the deadline"
    );
    birch.shutdown().await;
}

async fn survives(query: &str, fault: Fault) {
    let server = Store::Postgres.start().await;
    for round in 0..by_tier(1, 20) {
        Box::pin(survives_once(&*server, &format!("round-{round}"), query, fault)).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn async_jobs_survive_a_freeze() {
    survives(&short_ttl(), Fault::Freeze).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn async_jobs_survive_an_outage() {
    survives(&short_ttl(), Fault::Outage).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn async_jobs_survive_a_freeze_with_a_fast_failover() {
    survives("failover=2s", Fault::Freeze).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn async_jobs_survive_an_outage_with_a_fast_failover() {
    survives("failover=2s", Fault::Outage).await;
}
