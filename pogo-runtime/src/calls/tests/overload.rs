//! Which calls an overloaded child refuses, and when that makes it unhealthy. The tests use virtual time.

use std::{sync::Arc, time::Duration};

use futures_util::future::join_all;
use pogo_core::{
    id::{ChildId, MemberName, RunId},
    membership::{Incoming, Stream},
    node::{ChildInfo, Input, StartChild, StopReason},
    spec::{ChildSpec, Shutdown},
    time::Timestamp,
};
use serde_json::json;
use tokio::{
    io::duplex,
    runtime::Handle,
    sync::{mpsc, watch},
    task::JoinHandle,
    time::{Instant, sleep, sleep_until, timeout},
};

use crate::{
    calls::error::CallError,
    child::{
        context::ChildContext,
        definition::{Callable, Child, Exit},
    },
    messages::command::PendingStream,
    simulation::{
        asker::{Asker, ClusterView},
        child_runner::{ChildKinds, ChildRunner},
    },
};

const RUN: RunId = RunId::new(1);
const SECOND: Duration = Duration::from_secs(1);
const TIMEOUT: Duration = Duration::from_secs(5);
/// The usual duration of a request, which gives a capacity of 50 a second.
const WORK: Duration = Duration::from_millis(20);
/// The delay between the end of a handler and its reply, as for an entity's commit.
const COMMIT: Duration = Duration::from_millis(50);

/// Its argument is the duration of its start, and each request is the duration of its handler.
struct Worker;

impl Child for Worker {
    const KIND: &'static str = "worker";
    type Args = Duration;
    type State = ();

    async fn run(&self, args: Duration, cx: ChildContext) -> Exit {
        sleep(args).await;
        while let Some((work, reply)) = cx.next_request::<Self>().await {
            sleep(work).await;
            cx.spawn(async move {
                sleep(COMMIT).await;
                reply.send(());
            });
        }
        Ok(())
    }
}

impl Callable for Worker {
    type Request = Duration;
    type Reply = ();
}

#[derive(Debug, Clone)]
struct View {
    child: watch::Sender<Option<ChildInfo>>,
    streams: mpsc::Sender<Incoming>,
}

impl ClusterView for View {
    fn watch(&self, _child: &ChildId) -> watch::Receiver<Option<ChildInfo>> {
        self.child.subscribe()
    }

    fn open(&self, _to: &MemberName) -> PendingStream {
        let (ours, theirs) = duplex(1 << 16);
        drop(self.streams.try_send(Box::new(|| Ok(Box::new(theirs) as Stream))));
        Box::pin(async { Ok(Box::new(ours) as Stream) })
    }
}

/// A call, which ends with its result and its duration.
type Call = JoinHandle<(Result<(), CallError>, Duration)>;

#[derive(Debug, Default, PartialEq, Eq)]
struct Tally {
    ok: u32,
    busy: u32,
    timed_out: u32,
}

async fn tally(calls: impl IntoIterator<Item = Call>) -> Tally {
    let mut tally = Tally::default();
    for call in calls {
        match call.await.unwrap().0 {
            Ok(()) => tally.ok += 1,
            Err(CallError::Busy { .. }) => tally.busy += 1,
            Err(CallError::Timeout { .. }) => tally.timed_out += 1,
            Err(error) => panic!("{error}"),
        }
    }
    tally
}

/// A worker, with one caller on its own member and one on another.
struct Fixture {
    runner: ChildRunner,
    id: ChildId,
    local: Asker,
    remote: Asker,
}

impl Fixture {
    fn new() -> Self {
        Self::starting_for(Duration::ZERO)
    }

