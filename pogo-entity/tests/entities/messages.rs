//! Messages between entities.

use std::{
    sync::{Arc, atomic::Ordering::Relaxed},
    time::Duration,
};

use futures_util::{StreamExt, stream};
use pogo_core::node::Status;
use pogo_entity::{Cause, DeliveryError, Entity};
use pogo_runtime::{MemoryOnly, Supervisor, internal};
use pogo_sim::plan::{Op, StoreOp};
use pogo_test_support::by_tier;
use serde_json::{Value, json};

use crate::{
    bank::{Act, Bank, Purse, notify, send, transfer},
    fixture::{MINUTE, SECOND},
    homes,
};

fn cargo(kilobytes: usize) -> Act {
    Act::Carry("x".repeat(kilobytes * 1_000), 0)
}

pub(crate) fn generation(bank: &mut Bank) -> Value {
    bank.inject("b", &json!({"relayed": "probe"}))["receipt"]["generation"].take()
}

/// Sends an attempt to the purse `b`, and returns the receipt.
pub(crate) fn attempt(
    bank: &mut Bank,
    channel: u8,
    confirmed: u8,
    generation: &Value,
    acts: &[Act],
) -> Value {
    let header =
        json!({"channel": channel.to_string(), "confirmed": confirmed, "generation": generation});
    let messages: Vec<_> =
        acts.iter().map(|it| json!({"name": "act", "args": it, "wants_result": true})).collect();
    let batch = json!({"header": header, "messages": messages, "is_last_attempt": false});
    bank.inject("b", &json!({"relayed": {"batch": batch}}))["receipt"].take()
}

#[test]
fn messages_and_results_arrive_in_order_also_at_the_sender_itself() {
    for to in ["a", "b"] {
        let mut bank = Bank::new();
        bank.act("a", Act::All(vec![send(to, Act::Add(1)); 200])).unwrap();
        bank.act("a", send(to, Act::Add(-201))).unwrap();
        bank.run_for(SECOND * 30);
        assert_eq!(bank.lookup("a").unwrap().status, Status::Idle);
        let mut expected: Vec<_> = (1..=200).map(|it| Ok(it.to_string())).collect();
        expected.push(Err(DeliveryError::Rejected("overdrawn".to_owned())));
        assert_eq!(bank.results("a"), expected);
    }
}

#[test]
fn turn_that_is_not_stored_sends_nothing() {
    let mut bank = Bank::new();
    bank.act("a", Act::Add(0)).unwrap();
    let endings = [
        (Act::Add(-1), None),
        (Act::Panic, Some(Cause::Panicked)),
        (Act::SendRead, Some(Cause::InvalidRequest)),
        (notify("b", cargo(200)), Some(Cause::TooLarge)),
    ];
    for (ending, cause) in endings {
        let error = bank
            .act("a", Act::All(vec![notify("b", Act::Add(1)), Act::Charge(SECOND), ending]))
            .unwrap_err();
        assert_eq!((error.cause(), error.is_retryable()), (cause, false));
        bank.act("a", Act::Add(0)).unwrap();
    }
    bank.run_for(SECOND * 5);
    assert_eq!((bank.get("b"), bank.provider.attempts.lock().unwrap().len()), (None, 0));
}

#[test]
fn accounts_that_pay_each_other_never_wait() {
    let mut bank = Bank::new();
    for name in ["a", "b"] {
        bank.act(name, Act::Add(1_000)).unwrap();
    }
    for _ in 0..200 {
        let calls = [("a", transfer("b", 2)), ("b", transfer("a", 1))]
            .map(|(from, it)| bank.sim.spawn(bank.acting(from, it)));
        bank.run_for(SECOND / 5);
        assert!(calls.into_iter().all(|it| bank.sim.finished(it).unwrap().is_ok()));
    }
    bank.run_for(SECOND);
    assert_eq!([bank.balance("a"), bank.balance("b")], [800, 1_200]);
}

