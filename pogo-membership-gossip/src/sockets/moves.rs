//! Noticing that this machine has another address, as when a lease of DHCP ends or a laptop moves.

use std::{net::SocketAddr, time::Duration};

use pogo_net::machine::Machine;
use tokio::{
    sync::{mpsc, watch},
    time::{MissedTickBehavior, interval},
};

use super::network::Arrival;
use crate::address::HostPort;

/// A member that listens on all addresses, and tells others one that it has found out itself.
#[derive(Debug)]
pub(super) struct Whereabouts {
    pub(super) machine: Machine,
    /// Where it listens.
    pub(super) bound: SocketAddr,
    /// Seeds that are given by their addresses: the way to them counts.
    pub(super) others: Vec<SocketAddr>,
    /// Whether nothing speaks for the address that it tells them, as before its network is up.
    pub(super) is_stopgap: bool,
    /// What it tells the others.
    pub(super) told: watch::Sender<SocketAddr>,
}

impl Whereabouts {
    /// Looks so often whether the machine still has the address, for as long as it is polled.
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
                // Nobody listens any more where that fails.
                drop(arrivals.send(Arrival::Moved(now)));
            }
        }
    }
}

/// Where seeds are that need no name server.
pub(super) fn by_address(seeds: &[HostPort]) -> Vec<SocketAddr> {
    let addr = |seed: &HostPort| Some(SocketAddr::new(seed.host.parse().ok()?, seed.port()));
    seeds.iter().filter_map(addr).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A machine that has the second address alone.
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
