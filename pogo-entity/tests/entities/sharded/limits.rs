//! The limits on running entities.

use std::{
    collections::BTreeSet,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed},
    },
};

use futures_util::future::join_all;
use pogo_entity::{Cause, DeliveryError, Entity, Handlers};
use pogo_runtime::ChildKinds;
use pogo_sim::kit::SimCluster;
use pogo_test_support::by_tier;
use serde::{Deserialize, Deserializer, Serialize, de::Error};
use serde_json::json;

use super::{Alarms, Timer, bank, names, purse_id, timer, timers};
use crate::{
    bank::{Act, Bank, notify, send},
    fixture::{MINUTE, SECOND},
    homes::runners,
};

fn running(bank: &Bank, count: usize) -> usize {
    names(count).map(|it| runners(&bank.sim, &purse_id(&it)).len()).sum()
}

#[test]
fn vacant_entity_stops_first_and_then_the_least_recently_used() {
    let (mut sim, _) = timers(1, |it| it.max_running_entities(4));
    let mut call = |name| {
        let entity = timer(&sim, "m0", name);
        let result =
            if name == 0 { sim.block_on(entity.count()) } else { sim.block_on(entity.add()) };
        assert_eq!(result.unwrap().is_ok(), name > 0);
        (0..5)
            .filter(|it| !runners(&sim, timer(&sim, "m0", *it).id()).is_empty())
            .collect::<Vec<_>>()
    };

    call(1);
    call(2);
    assert_eq!(call(0), [0, 1, 2]);
    assert_eq!(call(3), [1, 2, 3]);
    call(1);
    assert_eq!(call(4), [1, 3, 4]);
}

#[test]
fn call_is_busy_while_no_entity_can_stop() {
    let mut bank = bank(1, |it| it.max_running_entities(4));
    let slow = names(3).map(|it| bank.acting(&it, Act::Wait(SECOND * 3)));
    let slow = bank.sim.spawn(join_all(slow));
    bank.run_for(SECOND / 2);

    let error = bank.act("a", Act::Add(1)).unwrap_err();
    assert_eq!((error.cause(), error.is_retryable()), (Some(Cause::Busy), true));

    bank.run_for(SECOND * 2);
    assert!(bank.sim.finished(slow).unwrap().iter().all(Result::is_ok));
    assert_eq!(bank.act("a", Act::Add(1)).unwrap(), "1");
}

#[test]
fn large_states_stop_before_the_places_are_used() {
    let mut bank = bank(1, |it| it.max_running_entities(100));
    let writes = names(18).map(|it| bank.acting(&it, Act::Grow(1_000_000)));
    assert!(bank.sim.block_on(join_all(writes)).unwrap().iter().all(Result::is_ok));

    bank.run_for(SECOND / 10);
    assert_eq!(running(&bank, 18), 12);
}

#[test]
fn chains_of_messages_complete_within_a_few_places() {
    let mut bank = bank(1, |it| it.max_running_entities(4));
    let chain = |first: usize| {
        (first..first + 3).fold(notify("0", Act::Add(1)), |act, to| notify(&to.to_string(), act))
    };
    bank.act("1", Act::All((0..6).map(|it| chain(2 + it * 3)).collect())).unwrap();

    for _ in 0..240 {
        bank.run_for(SECOND / 2);
        assert!(running(&bank, 20) <= 4);
    }
    assert_eq!(bank.balance("0"), 6);
    assert!(names(20).all(|it| bank.stored(&it)["entity_format"] == 1));
}

#[test]
fn failing_message_gets_its_result_although_calls_keep_evicting_entities() {
    let mut bank = bank(1, |it| it.max_running_entities(4));
    bank.act("a", send("b", Act::Panic)).unwrap();
    for name in names(200) {
        bank.act(&name, Act::Add(1)).unwrap();
        bank.run_for(SECOND / 10);
    }

    let results = bank.results("a");
    assert!(matches!(results[..], [Err(DeliveryError::Failed { cause: Cause::Panicked, .. })]));
}

#[test]
fn stuck_senders_take_turns_and_lose_nothing() {
    let mut bank = bank(1, |it| it.max_running_entities(4));
    bank.provider.is_down.store(true, Relaxed);
    for name in names(6) {
        // Only an untyped call can displace a sender before the end of its turn.
        let request = json!({"name": "act", "args": Act::Charge(SECOND / 10)});
        assert!(bank.inject(&name, &request)["ok"].is_string());
        bank.run_for(SECOND * 2);
    }

    bank.provider.attempts.lock().unwrap().clear();
    bank.run_for(MINUTE * 4);
    assert_eq!(bank.provider.attempts.lock().unwrap().iter().collect::<BTreeSet<_>>().len(), 6);
    assert_eq!(bank.act("a", Act::Add(1)).unwrap(), "1");

    bank.provider.is_down.store(false, Relaxed);
    bank.run_for(MINUTE * 2);
    assert!(names(6).all(|it| bank.stored(&it)["state"]["results"] == json!([{"Ok": "charged"}])));
}

