//! A virtual LAN that tests can partition.
//!
//! Each machine is a network namespace, and another namespace holds the switch. A partition moves
//! switch ports to different bridges, which immediately and silently drops packets between them.

use std::net::{Ipv4Addr, Ipv6Addr};

use crate::namespace::Namespace;

/// Machines connected to one switch.
#[derive(Debug)]
pub struct Lan {
    switch: Namespace,
    machines: Vec<Namespace>,
}

impl Lan {
    /// Creates `count` fully connected machines.
    pub fn new(count: usize) -> Self {
        let lan = Self {
            switch: Namespace::new(),
            machines: (0..count).map(|_| Namespace::new()).collect(),
        };
        // Create one bridge for each possible side of a partition.
        lan.switch.ip((0..count).flat_map(|at| {
            [format!("link add side{at} type bridge"), format!("link set side{at} up")]
        }));
        for (at, machine) in lan.machines.iter().enumerate() {
            let pid = machine.pid();
            lan.switch.ip([
                format!("link add port{at} type veth peer name eth0 netns {pid}"),
                format!("link set port{at} master side0 up"),
            ]);
            machine.ip([
                format!("address add {}/24 dev eth0", Self::address(at)),
                // The address is unique, so skip duplicate address detection.
                format!("address add {}/64 dev eth0 nodad", Self::address_v6(at)),
                "link set eth0 up".to_owned(),
            ]);
        }
        lan
    }

    /// Returns a machine's IPv4 address, matching docs/backends/gossip.md. LANs are isolated,
    /// so they reuse the same addresses.
    pub fn address(machine: usize) -> Ipv4Addr {
        Ipv4Addr::new(10, 0, 0, u8::try_from(machine + 1).expect("too many machines"))
    }

    /// Returns a machine's IPv6 address.
    pub fn address_v6(machine: usize) -> Ipv6Addr {
        let last = u16::try_from(machine + 1).expect("too many machines");
        Ipv6Addr::new(0xfd77, 0, 0, 0, 0, 0, 0, last)
    }

    /// Returns the namespace of machine `at`.
    pub fn machine(&self, at: usize) -> &Namespace {
        &self.machines[at]
    }

    /// Partitions the network so that machines reach only their own side.
    pub fn partition(&self, sides: &[&[usize]]) {
        let port = |side, at: &usize| format!("link set port{at} master side{side}");
        let side =
            |(side, machines)| Iterator::map(<[usize]>::iter(machines), move |at| port(side, at));
        self.switch.ip(sides.iter().copied().enumerate().flat_map(side));
    }

    /// Restores full connectivity.
    pub fn heal(&self) {
        let all: Vec<_> = (0..self.machines.len()).collect();
        self.partition(&[&all]);
    }
}
