//! Effects on other systems.

use std::{collections::BTreeSet, sync::atomic::Ordering::Relaxed, time::Duration};

use futures_util::future::join_all;
use pogo_sim::plan::{BackendKind, Op, StoreOp};

use crate::{
    bank::{Act, Bank},
    fixture::{MINUTE, SECOND},
    homes,
};

/// Returns the number of attempts, and of their distinct ids.
fn attempts(bank: &Bank) -> (usize, usize) {
    let ids = bank.provider.attempts.lock().unwrap();
    (ids.len(), ids.iter().collect::<BTreeSet<_>>().len())
}

#[test]
fn slow_effect_blocks_no_request_and_no_other_effect() {
    let mut bank = Bank::new();
    let began = bank.sim.now();
    for _ in 0..2 {
        bank.act("a", Act::Charge(SECOND * 8)).unwrap();
        bank.run_for(SECOND / 2);
        assert_eq!(bank.results("a"), []);
    }
    assert!(bank.sim.now() < began + SECOND * 2);
    bank.run_for(SECOND * 8);
    assert_eq!((bank.results("a").len(), attempts(&bank)), (2, (2, 2)));
}

#[test]
fn effect_keeps_its_id_through_failures_and_restarts_and_has_one_result() {
    let mut bank = Bank::new();
    bank.provider.is_down.store(true, Relaxed);
    bank.act("a", Act::Charge(SECOND / 10)).unwrap();
    bank.run_for(SECOND * 25);
    // They begin after about 0, 1, 3, 7 and 15 s.
    assert_eq!(attempts(&bank), (5, 1));
    assert!(bank.problem("a").contains(r#"the effect "charge": the provider is down"#));
    bank.restart_all_after(MINUTE);
    bank.provider.is_down.store(false, Relaxed);
    bank.run_for(MINUTE);
    assert_eq!((attempts(&bank).1, bank.results("a")), (1, vec![Ok("charged".to_owned())]));
}

#[test]
fn hung_effect_is_cancelled_and_retried() {
    let mut bank = Bank::new();
    bank.act("a", Act::Charge(MINUTE * 60)).unwrap();
    bank.run_for(MINUTE + SECOND * 5);
    assert_eq!(attempts(&bank), (2, 1));
    assert!(bank.problem("a").contains("EFFECT_TIMEOUT"));
}

#[test]
fn instance_that_cannot_pass_the_gate_starts_no_attempt() {
    let mut bank = Bank::new();
    bank.provider.is_down.store(true, Relaxed);
    bank.act("a", Act::Charge(SECOND / 10)).unwrap();
    bank.run_for(SECOND / 2);
    bank.sim.happen(Op::Store(StoreOp::Outage(true))).unwrap();
    bank.run_for(MINUTE);
    assert_eq!(attempts(&bank), (1, 1));
}

#[test]
fn rolling_restart_repeats_no_effect() {
    for backend in [BackendKind::Hub, BackendKind::Gossip, BackendKind::Store] {
        let mut bank = Bank::over(backend);
        for member in bank.sim.members() {
            let calls = (0..30).map(|it| bank.acting(&it.to_string(), Act::Charge(SECOND * 4)));
            assert!(bank.sim.block_on(join_all(calls)).unwrap().iter().all(Result::is_ok));
            bank.run_for(SECOND / 2);
            bank.sim.drain(member.as_str(), MINUTE).unwrap();
            bank.run_for(SECOND * 10);
            bank.sim.boot(member.as_str()).unwrap();
            bank.run_for(SECOND * 3);
        }
        assert!((0..30).all(|it| bank.results(&it.to_string()).len() == 3), "{backend:?}");
        assert_eq!(attempts(&bank), (90, 90), "{backend:?}");
    }
}

/// Starts 30 effects of 2 s that overlap, each from a request of `handler_time`. Returns the members that have run the entity.
fn keep_charging(bank: &mut Bank, handler_time: Duration) -> BTreeSet<String> {
    let charge = |_| {
        let act = Act::All(vec![Act::Wait(handler_time), Act::Charge(SECOND * 2)]);
        let _call = bank.sim.spawn(bank.acting("a", act));
        bank.run_for(SECOND / 2);
        bank.sim.holders("purse/a").unwrap()
    };
    (0..30).flat_map(charge).map(|it| it.to_string()).collect()
}

#[test]
fn overlapping_effects_postpone_neither_a_drain_nor_a_rebalancing() {
    // With the longer time, a request is always in progress too.
    for handler_time in [Duration::ZERO, SECOND / 2] {
        let mut bank = Bank::new();
        bank.act("a", Act::Charge(SECOND * 2)).unwrap();
        let owner = bank.avoid_holder("a");
        bank.run_for(SECOND / 2);
        bank.sim.drain(&owner, MINUTE).unwrap();
        assert_eq!(keep_charging(&mut bank, handler_time).len(), 2);
        bank.sim.boot(&owner).unwrap();
        assert!(keep_charging(&mut bank, handler_time).contains(&owner));
        bank.run_for(SECOND * 10);
        assert_eq!((attempts(&bank), bank.results("a").len()), ((61, 61), 61));
    }
}

#[test]
fn effect_that_waits_for_its_retry_delays_no_move() {
    let mut bank = Bank::new();
    bank.provider.is_down.store(true, Relaxed);
    bank.act("a", Act::Charge(SECOND / 10)).unwrap();
    bank.run_for(SECOND * 20);
    let holder = bank.avoid_holder("a");
    bank.sim.drain(&holder, MINUTE).unwrap();
    bank.run_for(SECOND * 2);
    assert_ne!(bank.avoid_holder("a"), holder);
}

#[test]
fn drain_reports_the_entity_whose_effect_it_cuts_off() {
    let mut bank = Bank::new();
    bank.act("a", Act::Charge(SECOND * 50)).unwrap();
    let holder = bank.avoid_holder("a");
    let member = bank.member();
    let name = holder.parse().unwrap();
    bank.sim.block_on(async move { member.drain(&name, SECOND * 5).await }).unwrap().unwrap();
    bank.run_for(SECOND * 20);
    let member = bank.member();
    let drain = async move { member.last_drain(&holder.parse().unwrap()).await };
    let (_, result) = bank.sim.block_on(drain).unwrap().unwrap().unwrap();
    assert_eq!(result.interrupted, ["purse/a".parse().unwrap()]);
    assert_eq!(attempts(&bank), (2, 1));
}

homes::also_in_rows!(
    slow_effect_blocks_no_request_and_no_other_effect,
    effect_keeps_its_id_through_failures_and_restarts_and_has_one_result,
    hung_effect_is_cancelled_and_retried,
    instance_that_cannot_pass_the_gate_starts_no_attempt,
    rolling_restart_repeats_no_effect,
    overlapping_effects_postpone_neither_a_drain_nor_a_rebalancing,
    effect_that_waits_for_its_retry_delays_no_move,
);
