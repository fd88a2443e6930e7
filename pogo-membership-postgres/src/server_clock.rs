//! Decides how far a member may trust the server's clock when it expires the lease of another (R16).
//!
//! A lease that was renewed before a forward step of the clock looks older than it is. Each reading of the server's clock,
//! plus the monotonic time since, predicts the server's time without later steps. The earliest prediction from one lease
//! period of readings is therefore safe for every lease.

use std::{collections::VecDeque, time::Duration};

use tokio::time::Instant;

use crate::values::millis;

/// Recent readings of one server's clock, without a gap.
#[derive(Debug)]
pub(crate) struct ServerClock {
    /// A longer time between two readings may be an outage, in which no member could renew.
    longest_gap: Duration,
    server: String,
    readings: VecDeque<Reading>,
}

#[derive(Debug, Clone, Copy)]
pub(crate) struct Reading {
    /// The server's Unix time in milliseconds.
    pub(crate) time_ms: i64,
    pub(crate) received: Instant,
}

/// The limits within which a member may expire leases.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Trust {
    /// How long the server has been reachable.
    pub(crate) steady: Duration,
    /// The server's time is at least this, unless its clock has stepped back.
    pub(crate) time_ms: Option<i64>,
}

impl ServerClock {
    pub(crate) const fn new(longest_gap: Duration) -> Self {
        Self { longest_gap, server: String::new(), readings: VecDeque::new() }
    }

    pub(crate) fn trust(&mut self, server: &str, now: Instant) -> Trust {
        self.restart_after_gap(server, now);

        let predict = |reading: &Reading| reading.time_ms + millis(now - reading.received);
        Trust {
            steady: self.readings.front().map_or_default(|oldest| now - oldest.received),
            time_ms: self.readings.iter().map(predict).min(),
        }
    }

    /// Adds a reading, and keeps enough older ones to cover `longest_ttl`.
    pub(crate) fn note(&mut self, server: &str, reading: Reading, longest_ttl: Duration) {
        self.restart_after_gap(server, reading.received);
        self.readings.push_back(reading);

        let covers_ttl = |older: &Reading| reading.received - older.received >= longest_ttl;
        while self.readings.get(1).is_some_and(covers_ttl) {
            self.readings.pop_front();
        }
    }

    fn restart_after_gap(&mut self, server: &str, now: Instant) {
        let has_gap =
            self.readings.back().is_some_and(|latest| now - latest.received > self.longest_gap);
        if has_gap || server != self.server {
            self.readings.clear();
            server.clone_into(&mut self.server);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);
    const TTL: Duration = Duration::from_secs(4);

    /// Reads the given times, one each second. Returns the clock and the instant of the last reading.
    fn after(times_ms: &[i64]) -> (ServerClock, Instant) {
        let mut clock = ServerClock::new(SECOND * 2);
        let mut received = Instant::now();
        for &time_ms in times_ms {
            received += SECOND;
            clock.note("a", Reading { time_ms, received }, TTL);
        }
        (clock, received)
    }

    #[test]
    fn forward_step_of_any_size_is_ignored_for_one_lease_period() {
        for step in [1, 7_200_000] {
            let times = [0, 1_000 + step, 2_000 + step, 3_000 + step, 4_000 + step, 5_000 + step];
            let (mut clock, now) = after(&times[..5]);
            assert_eq!(clock.trust("a", now), Trust { steady: TTL, time_ms: Some(4_000) });
            let (mut clock, now) = after(&times);
            assert_eq!(clock.trust("a", now), Trust { steady: TTL, time_ms: Some(5_000 + step) });
        }
    }

    #[test]
    fn outage_or_another_server_ends_the_trust() {
        for (server, silence) in [("a", SECOND * 3), ("b", Duration::ZERO)] {
            let (mut clock, now) = after(&[0, 1_000, 2_000]);
            assert_eq!(clock.trust(server, now + silence), Trust::default());
        }
    }
}
