//! Handlers that hang.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::Duration,
};

use pogo_entity::{
    Cause, Context, Delivery, DeliveryError, Entity, EntityError, EntityRef, Handlers, Reply,
};
use pogo_runtime::{ChildKinds, Exit, MemoryOnly, Supervisor};
use pogo_sim::{kit::SimCluster, plan::BackendKind};
use serde::{Deserialize, Serialize};

use crate::{
    bank::{Act, Bank, send, work},
    fixture::{Cluster, MINUTE, SECOND, Then},
    homes,
};

#[test]
fn hung_request_handler_is_cancelled_a_minute_after_its_deadline() {
    let mut cluster = Cluster::new();
    cluster.add(Then::Reply).unwrap();
    cluster.via = cluster.holder();
    let deadline = cluster.sim.now() + MINUTE / 2;
    assert!(matches!(cluster.add(Then::Wait), Err(EntityError::Unknown { .. })));
    cluster.run_for(SECOND * 50);
    assert_eq!(cluster.sum(), 1);
    assert_eq!(cluster.sim.now().checked_sub(deadline).unwrap().as_secs(), 60);
    assert_eq!(cluster.add(Then::Reply), Ok(2));
}

#[test]
fn message_whose_handler_hangs_fails_and_unblocks_the_next() {
    let mut bank = Bank::new();
    let taking = |time| send("b", Act::All(vec![Act::Add(1), Act::Wait(time)]));
    bank.act("a", Act::All(vec![taking(MINUTE * 60), taking(MINUTE)])).unwrap();
    bank.run_for(MINUTE * 3);
    let results = bank.results("a");
    assert!(
        matches!(
            &results[..],
            [Err(DeliveryError::Failed { cause: Cause::TimedOut, reason, .. }), Ok(_)]
                if reason.contains(r#"the handler "act""#)
        ),
        "{results:?}"
    );
    assert_eq!(bank.balance("b"), 1);
}

/// Counts the runs of its alarm and result handlers. Those and its read handler hang while the shared flag is set.
#[derive(Default, Serialize, Deserialize)]
struct Impatient(u32);

async fn hang_if_set(flag: &AtomicBool) {
    if flag.load(Relaxed) {
        work(MINUTE * 60).await;
    }
}

#[expect(clippy::unused_async, reason = "every handler is async")]
impl Impatient {
    async fn touch(&mut self, (): (), _: &mut Context<Self>) -> Reply<()> {
        Ok(())
    }

    async fn set_alarm(&mut self, (): (), cx: &mut Context<Self>) -> Reply<()> {
        cx.set_alarm(Duration::ZERO);
        Ok(())
    }

    async fn send(&mut self, (): (), cx: &mut Context<Self>) -> Reply<()> {
        let receiver = Self::named(cx.supervisor(), "receiver").unwrap();
        cx.send(receiver.write(Self::touch, ())).then(Self::on_result, ());
        Ok(())
    }

    async fn on_result(&mut self, _: ((), Delivery<()>), cx: &mut Context<Self>) -> Reply<()> {
        self.0 += 1;
        hang_if_set(cx.shared()).await;
        Ok(())
    }

    async fn count(&self, may_hang: bool, cx: &Context<Self>) -> Reply<u32> {
        if may_hang {
            hang_if_set(cx.shared()).await;
        }
        Ok(self.0)
    }
}

impl Entity for Impatient {
    const KIND: &str = "impatient";
    const HANDLER_TIMEOUT: Duration = SECOND;
    const ALARM_TIMEOUT: Option<Duration> = Some(Duration::from_secs(2));
    type Shared = Arc<AtomicBool>;

    fn handlers(on: Handlers<Self>) -> Handlers<Self> {
        on.write("touch", Self::touch)
            .write("set_alarm", Self::set_alarm)
            .write("send", Self::send)
            .write("on_result", Self::on_result)
            .read("count", Self::count)
    }

    async fn alarm(&mut self, cx: &mut Context<Self>) -> Exit {
        self.0 += 1;
        hang_if_set(cx.shared()).await;
        Ok(())
    }
}

struct Setup {
    sim: SimCluster,
    hangs: Arc<AtomicBool>,
    entity: EntityRef<Impatient>,
}

impl Setup {
    fn new() -> Self {
        let hangs = Arc::new(AtomicBool::new(true));
        let shared = Arc::clone(&hangs);
        let kinds = move || ChildKinds::default().kind(Impatient::kind(Arc::clone(&shared)));
        let sim = homes::cluster(BackendKind::Store, 1, kinds);
        let entity = Impatient::named(&sim.supervisor("m0").unwrap(), "a").unwrap();
        Self { sim, hangs, entity }
    }

    fn call<F>(&mut self, call: impl FnOnce(EntityRef<Impatient>) -> F) -> F::Output
    where
        F: Future<Output: Send> + Send + 'static,
    {
        self.sim.block_on(call(self.entity.clone())).unwrap()
    }

    fn count(&mut self) -> u32 {
        self.call(async |it| it.read(Impatient::count, false).within(SECOND * 12).await).unwrap()
    }

    /// Asserts that the hanging `handler` has no effect and is named, and that it takes effect once after the hang.
    fn assert_retried(&mut self, handler: &str) {
        self.sim.run_for(SECOND * 15).unwrap();
        assert_eq!(self.count(), 0);
        let member = self.sim.supervisor("m0").unwrap();
        let child = homes::lookup(&mut self.sim, member, self.entity.id()).unwrap();
        let problem = child.unhealthy.unwrap();
        assert!(problem.contains(&format!("the handler {handler:?} was cancelled")), "{problem}");
        self.hangs.store(false, Relaxed);
        self.sim.run_for(MINUTE).unwrap();
        assert_eq!(self.count(), 1);
    }
}

#[test]
fn kind_sets_the_limit_for_its_requests_including_stale_reads() {
    let mut setup = Setup::new();
    setup.call(async |it| it.write(Impatient::touch, ()).await).unwrap();
    let began = setup.sim.now();
    setup.call(async |it| it.read(Impatient::count, true).stale().await).unwrap_err();
    assert_eq!(setup.count(), 0);
    assert_eq!(setup.sim.now().checked_sub(began).unwrap().as_secs(), 5 + 1);
}

#[test]
fn hung_alarm_handler_is_cancelled_and_retried_if_its_kind_sets_a_limit() {
    let mut setup = Setup::new();
    setup.call(async |it| it.write(Impatient::set_alarm, ()).await).unwrap();
    setup.assert_retried("alarm");
}

#[test]
fn hung_result_handler_is_cancelled_and_retried() {
    let mut setup = Setup::new();
    setup.call(async |it| it.write(Impatient::send, ()).await).unwrap();
    setup.assert_retried("on_result");
}

/// A simulated member does not count failed tasks.
#[tokio::test]
async fn cancelled_handler_is_counted_as_a_failed_task_and_does_not_end_the_run() {
    let builder = Supervisor::<MemoryOnly>::builder("timeouts").backend("memory://timeouts");
    let member = builder.kind(Impatient::kind(Arc::new(true.into()))).start().await.unwrap();
    let entity = Impatient::named(&member, "a").unwrap();
    entity.write(Impatient::set_alarm, ()).within(MINUTE).await.unwrap();
    let mut polls = tokio::time::interval(SECOND / 20);
    for _ in 0..1_200 {
        polls.tick().await;
        let metrics = member.metrics().await.unwrap();
        if metrics.tasks_failed > 0 {
            return assert_eq!(metrics.runs_failed, 0);
        }
    }
    panic!("the cancellation was not counted");
}

homes::also_in_rows!(
    hung_request_handler_is_cancelled_a_minute_after_its_deadline,
    message_whose_handler_hangs_fails_and_unblocks_the_next,
    kind_sets_the_limit_for_its_requests_including_stale_reads,
    hung_alarm_handler_is_cancelled_and_retried_if_its_kind_sets_a_limit,
    hung_result_handler_is_cancelled_and_retried,
);
