//! Idempotency keys.

use pogo_entity::{Cause, Entity, EntityError};
use serde_json::json;

use crate::{
    bank::{Act, Bank, Purse},
    fixture::{Account, Cluster, MINUTE, SECOND, Then, not_applied},
    homes,
};

#[test]
fn repeated_key_returns_the_first_reply_even_after_a_crash() {
    let mut cluster = Cluster::new();
    let calls = [(); 2].map(|()| cluster.begin_add(Then::Reply, Some("k")));
    cluster.run_for(SECOND);
    assert_eq!(calls.map(|it| cluster.sim.finished(it)), [Some(Ok(1)), Some(Ok(1))]);
    cluster.add(Then::Reply).unwrap();
    cluster.crash_holder();
    assert_eq!((cluster.add_with("k", Then::Reply), cluster.sum()), (Ok(1), 2));
}

#[test]
fn key_of_another_request_is_reported_as_used() {
    let mut cluster = Cluster::new();
    cluster.add_with("k", Then::Reject).unwrap_err();
    assert_eq!(cluster.add_with("k", Then::Reply), Ok(1), "a failed write does not use up its key");
    assert_eq!(cluster.add_with("k", Then::Delete), Err(EntityError::KeyUsed));
    assert!(!not_applied(cluster.add_with("", Then::Reply), "0 bytes"));
    assert_eq!(cluster.sum(), 1);
}

#[test]
fn no_key_is_forgotten_before_it_expires() {
    let mut cluster = Cluster::new();
    for key in ["a", "b", "c"] {
        cluster.add_with(key, Then::Reply).unwrap();
    }
    cluster.run_for(Account::KEY_LIFETIME.checked_sub(SECOND * 5).unwrap());
    assert!(not_applied(cluster.add_with("d", Then::Reply), "MAX_KEYS"));
    assert_eq!((cluster.add_with("a", Then::Reply), cluster.add(Then::Reply)), (Ok(1), Ok(4)));
    cluster.run_for(SECOND * 5);
    assert_eq!(cluster.add_with("d", Then::Reply), Ok(5));
}

#[test]
fn repeated_key_renews_its_lifetime() {
    let mut cluster = Cluster::new();
    for _ in 0..3 {
        assert_eq!(cluster.add_with("k", Then::Reply), Ok(1));
        cluster.run_for(Account::KEY_LIFETIME * 2 / 3);
    }
}

#[test]
fn amounts_beyond_64_bits_are_different_requests() {
    let mut bank = Bank::new();
    let mut pay = |amount| bank.act_with(1, "a", Act::Carry(String::new(), amount));
    assert_eq!(pay(1 << 70).unwrap(), pay(1 << 70).unwrap());
    assert_eq!(pay((1 << 70) + 1), Err(EntityError::KeyUsed));
}

#[test]
fn delayed_attempt_is_not_applied_after_its_key_was_rejected() {
    // With many rejections, the first one no longer has a nonce of its own.
    for rejections in [1, 100] {
        let mut bank = Bank::new();
        for key in 0..rejections {
            assert!(matches!(
                bank.act_with(key, "a", Act::Add(-100)),
                Err(EntityError::Rejected(_))
            ));
        }
        bank.run_for(SECOND * 100);
        bank.act("a", Act::Add(500)).unwrap();
        let delayed = json!({"name": "act", "args": Act::Add(-100), "key": "0", "nonce": 0});
        assert!(bank.inject("a", &delayed)["resend"].is_u64());
        assert_eq!(bank.balance("a"), 500);
        assert_eq!(bank.act_with(0, "a", Act::Add(-100)).unwrap(), "400");
    }
}

#[test]
fn delayed_attempt_is_not_applied_after_its_alias_was_rejected() {
    let mut bank = Bank::new();
    bank.act_with(0, "a", Act::Add(-100)).unwrap_err();
    bank.act("a", Act::Add(500)).unwrap();

    let delayed = json!({"name": "act", "args": Act::Add(-100), "key": "\"0\"", "key_alias": "0", "nonce": 0});
    assert!(bank.inject("a", &delayed)["resend"].is_u64());
    assert_eq!(bank.balance("a"), 500);
}