    fn starting_for(start: Duration) -> Self {
        let spec = Arc::new(ChildSpec::new::<Worker>("x", &start).unwrap());
        let id = spec.id.clone();
        let info = json!({
            "id": id, "kind": Worker::KIND, "member": "m", "status": {"state": "running"},
            "restarts": 0, "generation": 1, "labels": {},
        });
        let child = watch::Sender::new(Some(serde_json::from_value(info).unwrap()));
        let (streams, incoming) = mpsc::channel(1);
        let view = View { child, streams };
        let kinds = ChildKinds::default().kind(Worker).unwrap();
        let mut runner = ChildRunner::new(kinds, Handle::current());
        runner.listen(incoming);
        let start = StartChild {
            child: id.clone(),
            run: RUN,
            spec,
            attempt: 1,
            inherited: None,
            token: None,
        };
        runner.start(MemberName::new("m").unwrap(), start);
        let local = runner.asker(view.clone());
        let remote = ChildRunner::new(ChildKinds::default(), Handle::current()).asker(view);
        Self { runner, id, local, remote }
    }

    fn call_through(&self, caller: &Asker, work: Duration, within: Duration) -> Call {
        let caller = caller.clone();
        let id = self.id.clone();
        tokio::spawn(async move {
            let began = Instant::now();
            (caller.call::<Worker>(&id, &work, within).await, began.elapsed())
        })
    }

    fn burst(&self, count: u32, work: Duration) -> Vec<Call> {
        (0..count).map(|_| self.call_through(&self.local, work, TIMEOUT)).collect()
    }

    /// Sends `rate` calls a second through both callers. `work` gives the duration of each, by its number.
    async fn stream(&self, rate: u32, seconds: u32, work: fn(u32) -> Duration) -> Vec<Call> {
        let began = Instant::now();
        let callers = [&self.local, &self.remote].into_iter().cycle();
        let mut calls = Vec::new();
        for (number, caller) in (0..rate * seconds).zip(callers) {
            calls.push(self.call_through(caller, work(number), TIMEOUT));
            sleep_until(began + SECOND * (number + 1) / rate).await;
        }
        calls
    }

    /// Returns whether the child was unhealthy, for each change that it has published since the last call.
    fn health_changes(&mut self) -> Vec<bool> {
        let inputs = self.runner.take_inputs(Timestamp::ZERO).into_iter();
        let changes = inputs.filter_map(|input| {
            let Input::ChildHealth { unhealthy, .. } = input else { return None };
            Some(unhealthy.is_some())
        });
        changes.collect()
    }
}

async fn outcome_of(rate: u32, seconds: u32, work: fn(u32) -> Duration) -> Tally {
    let test = Fixture::new();
    let calls = test.stream(rate, seconds, work).await;
    tally(calls).await
}

