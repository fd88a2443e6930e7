//! Detects changes of the local IP address, such as after a new DHCP lease or a network switch.

use std::{net::SocketAddr, time::Duration};

use pogo_net::machine::Machine;
use tokio::{
    sync::{mpsc, watch},
    time::{MissedTickBehavior, interval},
};

use super::network::Arrival;
use crate::address::HostPort;

/// Watches the automatically selected address of a member that listens on all interfaces.
#[derive(Debug)]
pub(super) struct Whereabouts {
    pub(super) machine: Machine,
    /// The listen address.
    pub(super) bound: SocketAddr,
    /// Seeds given as IP literals. The route to them determines the address to advertise.
    pub(super) others: Vec<SocketAddr>,
    /// Whether the current address is only a fallback, for example because the network is not up
    /// yet.
    pub(super) is_stopgap: bool,
    /// Publishes the advertised address.
    pub(super) told: watch::Sender<SocketAddr>,
}

impl Whereabouts {
    /// Checks the address at the interval `every` and reports changes. Runs until dropped.
    pub(super) async fn follow(
        mut self,
        every: Duration,
        arrivals: mpsc::UnboundedSender<Arrival>,
    ) {
        let mut looks = interval(every);
        looks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            looks.tick().await;
            let present = *self.told.borrow();
            let now = self.machine.chosen_now(self.bound, present, self.is_stopgap, &self.others);
            if now != present {
                self.is_stopgap = false;
                self.told.send_replace(now);
                // Sending fails only after the network has shut down.
                drop(arrivals.send(Arrival::Moved(now)));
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
    async fn address_that_the_machine_has_lost_is_replaced_once() {
        let addr = |last| SocketAddr::from(([10, 0, 0, last], 7946));
        let (told, tells) = watch::channel(addr(1));
        let (arrivals, mut arrived) = mpsc::unbounded_channel();
        let bound = SocketAddr::from(([0, 0, 0, 0], 7946));
        let here =
            Whereabouts { machine: MOVED, bound, others: Vec::new(), is_stopgap: false, told };
        let following = tokio::spawn(here.follow(Duration::from_millis(1), arrivals));
        assert!(matches!(arrived.recv().await, Some(Arrival::Moved(now)) if now == addr(2)));
        assert_eq!(*tells.borrow(), addr(2));
        tokio::time::timeout(Duration::from_millis(20), arrived.recv())
            .await
            .expect_err("it has it still");
        following.abort();
    }
}
