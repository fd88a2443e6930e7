//! The metrics of entities, and the problems that make one unhealthy.

use std::sync::atomic::Ordering::Relaxed;

use pogo_core::node::Status;
use pogo_entity::Cause;
use pogo_sim::kit::SimCluster;

use crate::{
    bank::{Act, Bank, send},
    fixture::{Cluster, MINUTE, SECOND, Then},
    homes,
};

/// Returns the sum of the series on a page of metrics that begin with `prefix`, rounded down.
pub(crate) fn sum(page: &str, prefix: &str) -> u64 {
    let lines = page.lines().filter(|it| it.starts_with(prefix));
    let values = lines.filter_map(|it| it.rsplit(' ').next()?.split('.').next());
    values.map(|it| it.parse::<u64>().unwrap()).sum()
}

/// Returns the metrics of all members.
fn scrape(sim: &mut SimCluster) -> String {
    let mut page = String::new();
    for name in sim.members() {
        let member = sim.supervisor(name.as_str()).unwrap();
        page += &sim.block_on(async move { member.metrics().await }).unwrap().unwrap().to_string();
    }
    page
}

#[track_caller]
pub(crate) fn assert_outcomes(page: &str, kind: &str, expected: &[(&str, &str, u64)]) {
    let prefix = format!(r#"pogo_entity_requests_total{{kind="{kind}","#);
    for (handler, outcome, count) in expected {
        let series = format!(r#"{prefix}handler="{handler}",outcome="{outcome}"}}"#);
        assert_eq!(sum(page, &series), *count, "{series}");
    }
    assert_eq!(sum(page, &prefix), expected.iter().map(|it| it.2).sum::<u64>(), "{page}");
}

#[test]
fn requests_and_alarms_are_counted_by_their_outcome() {
    let mut cluster = Cluster::new();
    cluster.outside.failures.store(2, Relaxed);
    cluster.add(Then::SetAlarm(SECOND)).unwrap();
    for then in [Then::Reject, Then::Panic, Then::Grow, Then::BecomeNan] {
        cluster.add(then).unwrap_err();
    }
    for key in ["1", "2", "3", "4"] {
        drop(cluster.add_with(key, Then::Reply));
    }
    cluster.call_json(r#"{"name": "secret"}"#);
    cluster.run_for(SECOND * 10);
    assert_eq!(cluster.get().unwrap().alarms, 1);
    let page = scrape(&mut cluster.sim);
    let expected = [
        ("add", "ok", 4),
        ("add", "rejected", 1),
        ("add", "panicked", 1),
        ("add", "too-large", 1),
        ("add", "invalid", 1),
        ("add", "keys-full", 1),
        ("get", "ok", 1),
        ("alarm", "panicked", 1),
        ("alarm", "failed", 1),
        ("alarm", "ok", 1),
        ("(unknown)", "unknown-handler", 1),
    ];
    assert_outcomes(&page, "account", &expected);
    assert!(!page.contains("secret") && !page.contains("account/a"), "{page}");
}

#[test]
fn messages_and_results_are_counted_with_their_time() {
    let mut bank = Bank::new();
    let acts = [Act::Wait(SECOND * 3), Act::Add(-1), Act::Grow(300 << 10)];
    bank.act("a", Act::All(acts.map(|it| send("b", it)).into())).unwrap();
    bank.run_for(SECOND * 10);
    let page = scrape(&mut bank.sim);
    assert_outcomes(
        &page,
        "purse",
        &[("act", "ok", 3), ("act", "rejected", 1), ("record", "ok", 3)],
    );
    assert_eq!(sum(&page, r#"pogo_entity_handler_seconds_sum{kind="purse",handler="act"}"#), 3);
    let up_to = |bound| {
        sum(&page, &format!(r#"pogo_entity_state_bytes_bucket{{kind="purse",le="{bound}"}}"#))
    };
    assert!(up_to(256 << 10) < up_to(512 << 10), "{page}");
}

#[test]
fn attempts_of_effects_are_counted_and_occupy_no_time() {
    let mut bank = Bank::new();
    bank.provider.is_down.store(true, Relaxed);
    bank.act("a", Act::Charge(SECOND)).unwrap();
    bank.run_for(SECOND * 4);
    bank.provider.is_down.store(false, Relaxed);
    bank.act("a", Act::Charge(MINUTE * 60)).unwrap();
    bank.run_for(MINUTE + SECOND);
    let page = scrape(&mut bank.sim);
    let attempts = ["panicked", "failed", "ok", "timed-out"].map(|it| ("charge", it, 1));
    assert_outcomes(
        &page,
        "purse",
        &[&attempts[..], &[("act", "ok", 2), ("record", "ok", 1)]].concat(),
    );
    assert_eq!(sum(&page, r#"pogo_entity_handler_seconds_sum{kind="purse",handler="charge"}"#), 0);
}

#[test]
fn series_of_a_kind_exist_before_its_first_entity() {
    let page = scrape(&mut Bank::new().sim);
    for series in [
        r#"pogo_entity_requests_total{kind="purse",handler="act",outcome="ok"} 0"#,
        r#"pogo_entity_requests_total{kind="purse",handler="charge",outcome="ok"} 0"#,
        r#"pogo_entity_state_bytes_bucket{kind="purse",le="1048576"} 0"#,
        "pogo_dead_letters_total 0",
    ] {
        assert_eq!(page.lines().filter(|it| *it == series).count(), 3, "{series}\n{page}");
    }
}

#[test]
fn outbox_age_grows_until_the_delivery() {
    let mut bank = Bank::new();
    let age = |bank: &mut Bank| sum(&scrape(&mut bank.sim), "pogo_entity_outbox_age_seconds");
    bank.pause("b");
    bank.act("a", send("b", Act::Add(1))).unwrap();
    bank.run_for(SECOND * 20);
    assert_eq!(age(&mut bank), 20);
    bank.resume("b");
    bank.run_for(SECOND * 20);
    assert_eq!(age(&mut bank), 0);
}

#[test]
fn entity_that_keeps_panicking_is_unhealthy_until_a_minute_after_the_last_panic() {
    let mut bank = Bank::new();
    bank.act("a", Act::Add(1)).unwrap();
    for _ in 0..10 {
        bank.act("a", Act::Add(-2)).unwrap_err();
    }
    for _ in 0..4 {
        bank.act("a", Act::Panic).unwrap_err();
    }
    bank.run_for(SECOND / 2);
    assert_eq!(bank.problem("a"), "");
    let expected =
        r#"its handler "act" keeps failing: it panics; the member's log has the message"#;
    for act in [Act::Panic, Act::Add(1), Act::Panic, Act::Add(1)] {
        drop(bank.act("a", act));
        // This exceeds the idle timeout.
        bank.run_for(SECOND * 25);
        assert_eq!(bank.problem("a"), expected);
    }
    bank.run_for(SECOND * 15);
    let child = bank.lookup("a").unwrap();
    assert_eq!((child.status, child.unhealthy, child.restarts), (Status::Idle, None, 0));
}

#[test]
fn receiver_that_keeps_panicking_is_unhealthy() {
    let mut bank = Bank::new();
    bank.act("a", send("b", Act::Panic)).unwrap();
    bank.run_for(SECOND * 5);
    assert!(bank.problem("b").contains("it panics"));
}

#[test]
fn entity_that_is_out_of_keys_is_unhealthy_and_still_moves() {
    let mut cluster = Cluster::new();
    for key in ["1", "2", "3"] {
        cluster.add_with(key, Then::Reply).unwrap();
    }
    assert_eq!(cluster.add_with("4", Then::Reply).unwrap_err().cause(), Some(Cause::KeysFull));
    cluster.run_for(SECOND);
    assert!(cluster.lookup().unwrap().unhealthy.unwrap().contains("out of keys"));
    let holder = cluster.holder();
    cluster.sim.drain(&holder, MINUTE).unwrap();
    cluster.run_for(SECOND * 10);
    assert_ne!(cluster.holder(), holder);
}

#[test]
fn large_state_is_reported_while_its_entity_runs() {
    let mut bank = Bank::new();
    let is_large = |bank: &mut Bank| {
        bank.run_for(SECOND / 2);
        bank.problem("a").contains("near the limit")
    };
    bank.act("a", Act::Grow(800 << 10)).unwrap();
    assert!(is_large(&mut bank));
    bank.run_for(SECOND * 5);
    assert_eq!(bank.lookup("a").unwrap().status, Status::Idle);
    // The next run finds the large state, and does not flap if that shrinks.
    bank.act("a", Act::Grow(0)).unwrap();
    assert!(is_large(&mut bank));
    bank.act("a", Act::All(vec![Act::Wait(SECOND * 4), Act::Charge(MINUTE * 5)])).unwrap();
    bank.run_for(SECOND * 52);
    assert!(is_large(&mut bank));
    // The effect keeps the entity running, and nothing else happens in this time.
    bank.run_for(SECOND * 4);
    assert!(!is_large(&mut bank));
    assert_eq!(bank.lookup("a").unwrap().status, Status::Running);
}

homes::also_in_rows!(
    requests_and_alarms_are_counted_by_their_outcome,
    messages_and_results_are_counted_with_their_time,
    attempts_of_effects_are_counted_and_occupy_no_time,
    series_of_a_kind_exist_before_its_first_entity,
    entity_that_keeps_panicking_is_unhealthy_until_a_minute_after_the_last_panic,
    receiver_that_keeps_panicking_is_unhealthy,
    entity_that_is_out_of_keys_is_unhealthy_and_still_moves,
    large_state_is_reported_while_its_entity_runs,
);
