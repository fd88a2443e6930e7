//! An entity that gets more writes than it can serve.

use std::time::Duration;

use pogo_entity::{Cause, Context, Entity, EntityError, Handlers, Reply};
use pogo_runtime::ChildKinds;
use pogo_sim::{
    kit::SimCluster,
    plan::{BackendKind, Op, StoreOp},
};
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

use crate::{fixture::SECOND, homes};

/// The duration of one handler.
const WORK: Duration = Duration::from_millis(50);
const TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Default, Serialize, Deserialize)]
struct Counter(usize);

impl Counter {
    async fn add(&mut self, (): (), _: &mut Context<Self>) -> Reply<usize> {
        sleep(WORK).await;
        self.0 += 1;
        Ok(self.0)
    }
}

impl Entity for Counter {
    const KIND: &str = "counter";
    type Shared = ();

    fn handlers(on: Handlers<Self>) -> Handlers<Self> {
        on.write("add", Self::add)
    }
}

type Outcome = Result<usize, EntityError>;

fn cluster() -> SimCluster {
    let kinds = || ChildKinds::default().kind(Counter::kind(()));
    homes::cluster(BackendKind::Store, 3, kinds)
}

/// Sends `count` writes through all members, one per `interval`, and waits for their outcomes.
fn write(sim: &mut SimCluster, count: usize, interval: Duration) -> Vec<Outcome> {
    let mut calls = Vec::new();
    for member in sim.members().iter().cycle().take(count) {
        let counter = Counter::named(&sim.supervisor(member.as_str()).unwrap(), "a").unwrap();
        calls.push(sim.spawn(async move { counter.write(Counter::add, ()).within(TIMEOUT).await }));
        sim.run_for(interval).unwrap();
    }
    sim.run_for(TIMEOUT + SECOND).unwrap();
    calls.into_iter().map(|it| sim.finished(it).unwrap()).collect()
}

#[test]
fn overloaded_entity_acknowledges_its_capacity_and_refuses_the_rest() {
    let capacity = 400;
    for count in [capacity * 3 / 2, capacity * 3, capacity * 10] {
        let mut sim = cluster();
        sim.happen(Op::Store(StoreOp::Slow(20))).unwrap();
        let outcomes = write(&mut sim, count as usize, WORK * capacity / count);
        let acknowledged = outcomes.iter().flatten().count();
        assert!(acknowledged >= capacity as usize, "{acknowledged} of {count}");
        for error in outcomes.iter().filter_map(|it| it.as_ref().err()) {
            let is_busy = matches!(error, EntityError::NotApplied { cause: Cause::Busy, .. });
            assert!(is_busy && error.is_retryable(), "{error}");
        }
        assert_eq!(write(&mut sim, 1, Duration::ZERO), [Ok(acknowledged + 1)]);
    }
}

#[test]
fn burst_that_waits_for_the_start_and_for_slow_commits_is_not_refused() {
    let mut sim = cluster();
    sim.happen(Op::Store(StoreOp::Slow(100))).unwrap();
    let outcomes = write(&mut sim, 70, Duration::ZERO);
    assert!(outcomes.iter().all(Result::is_ok), "{outcomes:?}");
}

homes::also_in_rows!(burst_that_waits_for_the_start_and_for_slow_commits_is_not_refused,);
