//! Explores every schedule of the [model](super::model) with a bounded number of faults, each at any tick.
//!
//! Two instances must never overlap, and the child must run once a connected majority has reached a steady state.

use std::hash::{Hash, Hasher};

use pogo_test_support::{by_depth, by_tier};
use xxhash_rust::xxh3::xxh3_64;

use super::{
    model::{Cluster, Fault},
    *,
};

/// Collects the bytes of a state, with each time replaced by its age. That makes the number of states finite.
struct Fingerprint {
    /// All earlier times have the same effect.
    horizon: Timestamp,
    bytes: Vec<u8>,
}

impl Fingerprint {
    fn of(cluster: &Cluster) -> u64 {
        let horizon = cluster.now.earlier_by(cluster.longest_wait());
        let mut fingerprint = Self { horizon, bytes: Vec::with_capacity(4_096) };
        cluster.hash(&mut fingerprint);
        fingerprint.finish()
    }
}

impl Hasher for Fingerprint {
    fn write(&mut self, bytes: &[u8]) {
        self.bytes.extend_from_slice(bytes);
    }

    fn write_u64(&mut self, mut i: u64) {
        // Only timestamps are this close to `START`.
        if i.abs_diff(START.as_nanos()) < 1 << 45 {
            i = 1 + i.saturating_sub(self.horizon.as_nanos());
        }
        self.write(&i.to_le_bytes());
    }

    fn finish(&self) -> u64 {
        xxh3_64(&self.bytes)
    }
}

#[derive(Default)]
struct Explorer {
    /// Each visited state, with the most faults that have been explored from it.
    visited: BTreeMap<u64, u32>,
    /// The faults that led to the current state, each with the ticks before it.
    schedule: Vec<(u32, Fault)>,
}

impl Explorer {
    fn explore(&mut self, mut cluster: Cluster, faults: u32) {
        let mut previous = None;
        for ticks in 0..100 {
            assert!(
                cluster.instances() <= 1,
                "two instances {ticks} ticks after {:?}",
                self.schedule
            );
            let state = Fingerprint::of(&cluster);
            if previous.replace(state) == Some(state) && cluster.has_clean_majority() {
                assert_eq!(cluster.instances(), 1, "no instance after {:?}", self.schedule);
            }
            if self.visited.get(&state).is_some_and(|explored| *explored >= faults) {
                return;
            }
            self.visited.insert(state, faults);
            if faults > 0 {
                for fault in cluster.faults() {
                    let mut next = cluster.clone();
                    next.inject(fault);
                    self.schedule.push((ticks, fault));
                    self.explore(next, faults - 1);
                    self.schedule.pop();
                }
            }
            cluster.tick();
        }
        panic!("no steady state after {:?}", self.schedule);
    }
}

/// Explores from a cluster that is this many ticks old.
fn explore(backends: [BackendTiming; 3], age: u32, faults: u32) {
    let mut cluster = Cluster::new(backends);
    for _ in 0..age {
        cluster.tick();
    }
    let mut explorer = Explorer::default();
    explorer.explore(cluster, faults);
    println!("{} states", explorer.visited.len());
}

#[test]
fn instances_never_overlap() {
    explore([USUAL; 3], 3 * WAIT, by_tier(2, 3));
}

#[test]
fn instances_never_overlap_in_a_new_cluster() {
    explore([USUAL; 3], 0, by_tier(1, 2));
}

/// A third fault could restart both voters that know the holder's window. R17 lists that limit.
#[test]
fn instances_never_overlap_if_the_holder_has_a_slower_preset() {
    explore([SLOW, USUAL, USUAL], 3 * WAIT, by_depth(1, 2));
}

#[test]
fn instances_never_overlap_if_some_voters_have_failover() {
    explore([FAST, SLOW, FAST], 3 * WAIT, by_tier(1, 3));
}
