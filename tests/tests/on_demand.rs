//! On-demand children: calls create and wake them, and their state outlives runs and members.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::Duration,
};

use futures_util::future::join_all;
use pogo::{
    Builder, CallError, Callable, Child, ChildContext, ChildRef, ChildSpec, Exclusivity, Exit,
    Restart, Status, StopReason, Supervisor, snapshot::RestoreOptions,
};
use pogo_test_support::by_tier;
use tokio::{sync::RwLock, time::interval};

use crate::cluster::{Cluster, On, WITHIN, eventually, on_every_backend, seen, started, steady};

const IDLE_MS: u64 = 20;
const IDLE: Duration = Duration::from_millis(IDLE_MS);

/// A counter without checkpoints, so that any lost handover changes its sum.
#[derive(Clone, Default)]
struct Counter {
    idle_stops: Arc<AtomicU64>,
}

impl Child for Counter {
    const KIND: &'static str = "counter";
    type Args = ();
    type State = u64;

    async fn run(&self, (): (), cx: ChildContext<u64>) -> Exit {
        let mut sum = cx.inherited()?.unwrap_or(0);
        cx.stop_when_idle(IDLE);
        cx.ready();
        while let Some((add, reply)) = cx.next_request::<Self>().await {
            sum += add;
            reply.send(sum);
        }
        let is_idle = cx.stopping().await == StopReason::Idle;
        self.idle_stops.fetch_add(is_idle.into(), Ordering::Relaxed);
        Ok(cx.hand_over(&sum)?)
    }
}

impl Callable for Counter {
    type Request = u64;
    type Reply = u64;
}

/// Retains busy guards and reply handles on request. Any other request releases them and returns their number.
struct Holder;

impl Child for Holder {
    const KIND: &'static str = "holder";
    type Args = ();
    type State = ();

    async fn run(&self, (): (), cx: ChildContext) -> Exit {
        cx.stop_when_idle(Duration::ZERO);
        cx.ready();
        let mut guards = Vec::new();
        let mut replies = Vec::new();
        loop {
            tokio::select! {
                Some((request, reply)) = cx.next_request::<Self>() => match request.as_str() {
                    "guard" => guards.push(cx.busy().await),
                    "reply" => replies.push(reply),
                    _ => reply.send(std::mem::take(&mut guards).len() + std::mem::take(&mut replies).len()),
                },
                _ = cx.stopping() => return Ok(()),
            }
        }
    }
}

impl Callable for Holder {
    type Request = String;
    type Reply = usize;
}

async fn member(builder: Builder) -> Supervisor {
    started(builder.kind(Counter::default()).kind(Holder)).await
}

fn counter(member: &Supervisor, number: u64) -> ChildRef<Counter> {
    member.on_demand(number, &()).unwrap()
}

async fn add(counter: &ChildRef<Counter>, amount: u64) -> u64 {
    counter.call(&amount).within(WITHIN).await.unwrap()
}

async fn idle<C: Callable>(member: &Supervisor, child: &ChildRef<C>) {
    eventually("the child is idle", async || {
        let status = seen(member, child.id()).await.map(|it| it.status);
        if status == Some(Status::Idle) { Ok(()) } else { Err(status) }
    })
    .await;
}