#[tokio::test(start_paused = true)]
async fn overload_leaves_the_throughput_at_capacity() {
    for rate in [55, 75, 150, 500] {
        let seconds = 6_000 / rate + 10;
        let tally = outcome_of(rate, seconds, |_| WORK).await;
        assert!(tally.ok >= seconds * 50 && tally.timed_out == 0, "{rate}: {tally:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn overload_is_recognized_with_slow_and_with_uneven_handlers() {
    let slow = outcome_of(3, 200, |_| SECOND).await;
    assert!(slow.ok >= 195 && slow.timed_out <= 6, "{slow:?}");
    let work = |number| if number % 11 == 0 { WORK * 11 } else { Duration::ZERO };
    let uneven = outcome_of(150, 30, work).await;
    assert!(uneven.ok >= 1_200 && uneven.timed_out <= 45, "{uneven:?}");
}

#[tokio::test(start_paused = true)]
async fn full_mailbox_that_takes_a_whole_timeout_is_overload() {
    let test = Fixture::new();
    let mut calls = Vec::new();
    for _ in 0..10_000 {
        // Reading all 1,024 requests takes just under this timeout, but their commits take longer.
        calls.push(test.call_through(&test.local, WORK / 4, Duration::from_millis(5_150)));
        sleep(WORK / 10).await;
    }
    let tally = tally(calls).await;
    assert!(tally.ok >= 4_000 && tally.timed_out == 0, "{tally:?}");
}

#[tokio::test(start_paused = true)]
async fn refusals_come_early_and_replies_well_before_the_timeout() {
    let test = Fixture::new();
    let calls = test.stream(150, 20, |_| WORK).await;
    for call in join_all(calls).await.into_iter().skip(150 * 12) {
        let (result, duration) = call.unwrap();
        let limit = if result.is_ok() { TIMEOUT * 3 / 4 } else { WORK * 2 };
        assert!(duration <= limit, "{result:?} after {duration:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn burst_that_can_finish_in_time_is_not_refused() {
    let test = Fixture::new();
    // An earlier overload must leave no trace.
    assert!(tally(test.burst(500, WORK)).await.busy > 0);
    assert_eq!(tally(test.burst(247, WORK)).await, Tally { ok: 247, ..Tally::default() });

    let mut slow_then_fast = test.burst(40, WORK * 5);
    slow_then_fast.extend(test.burst(900, Duration::ZERO));
    assert_eq!(tally(slow_then_fast).await, Tally { ok: 940, ..Tally::default() });
}

#[tokio::test(start_paused = true)]
async fn excess_of_a_burst_is_refused_before_it_times_out() {
    let test = Fixture::new();
    let tally = tally(test.burst(1_000, WORK)).await;
    assert!(tally.ok >= 235 && tally.timed_out == 0, "{tally:?}");
}

#[tokio::test(start_paused = true)]
async fn impatient_callers_cause_no_refusals_for_others() {
    let test = Fixture::new();
    let mut calls = test.burst(10, WORK);
    let impatient = test.call_through(&test.local, WORK, WORK * 11);
    calls.extend(test.burst(230, WORK));
    let last = test.call_through(&test.local, WORK, WORK * 11);
    assert_eq!(tally(calls).await, Tally { ok: 240, ..Tally::default() });
    assert_eq!(tally([impatient, last]).await.ok, 0);
}

#[tokio::test(start_paused = true)]
async fn calls_that_wait_for_a_start_are_not_refused() {
    let mut test = Fixture::starting_for(SECOND * 20);
    let calls = test.stream(40, 30, |_| WORK).await;
    assert_eq!(tally(calls).await.busy, 0);
    assert!(test.health_changes().is_empty());
}

#[tokio::test(start_paused = true)]
async fn calls_that_wait_for_a_stalled_commit_are_not_refused() {
    let test = Fixture::new();
    let mut calls = test.burst(10, WORK);
    calls.extend(test.burst(1, SECOND * 7));
    calls.extend(test.stream(40, 15, |_| WORK).await);
    assert_eq!(tally(calls).await.busy, 0);
}

#[tokio::test(start_paused = true)]
async fn moving_child_refuses_nothing() {
    let mut test = Fixture::new();
    let calls = test.burst(500, WORK);
    sleep(SECOND).await;
    let reason = StopReason::Moving { to: MemberName::new("n").unwrap() };
    test.runner.stop(Timestamp::ZERO, RUN, reason, Shutdown::Unbounded);
    assert_eq!(tally(calls).await.busy, 0);
}

#[tokio::test(start_paused = true)]
async fn sustained_refusals_are_unhealthy_until_they_end() {
    let mut test = Fixture::new();
    assert!(tally(test.burst(500, WORK)).await.busy > 0);
    sleep(SECOND * 20).await;
    assert!(test.health_changes().is_empty());
    test.stream(150, 30, |_| WORK).await;
    assert_eq!(test.health_changes(), [true]);
    sleep(SECOND * 11).await;
    assert_eq!(test.health_changes(), [false]);
}

#[tokio::test(start_paused = true)]
async fn sustained_timeouts_are_unhealthy_but_cancellations_and_rare_timeouts_are_not() {
    let mut test = Fixture::new();
    for _ in 0..30 {
        let call = test.remote.call::<Worker>(&test.id, &SECOND, TIMEOUT);
        timeout(SECOND / 2, call).await.unwrap_err();
        sleep(SECOND / 2).await;
    }
    for _ in 0..30 {
        test.call_through(&test.remote, WORK, WORK);
        test.stream(40, 1, |_| WORK).await;
    }
    assert!(test.health_changes().is_empty());
    for _ in 0..20 {
        test.call_through(&test.remote, SECOND, SECOND / 2);
        sleep(SECOND).await;
    }
    assert_eq!(test.health_changes(), [true]);
}
