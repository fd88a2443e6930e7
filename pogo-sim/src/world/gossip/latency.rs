//! Samples network latency, packet loss and duplication.

use std::time::Duration;

use super::{MachineIndex, Process};
use crate::{
    keyed_random::Draws,
    plan::{Options, RESEND, TAIL},
};

/// The minimum one-way latency.
const MIN_LATENCY: Duration = Duration::from_micros(50);
/// The minimum extra delay of a message that suffers tail latency.
const MIN_TAIL_LATENCY: Duration = Duration::from_millis(200);

/// The network's random source. Each machine has its own counter, so that its values do not depend
/// on other machines' activity.
#[derive(Debug)]
pub(super) struct NetworkSampler {
    draws: Draws,
    latency: Duration,
    loss: u32,
    copies: u32,
    pub(super) tail: u32,
    pub(super) delay: Duration,
    drawn: Vec<u64>,
}

impl NetworkSampler {
    pub(super) fn new(seed: u64, options: &Options) -> Self {
        Self {
            draws: Draws::new(seed),
            latency: options.latency / 2,
            loss: options.loss,
            copies: options.copies,
            tail: options.tail,
            delay: options.delay,
            drawn: Vec::new(),
        }
    }

    /// Returns a process's peer ID and the random seed of its engine.
    pub(super) fn identity(&self, process: &Process) -> (u128, u64) {
        let bits = |what| self.draws.bits(what, process.host.as_str(), process.start);
        let id = u128::from(bits("peer")) << 64 | u128::from(bits("peer, low half"));
        (id, bits("engine"))
    }

    /// Samples the one-way latency of a message from this machine.
    pub(super) fn one_way(&mut self, from: MachineIndex) -> Duration {
        let counter = self.count(from);
        let latency = self.draws.exponential("way", "", counter, self.latency);
        MIN_LATENCY + latency + self.below("delay", counter, self.delay * 2) + self.tail(from)
    }

    /// Samples the extra tail latency, which is zero for most messages.
    fn tail(&mut self, from: MachineIndex) -> Duration {
        if self.tail == 0 {
            return Duration::ZERO;
        }
        let counter = self.count(from);
        if !self.draws.chance("tail", "", counter, self.tail) {
            return Duration::ZERO;
        }
        MIN_TAIL_LATENCY + self.below("how late", counter, TAIL.saturating_sub(MIN_TAIL_LATENCY))
    }

    /// Decides whether a resuming process handles its timer before its buffered input.
    pub(super) fn is_timeout_first(&mut self, index: MachineIndex) -> bool {
        let counter = self.count(index);
        self.draws.chance("timeout first", "", counter, 500)
    }

    /// Samples the latency of stream data, for which packet loss adds a retransmission delay.
    pub(super) fn stream_latency(&mut self, from: MachineIndex) -> Duration {
        let latency = self.one_way(from);
        if self.loses(from) { latency + RESEND } else { latency }
    }

    /// Samples how many copies of a datagram arrive: 0, 1 or 2.
    pub(super) fn arrivals(&mut self, from: MachineIndex) -> u32 {
        if self.loses(from) {
            return 0;
        }
        let counter = self.count(from);
        if self.draws.chance("copy", "", counter, self.copies) { 2 } else { 1 }
    }

    /// Samples how long a machine retransmits before it abandons a stream. About half of the values
    /// outlast any partition.
    pub(super) fn stream_timeout(&mut self, from: MachineIndex) -> Duration {
        let counter = self.count(from);
        let (least, max) = if self.draws.chance("patience", "", counter, 500) {
            (Duration::from_millis(500), Duration::from_secs(8))
        } else {
            (Duration::from_secs(60), Duration::from_secs(300))
        };
        least + self.below("how patient", counter, max)
    }

    /// Samples the delay before stalled data is retransmitted over a restored link.
    pub(super) fn pause(&mut self, from: MachineIndex) -> Duration {
        let counter = self.count(from);
        self.below("pause", counter, Duration::from_secs(1))
    }

    /// Decides whether a killed process's stream closes gracefully or is reset.
    pub(super) fn ends_orderly(&mut self, from: MachineIndex) -> bool {
        let counter = self.count(from);
        self.draws.chance("ends orderly", "", counter, 500)
    }

    fn loses(&mut self, from: MachineIndex) -> bool {
        if self.loss == 0 {
            return false;
        }
        let counter = self.count(from);
        self.draws.chance("loss", "", counter, self.loss)
    }

    fn below(&self, what: &str, counter: u64, bound: Duration) -> Duration {
        let bound = u64::try_from(bound.as_nanos()).unwrap_or(u64::MAX);
        Duration::from_nanos(self.draws.below(what, "", counter, bound))
    }

    fn count(&mut self, from: MachineIndex) -> u64 {
        if self.drawn.len() <= from {
            self.drawn.resize(from + 1, 0);
        }
        let Some(drawn) = self.drawn.get_mut(from) else { return 0 };
        *drawn += 1;
        u64::try_from(from).unwrap_or(0) << 40 | *drawn
    }
}
