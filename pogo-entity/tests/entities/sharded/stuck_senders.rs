//! Senders whose items keep failing delay no other entity (R46).

use std::{collections::BTreeMap, sync::atomic::Ordering::Relaxed, time::Duration};

use serde_json::json;

use super::{bank, names, operations::counts, purse_id};
use crate::{
    bank::{Act, Bank, notify},
    fixture::{MINUTE, SECOND},
    homes::runners,
};

/// More senders than the member has places.
const SENDERS: usize = 40;
const FAST: Duration = Duration::from_millis(10);
/// Longer than the timeout of an effect.
const HANGING: Duration = Duration::from_secs(3_600);

/// Returns a bank of one member with 32 places, in which each sender has done `act`. They are all paused, so that they fit.
fn with_paused_senders(act: &Act) -> Bank {
    let mut bank = bank(1, |kinds| kinds.max_running_entities(32));
    bank.provider.is_down.store(true, Relaxed);
    bank.pause("closed");

    for name in names(SENDERS) {
        bank.act(&name, act.clone()).unwrap();
        bank.on_child(&name, async |member, id| member.pause_child(&id).await).unwrap();
        bank.run_for(SECOND / 5);
    }
    bank.run_for(SECOND * 2);
    bank
}

fn with_stuck_senders(act: &Act) -> Bank {
    let mut bank = with_paused_senders(act);
    for name in names(SENDERS) {
        bank.resume(&name);
    }
    bank.run_for(MINUTE * 3);
    bank
}

/// Restarts the member while the outbox of "zoe" has `act`, whose id follows those of all senders.
fn interrupt(bank: &mut Bank, act: Act) {
    bank.pause("shop");
    bank.act("zoe", act).unwrap();
    bank.restart_all_after(MINUTE * 2);
    bank.sim.settle().unwrap();
    bank.resume("shop");
}

fn assert_transfer_is_prompt(act: &Act) {
    let mut bank = with_stuck_senders(act);
    interrupt(&mut bank, notify("shop", Act::Add(10)));

    bank.run_for(SECOND * 5);
    assert_eq!(bank.stored("shop")["state"]["balance"], 10);
}

#[test]
fn failing_effects_delay_no_transfer() {
    assert_transfer_is_prompt(&Act::Charge(FAST));
}

#[test]
fn hanging_effects_delay_no_transfer() {
    assert_transfer_is_prompt(&Act::Charge(HANGING));
}

#[test]
fn undeliverable_messages_delay_no_transfer() {
    assert_transfer_is_prompt(&notify("closed", Act::Add(1)));
}

#[test]
fn hanging_effects_delay_no_first_attempt_of_another_effect() {
    let mut bank = with_stuck_senders(&Act::Charge(HANGING));
    bank.run_for(MINUTE * 10);
    bank.provider.is_down.store(false, Relaxed);
    interrupt(&mut bank, Act::Charge(SECOND * 3));

    bank.run_for(SECOND * 8);
    assert_eq!(bank.stored("zoe")["state"]["results"], json!([{"Ok": "charged"}]));
}

#[test]
fn senders_that_wait_for_a_place_are_overdue() {
    let mut bank = with_stuck_senders(&Act::Charge(HANGING));
    let overdue = counts(&mut bank.sim).overdue;
    assert!((SENDERS as u64 / 2..SENDERS as u64).contains(&overdue), "{overdue}");
}

#[test]
fn slow_retry_of_a_running_sender_is_not_overdue() {
    let mut bank = bank(1, |kinds| kinds);
    bank.act("a", Act::Charge(HANGING)).unwrap();
    for _ in 0..600 {
        bank.run_for(SECOND / 2);
        assert_eq!(counts(&mut bank.sim).overdue, 0);
    }
}

#[test]
fn evicted_senders_keep_their_backoff_and_finish_after_the_outage() {
    let mut bank = with_stuck_senders(&Act::Charge(FAST));
    bank.provider.attempts.lock().unwrap().clear();
    bank.run_for(MINUTE * 5);

    let mut attempts = BTreeMap::<_, u32>::new();
    for id in bank.provider.attempts.lock().unwrap().iter() {
        *attempts.entry(*id).or_default() += 1;
    }
    assert_eq!(attempts.len(), SENDERS);
    assert!(attempts.values().all(|count| (4..=6).contains(count)), "{attempts:?}");

    let running = names(SENDERS).find(|name| !runners(&bank.sim, &purse_id(name)).is_empty());
    assert!(bank.problem(&running.unwrap()).contains("the provider is down"));

    bank.provider.is_down.store(false, Relaxed);
    bank.run_for(MINUTE + SECOND * 5);
    for name in names(SENDERS) {
        assert_eq!(bank.stored(&name)["state"]["results"], json!([{"Ok": "charged"}]));
    }
}

#[test]
fn new_message_of_a_stuck_sender_does_not_wait_for_the_retry() {
    let mut bank = bank(1, |kinds| kinds);
    bank.provider.is_down.store(true, Relaxed);
    bank.act("zoe", Act::Charge(FAST)).unwrap();
    bank.run_for(SECOND * 70);

    bank.pause("shop");
    bank.act("zoe", notify("shop", Act::Add(10))).unwrap();
    bank.restart_all_after(SECOND);
    bank.sim.settle().unwrap();
    bank.resume("shop");

    bank.run_for(SECOND * 5);
    assert_eq!(bank.stored("shop")["state"]["balance"], 10);
}
