//! Counters for network traffic and rejected input.

use std::sync::{Mutex, PoisonError};

use pogo_core::{codec::Refusal, histogram::Histogram};

/// Network statistics since the transport started.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Traffic {
    /// Bytes sent in datagrams and streams, without the headers of UDP and TCP.
    pub bytes_sent: u64,
    /// Bytes received in datagrams and streams, without the headers of UDP and TCP.
    pub bytes_received: u64,
    /// Datagrams sent.
    pub datagrams_sent: u64,
    /// Datagrams not sent because the OS rejected them or they were too large.
    pub datagrams_unsent: u64,
    /// Datagrams received, refused ones included.
    pub datagrams_received: u64,
    /// Received datagrams that were dropped as invalid.
    pub refused_datagrams: Refusals,
    /// Connections closed because of invalid input, during or after the handshake.
    pub refused_streams: Refusals,
    /// Connections that timed out before authenticating.
    pub late_handshakes: u64,
    /// Unauthenticated connections evicted to admit newer ones.
    pub crowded_out: u64,
    /// Peer connections closed because their send queue overflowed.
    pub overflows: u64,
    /// Peer connections that are currently open.
    pub links: u64,
    /// Time from suspecting a peer to declaring it failed. Zero if its exit was detected directly.
    pub detections: Histogram,
}

/// Counts of rejected input, by reason.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Refusals {
    /// The input was truncated.
    pub truncated: u64,
    /// The input exceeded the size limit.
    pub oversized: u64,
    /// The input was not in Pogo's protocol.
    pub foreign: u64,
    /// The sender used an unsupported protocol version.
    pub version: u64,
    /// The sender used a different key.
    pub key: u64,
    /// Authentication failed: the input was altered, replayed or from another cluster.
    pub seal: u64,
    /// The input was authentic but could not be decoded.
    pub malformed: u64,
}

impl Refusals {
    /// Increments the counter for `refusal`.
    pub const fn count(&mut self, refusal: Refusal) {
        let count = match refusal {
            Refusal::Truncated => &mut self.truncated,
            Refusal::Oversized => &mut self.oversized,
            Refusal::Foreign => &mut self.foreign,
            Refusal::Version(_) => &mut self.version,
            Refusal::Key => &mut self.key,
            Refusal::Seal => &mut self.seal,
            Refusal::Malformed => &mut self.malformed,
        };
        *count += 1;
    }

    /// Returns the sum of all counters.
    pub const fn total(&self) -> u64 {
        let Self { truncated, oversized, foreign, version, key, seal, malformed } = *self;
        truncated + oversized + foreign + version + key + seal + malformed
    }
}

/// Traffic counters shared by all tasks of a transport.
#[derive(Debug, Default)]
pub struct Counters(Mutex<Traffic>);

impl Counters {
    /// Updates the counters under the lock.
    pub fn note(&self, note: impl FnOnce(&mut Traffic)) {
        note(&mut self.0.lock().unwrap_or_else(PoisonError::into_inner));
    }

    /// Returns a snapshot of the counters.
    pub fn read(&self) -> Traffic {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }
}