async fn drain(member: &Supervisor) {
    let report = member.leave().within(WITHIN).await.unwrap();
    assert!(report.state_lost.is_empty() && report.children.left_behind.is_empty(), "{report:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_call_wakes_but_only_an_on_demand_reference_creates() {
    let a = member(Cluster::new("references").without_periodic_sync().builder("a")).await;
    let on_demand = counter(&a, 0);
    let plain = a.child_ref::<Counter>(on_demand.id().clone());
    assert!(matches!(plain.call(&1).await, Err(CallError::NotFound { .. })));
    on_demand.cast(&1).await.unwrap();
    idle(&a, &plain).await;
    assert_eq!(add(&plain, 1).await, 2);
    idle(&a, &plain).await;
    assert_eq!(plain.call(&1).await.unwrap(), 3);
    idle(&a, &plain).await;
    let listed = a.metrics().await.unwrap().children;
    assert_eq!((listed["idle"], listed["pending"]), (1, 0));

    a.pause_child(plain.id()).await.unwrap();
    assert!(matches!(on_demand.call(&1).await, Err(CallError::Paused { .. })));
    a.terminate_child(plain.id()).await.unwrap();
    assert!(matches!(plain.call(&1).await, Err(CallError::NotFound { .. })));
    assert_eq!(add(&on_demand, 1).await, 1);
    a.shutdown().await;
    assert!(matches!(on_demand.call(&1).await, Err(CallError::Stopped(_))));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn invalid_and_unsupported_specs_create_nothing() {
    let a = member(Cluster::on(On::Gossip, "invalid").builder("a")).await;
    a.on_demand::<Counter>("line\nbreak", &()).unwrap_err();
    a.on_demand_with::<Counter>(steady("other")).unwrap_err();
    let strict = ChildSpec::new::<Counter>(0, &()).unwrap().exclusivity(Exclusivity::Strict);
    let error = a.on_demand_with::<Counter>(strict).unwrap().call(&1).await.unwrap_err();
    assert!(matches!(error, CallError::NotStarted { .. }) && !error.is_retryable(), "{error}");
    assert_eq!(a.count_children().await.unwrap(), 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn strict_child_wakes_with_its_state_and_a_higher_token() {
    let a = member(Cluster::new("strict-idle").without_periodic_sync().builder("a")).await;
    let spec = ChildSpec::new::<Counter>(0, &()).unwrap().exclusivity(Exclusivity::Strict);
    let child = a.on_demand_with::<Counter>(spec).unwrap();
    let mut token = None;
    for sum in 1..=5 {
        let replied = child.call(&1).within(WITHIN).replied().await.unwrap();
        assert!(replied.reply == sum && replied.token > token, "{replied:?}");
        token = replied.token;
        idle(&a, &child).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unfinished_work_and_a_temporary_spec_prevent_an_idle_stop() {
    let a = member(Cluster::new("not-idle").builder("a")).await;
    let spec = ChildSpec::new::<Counter>("job", &()).unwrap().restart(Restart::Temporary);
    let job = a.on_demand_with::<Counter>(spec).unwrap();
    add(&job, 1).await;
    for work in ["guard", "reply"] {
        let holder = a.on_demand::<Holder>(work, &()).unwrap();
        holder.cast(&work.to_owned()).await.unwrap();
        // This child was called later and has a longer timeout.
        add(&counter(&a, 0), 1).await;
        idle(&a, &counter(&a, 0)).await;
        assert_eq!(holder.call(&"release".to_owned()).await.unwrap(), 1);
        idle(&a, &holder).await;
    }
    assert_eq!(add(&job, 1).await, 2);
}

async fn idle_state_survives_the_replacement_of_every_member_and_a_snapshot(on: On) {
    let cluster = Cluster::on(on, "idle-state");
    let a = member(cluster.builder("a")).await;
    add(&counter(&a, 0), 7).await;
    idle(&a, &counter(&a, 0)).await;
    let b = member(cluster.builder("b")).await;
    idle(&b, &counter(&b, 0)).await;
    drain(&a).await;
    let snapshot = b.save_snapshot().await.unwrap();
    let restored = member(Cluster::on(on, "idle-restored").builder("c")).await;
    restored.restore_snapshot(&snapshot, RestoreOptions::default(), |_| ()).await.unwrap();
    for member in [b, restored] {
        idle(&member, &counter(&member, 0)).await;
        assert_eq!(add(&counter(&member, 0), 1).await, 8);
    }
}

/// Members behind a load balancer, which finishes a member's calls before that member is drained.
struct Service {
    members: [RwLock<Supervisor>; 3],
    calls: AtomicU64,
    is_over: AtomicBool,
}

impl Service {
    /// Increments a counter through all members at once, at intervals around its idle timeout.
    async fn increment(self: Arc<Self>, number: u64) {
        let mut sum = 0;
        for round in number.. {
            let call = async |member: &RwLock<Supervisor>| {
                let member = member.read().await;
                add(&counter(&member, number), 1).await
            };
            let [a, b, c] = &self.members;
            let mut sums = <[u64; 3]>::from(tokio::join!(call(a), call(b), call(c)));
            sums.sort_unstable();
            assert_eq!(sums, [sum + 1, sum + 2, sum + 3], "counter {number}");
            sum += 3;
            self.calls.fetch_add(3, Ordering::Relaxed);
            if self.is_over.load(Ordering::Relaxed) {
                return;
            }
            let mut pause = interval(Duration::from_millis(IDLE_MS - 5 + round % 12));
            pause.reset();
            pause.tick().await;
        }
    }
}

async fn rolling_restart(on: On, configure: fn(Builder) -> Builder, calls: u64) {
    const NAMES: [&str; 3] = ["a", "b", "c"];
    let cluster = Cluster::on(on, "idle-rolling");
    let kind = Counter::default();
    let start = |name: &str| started(configure(cluster.builder(name)).kind(kind.clone()));
    let members = [start("a").await, start("b").await, start("c").await].map(RwLock::new);
    let service = Arc::new(Service { members, calls: 0.into(), is_over: false.into() });
    let callers: Vec<_> = (0..by_tier(12, 48))
        .map(|number| tokio::spawn(Arc::clone(&service).increment(number)))
        .collect();
    let made = || service.calls.load(Ordering::Relaxed);
    let idle_stops = || kind.idle_stops.load(Ordering::Relaxed);
    let mut restarts = 0;
    while (restarts < NAMES.len() || made() < calls)
        && !callers.iter().any(tokio::task::JoinHandle::is_finished)
    {
        let before = idle_stops();
        // Each stop has its own deadline, so that the test does not depend on their rate.
        for goal in before..=before + by_tier(30, 300) {
            eventually("children stop and wake", async || {
                if idle_stops() >= goal { Ok(()) } else { Err(idle_stops()) }
            })
            .await;
        }
        let slot = &service.members[restarts % 3];
        let neighbour = service.members[(restarts + 1) % 3].read().await.clone();
        let old = std::mem::replace(&mut *slot.write().await, neighbour);
        drain(&old).await;
        let new = start(NAMES[restarts % 3]).await;
        *slot.write().await = new;
        restarts += 1;
    }
    service.is_over.store(true, Ordering::Relaxed);
    join_all(callers).await.into_iter().for_each(Result::unwrap);
    println!("{on:?}: {} calls, {} idle stops, {restarts} restarts", made(), idle_stops());
}

async fn calls_near_the_idle_deadline_count_once_during_a_rolling_restart(on: On) {
    rolling_restart(on, |builder| builder, by_tier(1_000, 100_000)).await;
}

async fn calls_count_once_during_a_rolling_restart_with_a_load_bound(on: On) {
    rolling_restart(on, |builder| builder.max_load(1.25), by_tier(1_000, 20_000)).await;
}

on_every_backend! {
    calls_count_once_during_a_rolling_restart_with_a_load_bound,
    calls_near_the_idle_deadline_count_once_during_a_rolling_restart,
    idle_state_survives_the_replacement_of_every_member_and_a_snapshot,
}