#[test]
fn caller_that_cannot_resend_may_still_use_a_rejected_key() {
    let mut cluster = Cluster::new();
    cluster.add_with("k", Then::Reject).unwrap_err();
    assert_eq!(
        cluster.call_json(r#"{"name": "add", "args": "Reply", "key": "k"}"#),
        json!({"ok": 1.0})
    );
}

#[test]
fn full_keys_refuse_only_keyed_writes_and_leave_the_state_its_room() {
    let mut bank = Bank::new();
    let error = (0..20).find_map(|key| bank.act_with(key, "a", Act::Print(100_000)).err()).unwrap();
    assert_eq!((error.cause(), error.is_retryable()), (Some(Cause::KeysFull), true));
    bank.act("a", Act::Grow(500_000)).unwrap();
    assert!(bank.act_with(0, "a", Act::Print(100_000)).is_ok());
    bank.act("a", Act::Grow(1_040_000)).unwrap();
    assert_eq!(bank.act_with(0, "a", Act::Print(100_000)), Err(EntityError::ReplyLost));
}

#[test]
fn largest_state_waits_until_the_keys_have_expired() {
    let mut bank = Bank::new();
    for key in 0..30 {
        bank.act_with(key, "a", Act::Add(1)).unwrap();
    }
    let error = bank.act("a", Act::Grow(1_047_000)).unwrap_err();
    assert_eq!((error.cause(), error.is_retryable()), (Some(Cause::CheckpointFull), true));
    bank.run_for(Purse::KEY_LIFETIME);
    assert_eq!(bank.act("a", Act::Grow(1_047_900)).unwrap(), "30");
}

#[test]
fn key_lasts_a_day_while_there_is_room() {
    let mut bank = Bank::new();
    for _ in 0..2 {
        assert_eq!(bank.act_with(0, "a", Act::Add(1)).unwrap(), "1");
        bank.restart_all_after(MINUTE * 60 * 23);
        bank.act("a", Act::Add(0)).unwrap();
    }

    bank.restart_all_after(MINUTE * 61);
    assert_eq!(bank.act_with(0, "a", Act::Add(1)).unwrap(), "2");
}

#[test]
fn old_keys_lose_their_replies_and_then_their_place() {
    let mut bank = Bank::new();
    let large = || Act::All(vec![Act::Add(1), Act::Print(20_000)]);
    bank.act_with(0, "a", large()).unwrap();
    bank.run_for(Purse::KEY_LIFETIME);
    assert_eq!(bank.act_with(0, "a", large()), Err(EntityError::ReplyLost));

    for key in 1..=400 {
        bank.act_with(key, "a", Act::Add(1)).unwrap();
    }
    bank.run_for(Purse::KEY_LIFETIME);
    assert_eq!(bank.act_with(400, "a", Act::Add(1)).unwrap(), "401");
    assert!((200..260).contains(&bank.stored("a")["keys"].as_array().unwrap().len()));
    assert_eq!(bank.act_with(1, "a", Act::Add(1)).unwrap(), "402");
}

#[test]
fn handler_can_await_a_write_only_with_a_key() {
    let mut bank = Bank::new();
    let error = bank.act("a", Act::Call("b".to_owned(), None)).unwrap_err();
    assert!(error.to_string().contains("cx.send"), "{error}");
    assert_eq!(bank.get("b"), None);

    for _ in 0..2 {
        bank.act("a", Act::Call("b".to_owned(), Some(1))).unwrap();
    }
    assert_eq!(bank.balance("b"), 1);
}

homes::also_in_rows!(
    key_lasts_a_day_while_there_is_room,
    handler_can_await_a_write_only_with_a_key,
    repeated_key_returns_the_first_reply_even_after_a_crash,
    key_of_another_request_is_reported_as_used,
    no_key_is_forgotten_before_it_expires,
    repeated_key_renews_its_lifetime,
    amounts_beyond_64_bits_are_different_requests,
    delayed_attempt_is_not_applied_after_its_key_was_rejected,
    caller_that_cannot_resend_may_still_use_a_rejected_key,
    full_keys_refuse_only_keyed_writes_and_leave_the_state_its_room,
    largest_state_waits_until_the_keys_have_expired,
);
