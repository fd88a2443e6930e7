//! Runs both machines under random faults. `pogo-net` tests their timing.

mod faults;
mod model;

use std::time::Duration;

use pogo_test_support::by_depth;

use self::model::World;
use super::Holder;
use crate::time::Timestamp;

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
