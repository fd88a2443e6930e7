//! Tests the failure detector on a seeded virtual-time network.
//!
//! Set `POGO_SWIM_PEERS=300` (or 1000) to change the size of the large-cluster tests. Such a run
//! takes a minute or two, so use `--release`.

mod arbitrary_input;
mod detection;
mod faults;
mod identity;
mod idle;
mod joining;
mod network;
mod partitions;

use std::time::Duration;

use self::network::Network;

/// Returns the cluster size for large-cluster tests.
fn large() -> usize {
    std::env::var("POGO_SWIM_PEERS").map_or(100, |size| size.parse().unwrap())
}

const fn millis(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

const fn secs(secs: u64) -> Duration {
    Duration::from_secs(secs)
}
