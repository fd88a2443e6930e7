//! The fault state of each directed link: blocked, rejected, delayed or full.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use super::MachineIndex;
use crate::plan::Options;

/// The active faults on the directed links between machines.
#[derive(Debug)]
pub(super) struct LinkFaults {
    cut: BTreeSet<(MachineIndex, MachineIndex)>,
    /// The links on which a firewall rejects traffic. `true` means streams only.
    refused: BTreeMap<(MachineIndex, MachineIndex), bool>,
    clogs: BTreeMap<(MachineIndex, MachineIndex), Duration>,
    /// The number of datagrams in flight on each link.
    in_flight: BTreeMap<(MachineIndex, MachineIndex), u32>,
    /// The maximum number of datagrams in flight per link, or 0 for no limit.
    pub(super) max: u32,
}

impl LinkFaults {
    pub(super) const fn new(options: &Options) -> Self {
        Self {
            cut: BTreeSet::new(),
            refused: BTreeMap::new(),
            clogs: BTreeMap::new(),
            in_flight: BTreeMap::new(),
            max: options.in_flight,
        }
    }

    pub(super) fn is_cut(&self, from: MachineIndex, to: MachineIndex) -> bool {
        self.cut.contains(&(from, to))
    }

    /// Returns whether the link rejects streams.
    pub(super) fn refuses(&self, from: MachineIndex, to: MachineIndex) -> bool {
        self.refused.contains_key(&(from, to))
    }

    /// Returns whether the link rejects datagrams as well as streams.
    pub(super) fn refuses_all(&self, from: MachineIndex, to: MachineIndex) -> bool {
        self.refused.get(&(from, to)).is_some_and(|streams| !streams)
    }

    /// Returns the link's extra latency.
    pub(super) fn delay(&self, from: MachineIndex, to: MachineIndex) -> Duration {
        self.clogs.get(&(from, to)).copied().unwrap_or_default()
    }

    pub(super) fn cut(&mut self, from: MachineIndex, to: MachineIndex) {
        self.cut.insert((from, to));
    }

    pub(super) fn refuse(&mut self, from: MachineIndex, to: MachineIndex, streams: bool) {
        self.refused.insert((from, to), streams);
    }

    /// Stops blocking or rejecting traffic on the link.
    pub(super) fn open(&mut self, from: MachineIndex, to: MachineIndex) {
        self.cut.remove(&(from, to));
        self.refused.remove(&(from, to));
    }

    pub(super) fn set_delay(&mut self, from: MachineIndex, to: MachineIndex, by: Duration) {
        if by.is_zero() {
            self.clogs.remove(&(from, to));
        } else {
            self.clogs.insert((from, to), by);
        }
    }

    /// Ends all link faults and returns whether there were any.
    pub(super) fn heal(&mut self) -> bool {
        let was_bad = !self.cut.is_empty() || !self.refused.is_empty() || !self.clogs.is_empty();
        self.cut.clear();
        self.refused.clear();
        self.clogs.clear();
        was_bad
    }

    /// Reserves link capacity for a datagram. Returns `false` if the link is full.
    pub(super) fn depart(&mut self, from: MachineIndex, to: MachineIndex) -> bool {
        if self.max == 0 {
            return true;
        }
        let in_flight = self.in_flight.entry((from, to)).or_default();
        let fits = *in_flight < self.max;
        *in_flight += u32::from(fits);
        fits
    }

    /// Releases the link capacity of a datagram that was delivered or dropped.
    pub(super) fn arrive(&mut self, from: MachineIndex, to: MachineIndex) {
        if let Some(in_flight) = self.in_flight.get_mut(&(from, to)) {
            *in_flight = in_flight.saturating_sub(1);
        }
    }
}
