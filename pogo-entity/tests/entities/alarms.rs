//! The alarm handler.

use std::sync::atomic::Ordering::Relaxed;

use pogo_core::{node::Status, spec::Exclusivity};

use crate::{
    fixture::{Account, Cluster, MINUTE, SECOND, Then, id},
    homes,
};

fn child_alarm(cluster: &mut Cluster) -> Option<u64> {
    let member = cluster.member();
    let explanation = cluster.sim.block_on(async move { member.explain(&id()).await });
    explanation.unwrap().unwrap().unwrap().alarm_at_ms
}

#[test]
fn alarm_wakes_an_idle_entity_once() {
    let mut cluster = Cluster::new();
    cluster.add(Then::SetAlarm(MINUTE * 5)).unwrap();
    cluster.run_for(MINUTE * 4);
    assert_eq!(
        (cluster.lookup().unwrap().status, cluster.outside.attempts.load(Relaxed)),
        (Status::Idle, 0)
    );
    cluster.run_for(MINUTE * 10);
    assert_eq!(
        (cluster.lookup().unwrap().status, cluster.outside.attempts.load(Relaxed)),
        (Status::Idle, 1)
    );
    assert_eq!((cluster.get().unwrap().alarms, child_alarm(&mut cluster)), (1, None));
}

#[test]
fn postponed_alarm_is_not_written_and_its_early_wake_runs_no_handler() {
    let mut cluster = Cluster::new();
    cluster.add(Then::SetAlarm(MINUTE * 2)).unwrap();
    let first = child_alarm(&mut cluster);
    cluster.add(Then::SetAlarm(MINUTE * 5)).unwrap();
    assert_eq!(child_alarm(&mut cluster), first);
    cluster.run_for(MINUTE * 4);
    assert!(child_alarm(&mut cluster) > first && cluster.outside.attempts.load(Relaxed) == 0);
    cluster.run_for(MINUTE + SECOND);
    assert_eq!(cluster.outside.attempts.load(Relaxed), 1);
}

#[test]
fn alarm_can_be_advanced_or_cancelled() {
    let mut cluster = Cluster::new();
    for then in [Then::SetAlarm(MINUTE * 5), Then::SetAlarm(SECOND)] {
        cluster.add(then).unwrap();
    }
    cluster.run_for(SECOND * 2);
    for then in [Then::SetAlarm(SECOND), Then::CancelAlarm] {
        cluster.add(then).unwrap();
    }
    cluster.run_for(MINUTE * 6);
    assert_eq!(cluster.get().unwrap().alarms, 1);
}

#[test]
fn failed_alarm_changes_nothing_and_is_retried_while_requests_are_served() {
    let mut cluster = Cluster::new();
    cluster.outside.failures.store(9, Relaxed);
    cluster.add(Then::SetAlarm(SECOND)).unwrap();
    cluster.run_for(MINUTE * 3);
    // The attempts are about 0, 1, 2, 4, 8, 16, 32, 64 and 124 s late.
    assert_eq!(cluster.outside.attempts.load(Relaxed), 9);
    assert!(cluster.lookup().unwrap().unhealthy.unwrap().contains("the mail server is down"));
    assert_eq!((cluster.get().unwrap().alarms, cluster.add(Then::Reply)), (0, Ok(2)));
    // No delay is longer than a minute.
    cluster.run_for(MINUTE);
    assert_eq!((cluster.lookup().unwrap().unhealthy, cluster.get().unwrap().alarms), (None, 1));
}

#[test]
fn alarm_takes_effect_once_if_its_write_is_refused() {
    // A strict entity passes the gate without the store, so only its writes are refused.
    let mut cluster = Cluster::new();
    cluster.start_with(Exclusivity::Strict);
    cluster.add(Then::SetAlarm(SECOND)).unwrap();
    cluster.via = cluster.holder();
    cluster.deny(true);
    cluster.run_for(SECOND * 3 / 2);
    let account = cluster.account();
    let stored = cluster.sim.block_on(async move { account.read(Account::get, 0.0).stale().await });
    assert_eq!(stored.unwrap().unwrap().alarms, 0);
    cluster.deny(false);
    cluster.run_for(MINUTE);
    assert_eq!(cluster.get().unwrap().alarms, 1);
    assert!((2..8).contains(&cluster.outside.attempts.load(Relaxed)));
}

homes::also_in_rows!(
    alarm_can_be_advanced_or_cancelled,
    failed_alarm_changes_nothing_and_is_retried_while_requests_are_served,
);
