//! Runs both machines under random faults. `pogo-net` tests their timing.

mod faults;
mod model;

use std::time::Duration;

use pogo_core::time::Timestamp;
use pogo_test_support::by_depth;

use self::model::World;
use super::Holder;

#[test]
fn member_is_never_expelled_before_its_deadline() {
    let seeds = by_depth(50, 1_000);

    let expulsions: usize = (0..seeds).map(|seed| World::new(seed).run_with_faults()).sum();
    assert!(expulsions as u64 > seeds / 2, "only {expulsions} expulsions");
}

#[test]
fn store_without_counters_gets_one_write_per_failover_and_leaves_the_lease() {
    let failover = Duration::from_secs(2);
    let ttl = Duration::from_secs(5);
    let mut holder = Holder::new(Timestamp::ZERO, failover, ttl);

    let mut writes = 0;
    while let Some(now) = holder.next_poll().filter(|at| *at <= Timestamp::from_start(ttl * 2)) {
        assert!(holder.deadline() > now && holder.deadline() < now + failover);
        writes += u32::from(holder.poll(now).write.is_some());
        assert!(!holder.needs_guardian());
    }

    assert_eq!((writes, holder.deadline()), (6, Timestamp::MAX));
}

/// Returns a holder whose guardian has just answered a ping, and that ping's counter.
fn guarded() -> (Holder, u64) {
    let now = Timestamp::ZERO;
    let ttl = Duration::from_secs(16);
    let mut holder = Holder::new(now, Duration::from_secs(2), ttl);

    let first = holder.poll(now).write.unwrap();
    holder.on_confirmed(now, first);
    holder.on_opened(now, now + ttl);

    let ping = holder.poll(now).ping.unwrap();
    holder.on_answer(now, now, true);
    (holder, ping.counter)
}

#[test]
fn member_that_receives_nothing_does_not_defeat_its_guardian() {
    let (mut holder, pinged) = guarded();

    let mut writes = Vec::new();
    for _ in 0..64 {
        let now = holder.next_poll().unwrap();
        writes.extend(holder.poll(now).write);
    }

    assert!(!writes.is_empty());
    assert!(writes.iter().all(|write| write.counter <= pinged), "{writes:?}");
}

#[test]
fn answered_probe_renews_no_hold_but_is_followed_by_a_write_at_once() {
    let (mut holder, pinged) = guarded();
    let deadline = holder.deadline();

    holder.poll(holder.next_poll().unwrap());
    let now = holder.next_poll().unwrap();
    let probe = holder.poll(now).write.unwrap();
    holder.on_confirmed(now, probe);
    assert_eq!(holder.deadline(), deadline);

    let write = holder.poll(now).write.unwrap();
    holder.on_confirmed(now, write);
    assert!(write.counter > pinged && holder.deadline() > deadline);
}
