//! The context of an effect, the order of effects, and the limit on concurrent effects.

use std::{
    collections::BTreeSet,
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::Duration,
};

use pogo_core::spec::ChildSpec;
use pogo_entity::{Context, EffectContext, EffectId, EntityKind, pending};
use pogo_runtime::{ChildContext, ChildKinds};
use pogo_sim::{kit::SimCluster, plan::BackendKind};
use serde::{Deserialize, Serialize};
use serde_json::{json, value::RawValue};

use crate::{
    bank::work,
    fixture::{MINUTE, SECOND},
    homes, pogo,
};

/// The number, id and age of each attempt.
type Attempts = Arc<Mutex<Vec<(u8, EffectId, Duration)>>>;

/// The numbers of the effects whose results have been handled.
#[derive(Default, Serialize, Deserialize)]
struct Feed(Vec<u8>);

#[pogo::entity(kind = "feed", shared = Attempts)]
impl Feed {
    const EFFECT_CONCURRENCY: usize = 1;

    /// Starts an effect for each number, which fails for that many minutes.
    fn publish(&mut self, numbers: Vec<u8>, cx: &mut Context<Self>) {
        for number in numbers {
            cx.effect(Self::deliver, number).then(Self::delivered, number);
        }
    }

    /// Returns the number of results that its entity has.
    async fn deliver(attempts: &Attempts, number: u8, cx: EffectContext) -> Result<usize, String> {
        attempts.lock().unwrap().push((number, cx.id(), cx.age()));
        work(SECOND).await;
        if cx.age() < MINUTE * number.into() {
            return Err("too early".to_owned());
        }
        let own = Self::named(cx.supervisor(), cx.entity_name()).unwrap();
        assert_eq!(own.id(), cx.entity_id());
        Ok(own.numbers().await.map_err(|it| it.to_string())?.len())
    }

    fn delivered(&mut self, number: u8, earlier: usize) {
        assert_eq!(earlier, self.0.len());
        self.0.push(number);
    }

    fn numbers(&self) -> Vec<u8> {
        self.0.clone()
    }
}

fn cluster() -> (SimCluster, Attempts) {
    let attempts = Attempts::default();
    let shared = Arc::clone(&attempts);
    let kinds = move || ChildKinds::default().kind(Feed::kind(Arc::clone(&shared)));
    (homes::cluster(BackendKind::Hub, 1, kinds), attempts)
}

fn feed(sim: &SimCluster) -> FeedRef {
    Feed::named(&sim.supervisor("m0").unwrap(), "a/b").unwrap()
}

fn restart(sim: &mut SimCluster) {
    sim.crash("m0").unwrap();
    sim.run_for(MINUTE).unwrap();
    sim.boot("m0").unwrap();
    sim.run_for(SECOND * 30).unwrap();
}

#[test]
fn effects_keep_their_order_id_and_age_through_retries_and_a_crash() {
    let (mut sim, attempts) = cluster();
    sim.block_on(feed(&sim).publish(vec![5, 0, 1])).unwrap().unwrap();
    sim.run_for(MINUTE * 3).unwrap();
    restart(&mut sim);
    sim.run_for(MINUTE * 2).unwrap();
    assert_eq!(sim.block_on(feed(&sim).numbers()).unwrap().unwrap(), [5, 0, 1]);
    let attempts = attempts.lock().unwrap();
    let mut order: Vec<_> = attempts.iter().map(|it| (it.0, it.1)).collect();
    order.dedup();
    assert_eq!(order.iter().map(|it| it.0).collect::<Vec<_>>(), [5, 0, 1]);
    assert_eq!(order.iter().map(|it| it.1).collect::<BTreeSet<_>>().len(), 3);
    assert!(attempts.is_sorted_by_key(|it| it.2));
}

#[test]
fn dropped_effect_leaves_its_place_to_the_next() {
    let (mut sim, _) = cluster();
    sim.block_on(feed(&sim).publish(vec![60, 50, 0])).unwrap().unwrap();
    sim.run_for(MINUTE).unwrap();
    let member = sim.supervisor("m0").unwrap();
    let id = feed(&sim).id().clone();
    let drops = async move {
        for item in pending::items(&member, &id).await.unwrap()[..2].iter().rev() {
            pending::drop_item(&member, &id, &item.id).await.unwrap();
        }
    };
    sim.block_on(drops).unwrap();
    sim.run_for(SECOND * 2).unwrap();
    assert_eq!(sim.block_on(feed(&sim).numbers()).unwrap().unwrap(), [0]);
}

