//! Alarms, results and requests take turns.

use std::time::Duration;

use futures_util::future::join_all;
use pogo_entity::{Context, Delivery, EffectId, Entity, EntityRef, Handlers, Reply};
use pogo_runtime::{ChildKinds, Exit};
use pogo_sim::plan::BackendKind;
use serde::{Deserialize, Serialize};

use crate::{
    bank::work,
    fixture::{MINUTE, SECOND},
    homes,
};

const STEP: Duration = Duration::from_millis(100);

/// Counts the steps of endless jobs.
#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize)]
struct Job {
    alarms: u32,
    results: u32,
}

async fn nothing((): &(), (): (), _: EffectId) -> Result<(), !> {
    Ok(())
}

#[expect(clippy::unused_async, reason = "every handler is async")]
impl Job {
    async fn chain_alarms(&mut self, (): (), cx: &mut Context<Self>) -> Reply<()> {
        cx.set_alarm(Duration::ZERO);
        Ok(())
    }

    /// Starts two chains, so that a result is always waiting.
    async fn chain_effects(&mut self, (): (), cx: &mut Context<Self>) -> Reply<()> {
        for _ in 0..2 {
            cx.effect(nothing, ()).then(Self::on_effect, ());
        }
        Ok(())
    }

    async fn on_effect(&mut self, _: ((), ()), cx: &mut Context<Self>) -> Reply<()> {
        work(STEP).await;
        self.results += 1;
        cx.effect(nothing, ()).then(Self::on_effect, ());
        Ok(())
    }

    async fn send_batch(&mut self, count: u32, cx: &mut Context<Self>) -> Reply<()> {
        let receiver = Self::named(cx.supervisor(), "receiver").unwrap();
        for _ in 0..count {
            cx.send(receiver.write(Self::send_batch, 0)).then(Self::on_message, ());
        }
        Ok(())
    }

    async fn on_message(&mut self, _: ((), Delivery<()>), _: &mut Context<Self>) -> Reply<()> {
        work(STEP).await;
        self.results += 1;
        Ok(())
    }

    async fn get(&self, time: Duration, _: &Context<Self>) -> Reply<Self> {
        if !time.is_zero() {
            work(time).await;
        }
        Ok(*self)
    }
}

impl Entity for Job {
    const KIND: &str = "job";
    type Shared = ();

    fn handlers(on: Handlers<Self>) -> Handlers<Self> {
        on.write("chain_alarms", Self::chain_alarms)
            .write("chain_effects", Self::chain_effects)
            .write("on_effect", Self::on_effect)
            .write("send_batch", Self::send_batch)
            .write("on_message", Self::on_message)
            .read("get", Self::get)
            .effect("nothing", nothing)
    }

    async fn alarm(&mut self, cx: &mut Context<Self>) -> Exit {
        work(STEP).await;
        self.alarms += 1;
        cx.set_alarm(Duration::ZERO);
        Ok(())
    }
}

fn run<F>(test: impl FnOnce(EntityRef<Job>) -> F) -> F::Output
where
    F: Future<Output: Send> + Send + 'static,
{
    let kinds = || ChildKinds::default().kind(Job::kind(()));
    let mut sim = homes::cluster(BackendKind::Store, 1, kinds);
    let job = Job::named(&sim.supervisor("m0").unwrap(), "a").unwrap();
    sim.block_on(test(job)).unwrap()
}

/// Sends `count` reads at once, each of which takes `time`. Returns the state that the last one sees.
async fn read_at_once(job: &EntityRef<Job>, count: usize, time: Duration) -> Job {
    let reads = (0..count).map(|_| job.read(Job::get, time).within(MINUTE / 2).into_future());
    join_all(reads).await.into_iter().map(Result::unwrap).next_back().unwrap()
}

#[test]
fn waiting_requests_are_served_between_two_due_alarms() {
    let last = run(async |job| {
        job.write(Job::chain_alarms, ()).await.unwrap();
        work(STEP / 2).await;
        read_at_once(&job, 50, Duration::ZERO).await
    });
    assert_eq!(last.alarms, 1);
}

#[test]
fn alarms_results_and_requests_all_progress() {
    let (before, after) = run(async |job| {
        job.write(Job::chain_effects, ()).await.unwrap();
        job.write(Job::chain_alarms, ()).await.unwrap();
        (read_at_once(&job, 1, STEP).await, read_at_once(&job, 30, STEP).await)
    });
    for steps in [after.alarms - before.alarms, after.results - before.results] {
        assert!((10..=31).contains(&steps), "{before:?}, {after:?}");
    }
}

#[test]
fn request_does_not_wait_for_all_results_of_a_batch() {
    let (during, after) = run(async |job| {
        job.write(Job::send_batch, 60).await.unwrap();
        work(SECOND).await;
        let during = read_at_once(&job, 1, Duration::ZERO).await;
        work(SECOND * 20).await;
        (during, read_at_once(&job, 1, Duration::ZERO).await)
    });
    assert!((1..=12).contains(&during.results), "{during:?}");
    assert_eq!(after.results, 60);
}

homes::also_in_rows!(
    waiting_requests_are_served_between_two_due_alarms,
    alarms_results_and_requests_all_progress,
    request_does_not_wait_for_all_results_of_a_batch,
);
