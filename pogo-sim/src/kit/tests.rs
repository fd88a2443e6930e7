//! Watchdogs and a polled list in the random plans of a [`FaultTest`]. `POGO_SEEDS=FROM..TO` selects the seeds.

use std::{
    future::{pending, ready},
    sync::{
        Arc,
        atomic::{AtomicU32, Ordering},
    },
    time::Duration,
};

use pogo_core::spec::{Args, ChildSpec};
use pogo_runtime::{ChildContext, ChildKinds, Exit, internal::poll_list};
use pogo_test_support::{by_depth, by_tier, seeds_or};
use tokio::time::timeout;

use super::{FaultTest, SimCluster, fault_run::FaultRun};
use crate::trace_event::Fact;

const INTERVAL: Duration = Duration::from_secs(2);
const HANGING: &str = "hanging";
const POLLER: &str = "steady.list";
const UNNOTICED: &str = "the hang was not noticed";
/// The rows change with each query up to this one.
const LAST_CHANGE: u32 = 16;
/// One worker hangs in every fourth round up to this one.
const LAST_HANG: u32 = 24;

/// Takes `tenths` of the interval. It has many steps, so that a pause does not complete it.
async fn work(tenths: u32) {
    for _ in 0..tenths {
        timeout(INTERVAL / 10, pending::<()>()).await.unwrap_err();
    }
}

async fn worker(cx: ChildContext, hangs: impl Fn() -> bool) -> Exit {
    let watchdog = cx.watchdog(INTERVAL);
    let rounds = async move {
        while !hangs() {
            work(8).await;
            watchdog.progress();
        }
        work(15).await;
    };

    tokio::select! {
        biased;
        _ = cx.stopping() => Ok(()),
        () = rounds => Err(UNNOTICED.into()),
    }
}

fn rows(query: u32) -> Vec<u32> {
    vec![0, 1, 2 + query.min(LAST_CHANGE) % 3]
}

/// Returns a function that counts the calls of all its clones, starting at 1.
fn counter() -> impl Fn() -> u32 + Clone + Send + Sync {
    let count = Arc::new(AtomicU32::new(1));
    move || count.fetch_add(1, Ordering::Relaxed)
}

fn fault_test(seed: u64) -> FaultTest {
    let next_round = counter();
    let hangs = move || matches!(next_round(), round @ ..=LAST_HANG if round.is_multiple_of(4));
    let hanging = move |(): (), cx| worker(cx, hangs.clone());

    let next_query = counter();
    let load = move || ready(Ok(rows(next_query())));
    let poller = move |(): (), cx| poll_list(cx, "steady", INTERVAL, load.clone());

    let kinds = move || {
        ChildKinds::default()
            .kind_fn("steady", |_: u32, cx| worker(cx, || false))?
            .kind_fn(HANGING, hanging.clone())?
            .kind_fn(POLLER, poller.clone())
    };
    let specs = [POLLER, HANGING].map(|it| {
        ChildSpec::of_kind(it.parse().unwrap(), it.parse().unwrap(), Args::new(&()).unwrap())
    });
    FaultTest::new(seed, kinds).declare("jobs", specs)
}

fn runs_the_final_workers(cluster: &SimCluster) -> bool {
    let instances = |id: &str| cluster.holders(id).unwrap().len();
    let follows_row =
        |row| instances(&format!("steady/{row}")) == usize::from(rows(LAST_CHANGE).contains(&row));

    instances(HANGING) == 1 && (0..5).all(follows_row)
}

/// Returns the number of hangs that a watchdog has ended.
fn run(seed: u64) -> Result<usize, String> {
    let test = fault_test(seed);
    let mut run = FaultRun::new(&test, &test.plan().unwrap()).unwrap();
    run.execute().map_err(|it| format!("{}\n{}", it.what, run.describe(&it)))?;

    // The deadline outlasts a quarantine.
    let cluster = &mut run.cluster;
    let deadline = cluster.now() + Duration::from_secs(600);
    let mut stable_polls = 0;
    while stable_polls < 4 {
        if cluster.now() > deadline {
            return Err("the workers differ from their lists".to_owned());
        }
        cluster.run_for(INTERVAL).map_err(|it| it.to_string())?;
        stable_polls = if runs_the_final_workers(cluster) { stable_polls + 1 } else { 0 };
    }

    let mut hangs = 0;
    for (at, fact) in cluster.trace() {
        let Fact::Exited { child, how, .. } = fact else { continue };
        let has_expired = how.contains("the watchdog expired");
        if how.contains(UNNOTICED) || (has_expired && child.as_str() != HANGING) {
            return Err(format!("at {at:?}, {child} {how}"));
        }
        hangs += usize::from(has_expired);
    }
    Ok(hangs)
}

#[test]
fn only_hung_workers_fail_and_the_last_list_applies() {
    let mut hangs = 0;
    let mut failures = Vec::new();
    for seed in seeds_or(0..by_tier(by_depth(3, 16), 1_000)) {
        match run(seed) {
            Ok(count) => hangs += count,
            Err(error) => failures.push(format!("seed {seed}: {error}")),
        }
    }

    println!("watchdogs have ended {hangs} hangs");
    assert!(failures.is_empty(), "{}", failures.join("\n"));
    assert!(hangs > 0);
}