fn set_alarms_and_miss_them(sim: &mut SimCluster, count: usize) {
    for name in 0..count {
        sim.block_on(timer(sim, "m0", name).set(MINUTE * 10)).unwrap().unwrap();
    }
    restart_after_outage(sim);
}

fn restart_after_outage(sim: &mut SimCluster) {
    sim.crash("m0").unwrap();
    sim.run_for(MINUTE * 11).unwrap();
    sim.boot("m0").unwrap();
    sim.settle().unwrap();
}

#[test]
fn overdue_alarms_take_half_of_the_places_and_delay_no_call() {
    let count = by_tier(600, 10_000);
    let (mut sim, alarms) = timers(1, |it| it.max_running_entities(20));
    set_alarms_and_miss_them(&mut sim, count);

    let mut most_handlers = 0;
    for name in count..count + count / 8 {
        let began = sim.now();
        assert_eq!(sim.block_on(timer(&sim, "m0", name).add()).unwrap(), Ok(1));
        assert!(sim.now() < began + SECOND / 5);

        sim.run_for(SECOND / 2).unwrap();
        most_handlers = most_handlers.max(alarms.begun.load(Relaxed) - alarms.ended.load(Relaxed));
    }
    assert_eq!((most_handlers, alarms.begun.load(Relaxed)), (10, count));
}

#[test]
fn stuck_senders_delay_no_alarm() {
    let (mut sim, alarms) = timers(1, |it| it.max_running_entities(20));
    sim.block_on(timer(&sim, "m0", 99).set(MINUTE * 2)).unwrap().unwrap();
    for name in 0..16 {
        sim.block_on(timer(&sim, "m0", name).get_stuck()).unwrap().unwrap();
    }

    sim.crash("m0").unwrap();
    sim.run_for(SECOND * 105).unwrap();
    sim.boot("m0").unwrap();
    sim.run_for(SECOND * 16).unwrap();
    assert_eq!(alarms.begun.load(Relaxed), 1);
}

#[test]
fn alarm_of_an_idle_row_is_punctual() {
    let (mut sim, alarms) = timers(1, |it| it);
    // The second one is due just after the idle timeout.
    for (earlier, delay) in [MINUTE * 2, MINUTE + SECOND / 5].into_iter().enumerate() {
        sim.block_on(timer(&sim, "m0", earlier).set(delay)).unwrap().unwrap();
        sim.run_for(delay.saturating_sub(SECOND / 10)).unwrap();
        assert_eq!(alarms.begun.load(Relaxed), earlier);

        sim.run_for(SECOND / 5).unwrap();
        assert_eq!(alarms.begun.load(Relaxed), earlier + 1);
    }
}

/// A release that decodes no timer.
#[derive(Default, Serialize)]
struct Broken;

static FAILED_STARTS: AtomicUsize = AtomicUsize::new(0);

impl<'de> Deserialize<'de> for Broken {
    fn deserialize<D: Deserializer<'de>>(_: D) -> Result<Self, D::Error> {
        FAILED_STARTS.fetch_add(1, Relaxed);
        Err(Error::missing_field("new"))
    }
}

impl Entity for Broken {
    const KIND: &str = "timer";
    const SHARDED: bool = true;
    type Shared = ();

    fn handlers(on: Handlers<Self>) -> Handlers<Self> {
        on
    }
}

#[test]
fn undecodable_row_is_postponed_and_keeps_its_alarm() {
    let alarms = Arc::<Alarms>::default();
    let is_broken = Arc::<AtomicBool>::default();
    let shared = (Arc::clone(&alarms), Arc::clone(&is_broken));
    let kinds = move || {
        let kinds = ChildKinds::default();
        if shared.1.load(Relaxed) {
            kinds.kind(Broken::kind(()))
        } else {
            kinds.kind(Timer::kind(Arc::clone(&shared.0)))
        }
    };
    let mut sim = SimCluster::new(1, 1, kinds).unwrap();

    is_broken.store(true, Relaxed);
    set_alarms_and_miss_them(&mut sim, 1);
    sim.run_for(SECOND * 70).unwrap();
    let failures = FAILED_STARTS.load(Relaxed);
    sim.run_for(SECOND * 40).unwrap();
    assert!(failures > 0 && FAILED_STARTS.load(Relaxed) == failures);

    let error = sim.block_on(timer(&sim, "m0", 0).count()).unwrap().unwrap_err().to_string();
    assert!(error.contains("does not match this kind's state type"), "{error}");

    is_broken.store(false, Relaxed);
    restart_after_outage(&mut sim);
    sim.run_for(SECOND * 5).unwrap();
    assert_eq!(alarms.ended.load(Relaxed), 1);
}
