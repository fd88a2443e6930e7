//! The outcome of a write without a key.

use std::{
    assert_matches,
    time::{Duration, UNIX_EPOCH},
};

use pogo_entity::{Cause, EntityError};
use pogo_runtime::internal;
use pogo_sim::plan::{BackendKind, Op};
use serde_json::{Value, json};

use crate::{
    bank::{Act, Bank},
    fixture::{Cluster, MINUTE, SECOND, Then},
    homes,
};

const MILLISECOND: Duration = Duration::from_millis(1);

/// Returns the first attempt of a write from another caller, and its repetition.
fn attempts(bank: &mut Bank, act: &Act) -> [Value; 2] {
    let member = bank.member();
    let now = bank.sim.block_on(async move { internal::now(&member) }).unwrap();
    let deadline = (now + SECOND * 5).duration_since(UNIX_EPOCH).unwrap().as_millis();
    [false, true].map(|repeat| {
        let ticket =
            json!({"caller": "1", "number": 1, "floor": 1, "deadline": deadline, "repeat": repeat});
        json!({"ticketed": ["act", ticket], "args": act})
    })
}

#[test]
fn caller_learns_the_outcome_of_every_write_that_a_crash_interrupts() {
    let mut cluster = Cluster::new();
    cluster.add(Then::Reply).unwrap();
    cluster.via = if cluster.holder() == "m0" { "m1" } else { "m0" }.to_owned();
    let mut calls = Vec::new();
    for _ in 0..100 {
        calls.push(cluster.begin_add(Then::Reply, None));
        cluster.run_for(MILLISECOND);
    }
    cluster.crash_holder();
    let (applied, failed): (Vec<_>, Vec<_>) =
        calls.into_iter().map(|it| cluster.sim.finished(it).unwrap()).partition(Result::is_ok);
    assert_eq!(cluster.sum(), 1 + applied.len() as u64);
    assert!(!failed.is_empty());
    for error in failed.into_iter().map(Result::unwrap_err) {
        assert_eq!((error.cause(), error.is_retryable()), (Some(Cause::Interrupted), true));
    }
}

#[test]
fn crash_or_freeze_fails_no_call_of_a_repeatable_kind() {
    for (backend, freezes) in [
        (BackendKind::Hub, false),
        (BackendKind::Gossip, false),
        (BackendKind::Store, false),
        (BackendKind::Store, true),
    ] {
        let mut bank = Bank::over(backend);
        bank.act("a", Act::Add(0)).unwrap();
        let holder = bank.avoid_holder("a");
        let mut calls = Vec::new();
        for _ in 0..100 {
            calls.push(bank.sim.spawn(bank.acting("a", Act::Add(1))));
            bank.run_for(MILLISECOND);
        }
        if freezes { bank.sim.pause(&holder, MINUTE / 2) } else { bank.sim.crash(&holder) }
            .unwrap();
        assert!(bank.get("a").is_some());
        bank.run_for(MINUTE);
        let mut replies: Vec<i64> = calls
            .into_iter()
            .map(|it| bank.sim.finished(it).unwrap().unwrap().parse().unwrap())
            .collect();
        replies.sort_unstable();
        assert_eq!((replies, bank.balance("a")), ((1..=100).collect(), 100), "{backend:?}");
    }
}

#[test]
fn tickets_do_not_accumulate() {
    let mut bank = Bank::new();
    for _ in 0..200 {
        bank.act("a", Act::Add(1)).unwrap();
    }
    assert!(bank.stored("a")["tickets"].to_string().len() < 200);
}

#[test]
fn delayed_attempt_is_not_applied_after_its_cancellation() {
    let mut bank = Bank::new();
    bank.act("a", Act::Add(10)).unwrap();
    let [first, repeated] = attempts(&mut bank, &Act::Add(-100));
    assert_eq!(bank.inject("a", &repeated), json!({"rejected": "overdrawn"}));
    bank.act("a", Act::Add(500)).unwrap();
    assert!(bank.inject("a", &first)["cancelled"].is_object());
    assert_eq!(bank.balance("a"), 510);
}

#[test]
fn late_copy_does_not_create_a_deleted_entity_again() {
    let mut bank = Bank::new();
    bank.act("a", Act::Add(0)).unwrap();
    let [first, repeated] = attempts(&mut bank, &Act::Add(1));
    bank.inject("a", &first);
    bank.act("a", Act::Delete).unwrap();
    bank.run_for(SECOND * 20);
    assert_eq!((bank.inject("a", &repeated), bank.get("a")), (json!({"ok": "1"}), None));
    bank.run_for(MINUTE);
    assert_eq!(bank.lookup("a"), None);
    bank.act("a", Act::Add(-1)).unwrap_err();
    assert!(bank.inject("a", &repeated)["expired"].is_u64());
    assert_eq!(bank.get("a"), None);
}

#[test]
fn large_reply_is_not_stored_with_its_ticket() {
    let mut bank = Bank::new();
    bank.act("a", Act::Add(0)).unwrap();
    let [first, repeated] = attempts(&mut bank, &Act::All(vec![Act::Add(1), Act::Print(100_000)]));
    assert!(bank.inject("a", &first)["ok"].is_string());
    assert!(bank.stored("a").to_string().len() < 1_000);
    assert_eq!((bank.inject("a", &repeated), bank.balance("a")), (json!("reply_lost"), 1));
}

#[test]
fn write_that_outlasts_its_timeout_is_unknown() {
    let result = Bank::new().act("a", Act::Wait(MINUTE * 5));
    assert_matches!(result, Err(EntityError::Unknown { .. }));
}

#[test]
fn caller_whose_clock_is_behind_the_horizon_is_served() {
    let mut bank = Bank::new();
    bank.act("a", Act::Add(1)).unwrap();
    bank.avoid_holder("a");
    let members = [bank.via.parse().unwrap()].into();
    bank.sim.happen(Op::Step { members, millis: -3_600_000 }).unwrap();
    for balance in ["2", "3"] {
        assert_eq!(bank.act("a", Act::Add(1)).unwrap(), balance);
    }
}

homes::also_in_rows!(
    caller_learns_the_outcome_of_every_write_that_a_crash_interrupts,
    crash_or_freeze_fails_no_call_of_a_repeatable_kind,
    tickets_do_not_accumulate,
    delayed_attempt_is_not_applied_after_its_cancellation,
    late_copy_does_not_create_a_deleted_entity_again,
    large_reply_is_not_stored_with_its_ticket,
    write_that_outlasts_its_timeout_is_unknown,
    caller_whose_clock_is_behind_the_horizon_is_served,
);