#[test]
fn credited_transfer_is_not_repeated_after_an_outage_of_a_day() {
    let mut bank = Bank::new();
    bank.provider.breaks_result_handlers.store(true, Relaxed);
    bank.act("a", send("b", Act::Add(100))).unwrap();
    bank.run_for(SECOND * 10);
    assert_eq!((bank.balance("b"), bank.results("a")), (100, vec![]));
    assert!(bank.problem("a").contains("a bug in the result handler"));
    bank.restart_all_after(MINUTE * 60 * 24);
    bank.provider.breaks_result_handlers.store(false, Relaxed);
    bank.run_for(MINUTE / 2);
    assert!(bank.stored("a")["outbox"].is_null(), "delivery needs no call");
    assert_eq!((bank.balance("b"), bank.results("a")), (100, vec![Ok("100".to_owned())]));
}

#[test]
fn message_and_result_take_effect_once_if_the_store_refuses_a_step() {
    for (name, delay) in ["a", "b"].into_iter().flat_map(|it| (0..20).map(move |n| (it, n * 5))) {
        let mut bank = Bank::new();
        bank.act("b", Act::Add(0)).unwrap();
        let slow = Act::All(vec![Act::Add(1), Act::Wait(SECOND / 50)]);
        bank.act("a", Act::All(vec![send("b", slow); 3])).unwrap();
        let holder = bank.avoid_holder(name);
        for (wait, is_denied) in [(Duration::from_millis(delay), true), (SECOND / 20, false)] {
            bank.run_for(wait);
            bank.sim
                .happen(Op::Store(StoreOp::Denied(holder.parse().unwrap(), is_denied)))
                .unwrap();
        }
        bank.run_for(SECOND * 10);
        assert_eq!(bank.results("a"), ["1", "2", "3"].map(|it| Ok(it.to_owned())));
        assert_eq!((bank.balance("b"), &bank.stored("b")["inbox"]), (3, &Value::Null));
    }
}

#[test]
fn sender_goes_idle_if_the_store_has_refused_its_message() {
    let mut bank = Bank::new();
    bank.act("a", Act::Add(0)).unwrap();
    bank.via = bank.avoid_holder("a");
    let member = bank.via.clone();
    let deny = |is_denied| Op::Store(StoreOp::Denied(member.parse().unwrap(), is_denied));
    bank.sim.happen(deny(true)).unwrap();
    let request = json!({"name": "act", "args": notify("b", Act::Add(1))});
    assert_eq!(bank.inject("a", &request)["not_applied"]["cause"], "store_refused");
    bank.sim.happen(deny(false)).unwrap();
    bank.run_for(MINUTE);
    assert_eq!(bank.lookup("a").unwrap().status, Status::Idle);
}

#[test]
fn deleted_sender_delivers_and_its_next_life_is_a_new_sender() {
    let mut bank = Bank::new();
    for life in 1..=2 {
        bank.pause("b");
        bank.act("a", Act::All(vec![notify("b", Act::Add(1)), Act::Delete])).unwrap();
        bank.run_for(MINUTE * 3);
        bank.resume("b");
        bank.run_for(MINUTE);
        assert_eq!((bank.lookup("a"), bank.balance("b")), (None, life));
    }
    bank.act("a", Act::All(vec![send("b", Act::Add(1)), Act::Delete])).unwrap();
    bank.run_for(SECOND);
    assert_eq!(bank.results("a"), [Ok("3".to_owned())]);
}

#[test]
fn attempt_of_a_frozen_sender_is_refused_after_the_confirmation() {
    let mut bank = Bank::new();
    bank.act("b", Act::Add(0)).unwrap();
    let learned = generation(&mut bank);
    let deliver = |bank: &mut Bank| attempt(bank, 1, 0, &learned, &[Act::Add(1)])["results"].take();
    for _ in 0..2 {
        assert_eq!(deliver(&mut bank), json!([{"Ok": "1"}]));
    }
    attempt(&mut bank, 1, 1, &learned, &[]);
    assert_eq!(deliver(&mut bank), json!([]));
    bank.run_for(MINUTE);
    assert_eq!(bank.lookup("b").unwrap().status, Status::Idle);
    assert_eq!((deliver(&mut bank), bank.balance("b")), (json!([]), 1));
}

#[test]
fn sender_that_cannot_pass_the_gate_delivers_nothing() {
    let mut bank = Bank::new();
    bank.act("b", Act::Add(0)).unwrap();
    bank.act("a", send("b", Act::Panic)).unwrap();
    bank.run_for(SECOND / 2);
    bank.sim.happen(Op::Store(StoreOp::Outage(true))).unwrap();
    bank.run_for(SECOND / 2);
    let turns = bank.provider.turns.load(Relaxed);
    assert!(turns > 3, "the message is being retried");
    bank.run_for(MINUTE);
    assert_eq!(bank.provider.turns.load(Relaxed), turns);
}

