//! Bulk state and bursts of writes delay neither lease renewals nor small writes.

use std::{
    collections::BTreeSet,
    sync::{Arc, Mutex, OnceLock},
    time::{Duration, Instant, UNIX_EPOCH},
};

use futures_util::future::join_all;
use pogo::{
    Args, Listing,
    cluster::Batch,
    prelude::*,
    schedule::{Schedule, ScheduleState},
};
use pogo_core::membership::PutOutcome;
use pogo_test_support::by_tier;

use crate::{
    each_store::{Store, on_each_store},
    fenced_writers::{Table, with_writers},
    members::{TTL, WITHIN},
    supervisors::{accepted, started, wait_for_members},
    wait::{eventually, throughout},
};

/// Together, the states take 4 s to transfer, which is longer than the request timeout and the TTL.
const STATES: usize = 60;
const STATE_BYTES: usize = 200_000;
const BYTES_PER_SECOND: usize = 3_000_000;
/// Timeout for starting or running all jobs in a debug build on a busy machine.
const JOBS_WITHIN: Duration = Duration::from_secs(180);

async fn bulk_state_delays_no_small_write(store: Store) {
    let server = store.start().await;
    let route = server.route().await;
    let member = store.join(&route.endpoints(), "flow", "ash").await;
    route.set_rate_limit(BYTES_PER_SECOND);
    let keys: Vec<_> = (0..STATES).map(|n| format!("fork/0/{n}")).collect();
    let write = async |keys: &[String], value: &str| {
        let puts = keys.iter().map(|key| member.record(key, value)).collect();
        assert_eq!(member.records.put(puts).await.unwrap(), vec![PutOutcome::Applied; keys.len()]);
    };
    let states = || member.observed().shared.keys().filter(|it| it.as_str() != "small").count();

    let state = "v".repeat(STATE_BYTES);
    let small = async {
        member.sees("the first state", |it| !it.shared.is_empty()).await;
        write(&["small".to_owned()], "v").await;
        assert!(states() < STATES / 2, "the small write waited for {} states", states());
    };
    tokio::join!(join_all(keys.chunks(1).map(|key| write(key, &state))), small);
    member.sees("all states", |it| it.shared.len() > STATES).await;
    // This request is small, but it reads all the states that it replaces.
    write(&keys, "used").await;
    assert_eq!(member.observed().reasons, [""; 0], "the connection never failed");
}

/// The feed delivers forks in full.
async fn bulk_state_of_another_member_delays_no_renewal(store: Store) {
    let server = store.start().await;
    let route = server.route().await;
    let reader = store.join(&route.endpoints(), "flow", "ash").await;
    let writer = store.join(&server.endpoints(), "flow", "elm").await;
    route.set_rate_limit(BYTES_PER_SECOND / 10);
    let state = "v".repeat(STATE_BYTES);
    for n in 0..STATES {
        writer.writes(&format!("fork/0/{n}"), &state).await;
    }
    throughout("the connection works", TTL * 2, || match reader.observed().reasons {
        reasons if reasons.is_empty() => Ok(()),
        reasons => Err(reasons),
    })
    .await;
}

/// Jobs that are due at the same instant, one second after their clock is started.
#[derive(Debug, Clone, Default)]
struct Jobs {
    clock_started: Arc<OnceLock<Instant>>,
    ran: Arc<Mutex<BTreeSet<ChildId>>>,
}

impl Jobs {
    async fn run(self, cx: ChildContext<ScheduleState>) -> Exit {
        let Self { clock_started, ran } = self;
        let clock = move || {
            let elapsed = clock_started.get().map_or_default(Instant::elapsed);
            UNIX_EPOCH + Duration::from_hours(500_000) + elapsed.min(Duration::from_secs(1))
        };
        let schedule = Schedule::new("* * * * * *")?.clock(clock);
        let job = |_| {
            ran.lock().unwrap().insert(cx.id().clone());
            async { Ok(()) }
        };
        schedule.run(&cx, job).await
    }
}

async fn jobs_due_together_restart_no_strict_child(store: Store) {
    let server = store.start().await;
    let table = Table::default();
    let jobs = Jobs::default();
    let member = |name| {
        let url = store.url(&server.endpoints(), "jobs", "");
        let member = Supervisor::builder("jobs").backend(&url).name(name);
        let jobs = jobs.clone();
        started(with_writers(member, &table).kind_fn("job", move |(): (), cx| jobs.clone().run(cx)))
    };
    let members = [member("ash").await, member("elm").await, member("oak").await];
    wait_for_members(&members.each_ref()).await;
    let strict: Vec<ChildId> = (0..12).map(|n| format!("strict/{n}").parse().unwrap()).collect();
    accepted(&members[0], &strict).await;
    eventually("the strict children run", WITHIN, || async { table.takes_writes_of(&strict) })
        .await;

    let count = by_tier(300, 10_000);
    let ids: Vec<ChildId> = (0..count).map(|n| format!("job/{n}").parse().unwrap()).collect();
    let spec = |id: &ChildId| {
        ChildSpec::of_kind(id.clone(), "job".parse().unwrap(), Args::new(&()).unwrap())
    };
    for result in members[0].start_children(ids.iter().map(spec), Batch::EachAlone).await {
        result.unwrap();
    }
    eventually("every job has published its schedule", JOBS_WITHIN, || async {
        let listed = members[0].which_children(Listing::Global).await.unwrap();
        let waiting = listed.iter().filter(|it| it.app_status.is_some()).count();
        if waiting == count { Ok(()) } else { Err(waiting) }
    })
    .await;

    jobs.clock_started.set(Instant::now()).unwrap();
    eventually("every job has run", JOBS_WITHIN, || async {
        let ran = jobs.ran.lock().unwrap().len();
        if ran == count { Ok(()) } else { Err(ran) }
    })
    .await;
    // The jobs now write their outcomes, and a lease that was not renewed expires.
    throughout("the strict children run on", by_tier(TTL, WITHIN), || table.runs_on(&strict)).await;
    assert!(strict.iter().all(|id| table.of(id).len() == 1));
}

on_each_store! {
    etcd: default, redis: default, postgres: default;
    bulk_state_delays_no_small_write,
}

on_each_store! {
    etcd: default, redis: soak, postgres: soak;
    bulk_state_of_another_member_delays_no_renewal,
    jobs_due_together_restart_no_strict_child,
}
