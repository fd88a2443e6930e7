//! Effects on other systems.

use std::{collections::BTreeSet, sync::atomic::Ordering::Relaxed};

use pogo_sim::plan::{Op, StoreOp};

use crate::{
    bank::{Act, Bank},
    fixture::{MINUTE, SECOND},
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