#[test]
fn full_inbox_refuses_messages_and_admits_confirmations() {
    let mut bank = Bank::new();
    bank.act("b", Act::Add(0)).unwrap();
    let learned = generation(&mut bank);
    let deliver = |bank: &mut Bank, channel, bytes| {
        let act = Act::All(vec![Act::Add(1), Act::Print(bytes)]);
        attempt(bank, channel, 0, &learned, &[act])["failure"].take()
    };
    assert!((0..7).all(|it| deliver(&mut bank, it, 10_000).is_null()));
    assert_eq!(deliver(&mut bank, 7, 10_000)["retryable"], true);
    assert_eq!(bank.act("b", Act::Add(0)).unwrap(), "7");
    assert!(attempt(&mut bank, 0, 1, &learned, &[])["failure"].is_null());
    assert!(deliver(&mut bank, 7, 10_000).is_null());
    // Small results have further room, which is also limited.
    let admitted = (8..=u8::MAX).take_while(|it| deliver(&mut bank, *it, 1_000).is_null()).count();
    assert!((170..180).contains(&admitted), "{admitted}");
}

#[test]
fn stopped_senders_block_only_large_results_and_make_the_receiver_unhealthy() {
    let mut bank = Bank::new();
    bank.act("b", Act::Add(0)).unwrap();
    let learned = generation(&mut bank);
    for channel in 0..7 {
        attempt(&mut bank, channel, 0, &learned, &[Act::Print(10_000)]);
    }
    bank.act("large", send("b", Act::Print(10_000))).unwrap();
    bank.act("small", Act::All(vec![send("b", Act::Add(1)); 100])).unwrap();
    bank.run_for(SECOND * 4);
    assert_eq!((bank.balance("b"), bank.problem("b")), (100, String::new()));
    bank.run_for(MINUTE);
    assert!(bank.problem("b").contains("its inbox is full"));
    attempt(&mut bank, 0, 1, &learned, &[]);
    bank.run_for(MINUTE * 2);
    assert_eq!((bank.results("large").len(), bank.problem("b")), (1, String::new()));
}

#[test]
fn message_that_always_panics_fails_and_unblocks_the_next() {
    let mut bank = Bank::new();
    let oversized = Act::All(vec![Act::Add(5), Act::Print(20_000)]);
    bank.act("a", Act::All([Act::Panic, oversized, Act::Add(1)].map(|it| send("b", it)).into()))
        .unwrap();
    bank.run_for(MINUTE);
    let results = bank.results("a");
    assert!(matches!(results[0], Err(DeliveryError::Failed { cause: Cause::Panicked, .. })));
    assert!(matches!(results[1], Err(DeliveryError::Failed { cause: Cause::TooLarge, .. })));
    assert_eq!(results[2..], [Ok("1".to_owned())]);
}

