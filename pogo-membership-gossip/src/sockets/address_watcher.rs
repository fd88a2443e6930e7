//! Detects changes of the local IP address, such as after a new DHCP lease or a network switch.

use std::{net::SocketAddr, time::Duration};

use pogo_net::local_address::Machine;
use tokio::{
    sync::{mpsc, watch},
    time::{MissedTickBehavior, interval},
};

use super::network::TaskEvent;
use crate::address::HostPort;

/// Watches the automatically selected address of a member that listens on all interfaces.
#[derive(Debug)]
pub(super) struct AddressWatcher {
    pub(super) machine: Machine,
    /// The listen address.
    pub(super) bound: SocketAddr,
    /// Seeds given as IP literals. The route to them determines the address to advertise.
    pub(super) others: Vec<SocketAddr>,
    /// Whether the current address is only a fallback, for example because the network is not up
    /// yet.
    pub(super) is_fallback: bool,
    /// Publishes the advertised address.
    pub(super) address_tx: watch::Sender<SocketAddr>,
}

impl AddressWatcher {
    /// Checks the address at the interval `every` and reports changes. Runs until dropped.
    pub(super) async fn watch_address(
        mut self,
        every: Duration,
        arrivals: mpsc::UnboundedSender<TaskEvent>,
    ) {
        let mut ticks = interval(every);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            ticks.tick().await;
            let present = *self.address_tx.borrow();
            let now = self.machine.chosen_now(self.bound, present, self.is_fallback, &self.others);
            if now != present {
                self.is_fallback = false;
                self.address_tx.send_replace(now);
                // Sending fails only after the network has shut down.
                drop(arrivals.send(TaskEvent::Moved(now)));
            }
        }
    }
}

/// Returns the seeds that are IP literals.
pub(super) fn by_address(seeds: &[HostPort]) -> Vec<SocketAddr> {
    let addr = |seed: &HostPort| Some(SocketAddr::new(seed.host.parse().ok()?, seed.port()));
    seeds.iter().filter_map(addr).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A machine whose only address is 10.0.0.2.
    const MOVED: Machine = Machine {
        way: |to| (!to.ip().is_loopback()).then(|| [10, 0, 0, 2].into()),
        addresses: || vec![[10, 0, 0, 2].into()],
    };

    #[tokio::test]
    async fn address_removed_from_the_host_is_replaced_once() {
        let addr = |last| SocketAddr::from(([10, 0, 0, last], 7946));
        let (address_tx, address_rx) = watch::channel(addr(1));
        let (arrivals, mut events) = mpsc::unbounded_channel();
        let bound = SocketAddr::from(([0, 0, 0, 0], 7946));
        let watcher = AddressWatcher {
            machine: MOVED,
            bound,
            others: Vec::new(),
            is_fallback: false,
            address_tx,
        };
        let watcher = tokio::spawn(watcher.watch_address(Duration::from_millis(1), arrivals));
        assert!(matches!(events.recv().await, Some(TaskEvent::Moved(now)) if now == addr(2)));
        assert_eq!(*address_rx.borrow(), addr(2));
        tokio::time::timeout(Duration::from_millis(20), events.recv())
            .await
            .expect_err("the address should change only once");
        watcher.abort();
    }
}
