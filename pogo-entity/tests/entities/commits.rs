//! When replies are sent, and what happens if a write fails.

use std::{assert_matches, time::Duration};

use pogo_core::spec::Exclusivity;
use pogo_entity::EntityError;
use pogo_sim::plan::{BackendKind, StoreOp};
use tokio::time::Instant;

use crate::{
    fixture::{Account, Cluster, MINUTE, SECOND, Then, not_applied},
    homes,
};

/// Returns a cluster in which the entity exists, and is called on its own member.
fn local() -> Cluster {
    let mut cluster = Cluster::new();
    cluster.add(Then::Reply).unwrap();
    cluster.via = cluster.holder();
    cluster
}

#[test]
fn waiting_requests_share_a_write() {
    let mut cluster = local();
    cluster.store(StoreOp::Slow(20));
    let began = cluster.sim.now();
    // The latency is random, so a single write can be much faster than the next ones.
    for _ in 0..10 {
        cluster.add(Then::Reply).unwrap();
    }
    let one_write = cluster.sim.now().checked_sub(began).unwrap() / 10;
    assert!(one_write > Duration::from_millis(5));
    let calls: Vec<_> = (0..200).map(|_| cluster.begin_add(Then::Reply, None)).collect();
    cluster.run_for(one_write * 10);
    assert!(calls.into_iter().all(|it| cluster.sim.finished(it).is_some_and(|it| it.is_ok())));
    assert_eq!(cluster.sum(), 211);
}

#[test]
fn write_of_a_large_state_waits_for_the_turns_that_are_ready_but_not_for_a_slow_one() {
    let mut cluster = local();
    cluster.add(Then::Fill).unwrap();
    cluster.store(StoreOp::Slow(20));
    let [first, second, third, slow] =
        [Then::Wait, Then::Reply, Then::Reply, Then::Wait].map(|it| {
            let account = cluster.account();
            cluster.sim.spawn(async move {
                account.write(Account::add, it).await.unwrap();
                Instant::now()
            })
        });
    cluster.run_for(SECOND);
    cluster.outside.gate.notify_one();
    cluster.run_for(SECOND);
    let replied = [first, second, third].map(|it| cluster.sim.finished(it).unwrap());
    assert_eq!(replied, [replied[0]; 3]);
    assert_eq!(cluster.sim.finished(slow), None);
}

#[test]
fn nothing_that_saw_a_draft_is_answered_before_the_draft_is_stored() {
    let mut cluster = local();
    cluster.store(StoreOp::Outage(true));
    let writes = [Then::Reply, Then::Reject].map(|then| cluster.begin_add(then, None));
    let read = cluster.sim.spawn(cluster.getting());
    cluster.run_for(SECOND);
    assert!(cluster.sim.finished(read).is_none());
    assert!(writes.into_iter().all(|it| cluster.sim.finished(it).is_none()));
}

#[test]
fn finished_turns_do_not_wait_for_a_slow_later_one() {
    let mut cluster = local();
    let [first, second, slow] =
        [Then::Reply, Then::Reply, Then::Wait].map(|it| cluster.begin_add(it, None));
    cluster.run_for(SECOND);
    assert_eq!([first, second].map(|it| cluster.sim.finished(it)), [Some(Ok(2)), Some(Ok(3))]);
    cluster.outside.gate.notify_one();
    cluster.run_for(SECOND);
    assert_eq!(cluster.sim.finished(slow), Some(Ok(4)));
}

#[test]
fn refused_write_undoes_everything_that_saw_it() {
    // A strict entity passes the gate without the store, so only its writes are refused.
    let mut cluster = Cluster::new();
    cluster.start_with(Exclusivity::Strict);
    cluster.add(Then::Reply).unwrap();
    cluster.via = cluster.holder();
    cluster.add_with("stored", Then::Reply).unwrap();
    cluster.deny(true);
    let mut writes = vec![cluster.begin_add(Then::SetAlarm(SECOND), Some("new"))];
    writes.extend([Then::Reject, Then::Reply].map(|then| cluster.begin_add(then, None)));
    let read = cluster.sim.spawn(cluster.getting());
    let repeated = cluster.begin_add(Then::Reply, Some("stored"));
    writes.push(cluster.begin_add(Then::Wait, None));
    cluster.run_for(SECOND);
    cluster.deny(false);
    cluster.outside.gate.notify_one();
    cluster.run_for(SECOND * 3);
    for write in writes {
        assert!(not_applied(cluster.sim.finished(write).unwrap(), "rejected"));
    }
    not_applied(cluster.sim.finished(read).unwrap(), "rejected");
    assert_eq!(cluster.sim.finished(repeated), Some(Ok(2)));
    assert_eq!(cluster.add_with("new", Then::Reply), Ok(3));
    assert_eq!(cluster.get().unwrap().alarms, 0);
}

#[test]
fn outdated_instance_applies_nothing() {
    let mut cluster = local();
    let holder = cluster.holder();
    cluster.store(StoreOp::CutOff(holder.parse().unwrap(), true));
    let outdated = cluster.begin_add(Then::Delete, None);
    cluster.via = if holder == "m0" { "m1" } else { "m0" }.to_owned();
    cluster.run_for(SECOND * 15);
    assert_eq!(cluster.add(Then::Reply), Ok(2));
    cluster.store(StoreOp::CutOff(holder.parse().unwrap(), false));
    cluster.run_for(MINUTE / 2);
    assert!(cluster.sim.finished(outdated).unwrap().is_err());
    assert_eq!(cluster.sum(), 2);
}

#[test]
fn unknown_outcome_is_reported_and_its_key_settles_it() {
    let mut cluster = Cluster::over(BackendKind::Gossip);
    cluster.start_with(Exclusivity::Quorum { size: 2.try_into().unwrap() });
    cluster.add(Then::Reply).unwrap();
    cluster.via = cluster.holder();
    cluster.sim.cut(&[&[&cluster.via]]).unwrap();
    let outcome = cluster.add_with("key", Then::Reply);
    assert_matches!(outcome, Err(EntityError::Unknown { .. }));
    cluster.sim.heal();
    cluster.run_for(MINUTE);
    assert_eq!((cluster.add_with("key", Then::Reply), cluster.sum()), (Ok(2), 2));
}

homes::also_in_rows!(
    waiting_requests_share_a_write,
    write_of_a_large_state_waits_for_the_turns_that_are_ready_but_not_for_a_slow_one,
    nothing_that_saw_a_draft_is_answered_before_the_draft_is_stored,
    finished_turns_do_not_wait_for_a_slow_later_one,
    outdated_instance_applies_nothing,
);
