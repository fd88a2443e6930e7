//! Keeps the peer addresses in the data directory up to date (R12).

use std::time::Duration;

use pogo_core::time::Timestamp;

use super::Network;
use crate::{engine::Engine, persistence::Persister};

/// Interval between checks while the size of the view is constant. It needs no timer, because the
/// engine wakes the driver regularly.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The saved addresses, and when to compare them with the current peers.
#[derive(Debug)]
pub(super) struct SavedPeers {
    /// The addresses last loaded or sent to the disk, sorted.
    addresses: Vec<String>,
    view_size: usize,
    next_check: Timestamp,
}

impl SavedPeers {
    pub(super) const fn new(addresses: Vec<String>) -> Self {
        Self { addresses, view_size: 0, next_check: Timestamp::ZERO }
    }

    /// Returns whether to call [`update`](Self::update) now. This runs on every turn of the event
    /// loop, so it takes constant time.
    pub(super) fn is_due(&mut self, view_size: usize, now: Timestamp) -> bool {
        let is_due = view_size != self.view_size || now >= self.next_check;
        if is_due {
            self.view_size = view_size;
            self.next_check = now + CHECK_INTERVAL;
        }
        is_due
    }

    /// Sends the current addresses to the disk if they have changed.
    pub(super) fn update<N: Network>(
        &mut self,
        engine: &Engine<N::Address>,
        network: &N,
        persister: &Persister<N::Address>,
    ) {
        let peers = engine.peers_to_save().into_iter();
        let mut addresses: Vec<_> = peers.filter_map(|it| network.address_to_save(it)).collect();
        addresses.sort_unstable();
        addresses.dedup();
        if !addresses.is_empty() && addresses != self.addresses && persister.save_peers(&addresses)
        {
            self.addresses = addresses;
        }
    }
}