#[test]
fn paused_receiver_fills_only_its_own_share_of_the_outbox() {
    let mut bank = Bank::new();
    bank.pause("b");
    let pay = |to| Act::All(vec![Act::Add(1), send(to, cargo(50))]);
    for _ in 0..2 {
        bank.act("a", pay("b")).unwrap();
    }
    let error = bank.act("a", pay("b")).unwrap_err();
    assert_eq!((error.cause(), error.is_retryable()), (Some(Cause::OutboxFull), true));
    assert_eq!(bank.act("a", pay("c")).unwrap(), "3");
    bank.run_for(MINUTE * 5);
    assert!(bank.problem("a").contains(r#""purse/b" is paused"#));
    assert_eq!(bank.results("a").len(), 1);
    bank.resume("b");
    bank.run_for(SECOND * 15);
    assert_eq!((bank.results("a").len(), bank.problem("a")), (3, String::new()));
}

#[test]
fn full_entities_that_answer_each_other_do_not_deadlock() {
    for (kilobytes, count, fits_reserve) in [(40, 3, true), (120, 1, false)] {
        let mut bank = Bank::new();
        for (from, to) in [("a", "b"), ("b", "a")] {
            let mut acts = vec![send(to, notify(from, cargo(kilobytes))); count];
            acts.push(Act::Wait(SECOND));
            let _call = bank.sim.spawn(bank.acting(from, Act::All(acts)));
        }
        bank.run_for(MINUTE);
        let results = [bank.results("a"), bank.results("b")].concat();
        let has_failure = results
            .iter()
            .any(|it| matches!(it, Err(DeliveryError::Failed { cause: Cause::OutboxFull, .. })));
        assert_eq!((results.len(), has_failure), (2 * count, !fits_reserve));
        assert!(["a", "b"].iter().all(|it| bank.stored(it)["outbox"].is_null()));
    }
}

#[test]
fn checkpoint_has_a_new_format_only_while_messages_are_pending() {
    let mut bank = Bank::new();
    let formats = |bank: &mut Bank| ["a", "b"].map(|it| bank.stored(it)["entity_format"].take());
    bank.pause("c");
    bank.act("a", send("c", Act::Add(1))).unwrap();
    bank.act("b", Act::Add(0)).unwrap();
    let learned = generation(&mut bank);
    attempt(&mut bank, 1, 0, &learned, &[Act::Add(1)]);
    assert_eq!(formats(&mut bank), [2, 2]);
    bank.resume("c");
    attempt(&mut bank, 1, 1, &learned, &[]);
    bank.run_for(SECOND * 5);
    assert_eq!(formats(&mut bank), [1, 1]);
}

async fn lone_member(scope: &str) -> Supervisor<MemoryOnly> {
    let builder = Supervisor::builder(scope).backend(format!("memory://{scope}"));
    builder.kind(Purse::kind(Arc::default())).start().await.unwrap()
}

/// Waits until a purse has stored `balance`, and has no pending messages. Returns the size of its checkpoint.
async fn settled_size(member: &Supervisor<MemoryOnly>, name: &str, balance: i64) -> usize {
    let purse = Purse::named(member, name).unwrap();
    let mut polls = tokio::time::interval(SECOND / 20);
    for _ in 0..6_000 {
        polls.tick().await;
        let Ok(Some(bytes)) = internal::stored_state(member, purse.id()).await else { continue };
        let stored: Value = serde_json::from_slice(&bytes).unwrap();
        if stored["entity_format"] == 1 && stored["state"]["balance"] == balance {
            return bytes.len();
        }
    }
    panic!("{name} has not settled");
}

#[tokio::test]
async fn rejection_without_a_result_handler_is_counted() {
    let member = lone_member("dead-letters").await;
    let acts = vec![notify("b", Act::Add(-1)), send("b", Act::Add(-1)), notify("b", Act::Add(1))];
    Purse::named(&member, "a")
        .unwrap()
        .write(Purse::act, Act::All(acts))
        .within(MINUTE)
        .await
        .unwrap();
    settled_size(&member, "b", 1).await;
    assert_eq!(member.metrics().await.unwrap().dead_letters, 1);
}

#[tokio::test]
async fn receiver_forgets_thousands_of_senders() {
    let senders = by_tier(2_000, 20_000);
    let member = lone_member("many-senders").await;
    let pay = async |name| {
        let sender = Purse::named(&member, name).unwrap();
        sender.write(Purse::act, notify("shop", Act::Add(1))).within(MINUTE).await.unwrap();
    };
    stream::iter(0..senders).for_each_concurrent(64, &pay).await;
    assert!(settled_size(&member, "shop", senders).await < 1_000);
}

homes::also_in_rows!(
    messages_and_results_arrive_in_order_also_at_the_sender_itself,
    turn_that_is_not_stored_sends_nothing,
    accounts_that_pay_each_other_never_wait,
    credited_transfer_is_not_repeated_after_an_outage_of_a_day,
    message_and_result_take_effect_once_if_the_store_refuses_a_step,
    sender_goes_idle_if_the_store_has_refused_its_message,
    attempt_of_a_frozen_sender_is_refused_after_the_confirmation,
    sender_that_cannot_pass_the_gate_delivers_nothing,
    full_inbox_refuses_messages_and_admits_confirmations,
    stopped_senders_block_only_large_results_and_make_the_receiver_unhealthy,
    message_that_always_panics_fails_and_unblocks_the_next,
    paused_receiver_fills_only_its_own_share_of_the_outbox,
    full_entities_that_answer_each_other_do_not_deadlock,
);