#[test]
fn effect_of_release_0_5_gets_a_start_time_that_outlasts_a_restart() {
    let item = json!({"name": "deliver", "args": 60});
    let route =
        json!({"to": {"effect": "deliver"}, "channel": {"id": "1", "settled": 0, "items": [item]}});
    let checkpoint = format!(r#"{{"entity_format":2,"state":[],"outbox":[{route}]}}"#);
    let attempts = Attempts::default();
    let shared = Arc::clone(&attempts);
    let is_upgraded = Arc::new(AtomicBool::new(false));
    let flag = Arc::clone(&is_upgraded);
    let kinds = move || {
        if flag.load(Relaxed) {
            return ChildKinds::default().kind(Feed::kind(Arc::clone(&shared)));
        }
        let checkpoint = RawValue::from_string(checkpoint.clone()).unwrap();
        ChildKinds::default().kind_fn("feed", move |(): (), cx: ChildContext<Box<RawValue>>| {
            let checkpoint = checkpoint.clone();
            async move {
                cx.checkpoint(&checkpoint).await?;
                cx.stopping().await;
                Ok(())
            }
        })
    };
    let mut sim = homes::cluster(BackendKind::Hub, 1, kinds);
    let member = sim.supervisor("m0").unwrap();
    let spec = ChildSpec::new::<EntityKind<Feed>>("a/b", &()).unwrap();
    sim.block_on(async move { member.start_child(spec).await }).unwrap().unwrap();
    sim.run_for(SECOND * 5).unwrap();
    is_upgraded.store(true, Relaxed);
    restart(&mut sim);
    restart(&mut sim);
    assert!(attempts.lock().unwrap().last().unwrap().2 > MINUTE);
}

/// The effects that have succeeded.
type Table = Arc<Mutex<Vec<(&'static str, u8)>>>;

#[derive(Default, Serialize, Deserialize)]
struct Order;

/// Each effect fails for as many minutes as its number says.
#[pogo::entity(kind = "order", shared = Table)]
impl Order {
    fn advance(&mut self, numbers: Vec<u8>, cx: &mut Context<Self>) {
        for number in numbers {
            cx.effect(Self::copy, number);
            cx.effect(Self::mail, number);
        }
    }

    async fn copy(table: &Table, number: u8, cx: EffectContext) -> Result<(), String> {
        record(table, ("copy", number), &cx).await
    }

    #[handler(unordered)]
    async fn mail(table: &Table, number: u8, cx: EffectContext) -> Result<(), String> {
        record(table, ("mail", number), &cx).await
    }
}

async fn record(table: &Table, row: (&'static str, u8), cx: &EffectContext) -> Result<(), String> {
    work(SECOND).await;
    if cx.age() < MINUTE * row.1.into() {
        return Err("too early".to_owned());
    }
    table.lock().unwrap().push(row);
    Ok(())
}

#[test]
fn effect_waits_for_its_function_in_earlier_writes_unless_that_is_unordered() {
    let table = Table::default();
    let shared = Arc::clone(&table);
    let kinds = move || ChildKinds::default().kind(Order::kind(Arc::clone(&shared)));
    let mut sim = homes::cluster(BackendKind::Hub, 1, kinds);

    let order = Order::named(&sim.supervisor("m0").unwrap(), "a").unwrap();
    for numbers in [vec![12, 6], vec![15, 3], vec![0]] {
        sim.block_on(order.advance(numbers)).unwrap().unwrap();
    }
    sim.run_for(MINUTE / 2).unwrap();
    restart(&mut sim);
    sim.run_for(MINUTE * 20).unwrap();

    let table = table.lock().unwrap();
    let of = |name| table.iter().filter(|it| it.0 == name).map(|it| it.1).collect::<Vec<_>>();
    assert_eq!(of("copy"), [6, 12, 3, 15, 0]);
    assert_eq!(of("mail"), [0, 3, 6, 12, 15]);
}

homes::also_in_rows!(
    effect_waits_for_its_function_in_earlier_writes_unless_that_is_unordered,
    effects_keep_their_order_id_and_age_through_retries_and_a_crash,
    dropped_effect_leaves_its_place_to_the_next,
);
