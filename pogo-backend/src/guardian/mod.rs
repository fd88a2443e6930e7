//! The protocol of `failover=F` on a store (R50), as two pure state machines.
//!
//! A member's [`Holder`] pings one peer, whose [`Guardian`] answers. Each answer grants a short *hold* inside the lease. If the
//! pings end, the guardian waits until the hold has lapsed, and then expels the member. A member that gets no answer renews its
//! hold by raising a [counter in the store](pogo_core::membership::holds), which defeats the expulsion.
//!
//! `pogo-net` drives both over the call port, and the simulator over its own network.
//!
//! Only the crates of this workspace use this module. Any release may change it.

mod holder;
#[cfg(test)]
mod tests;

use std::time::Duration;

use pogo_core::{mutant::is_mutated, time::Timestamp};

pub use self::holder::{Holder, Requests, Write};

/// A member's request for a hold.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Ping {
    /// The guardian may expel the member unless the store has a higher counter.
    pub counter: u64,
    /// The guardian must not expel the member for this long after it has read the ping.
    pub wait: Duration,
}

/// The guardian's end of one stream. A broken stream is not an input, because it must not shorten the wait.
#[derive(Debug, Default)]
pub struct Guardian {
    counter: u64,
    due: Option<Timestamp>,
    has_expired: bool,
}

impl Guardian {
    /// Records a ping that was read at `now`. Returns whether it may be answered.
    pub fn on_ping(&mut self, now: Timestamp, ping: Ping) -> bool {
        if self.has_expired {
            return is_mutated("guardian answers after its expulsion");
        }

        self.counter = self.counter.max(ping.counter);
        self.due = self.due.max(Some(now + ping.wait));
        true
    }

    /// Returns when to call [`expire`](Self::expire). It is `None` before the first ping, and after the expiry.
    pub const fn due(&self) -> Option<Timestamp> {
        self.due
    }

    /// Ends the stream for good if every ping's wait has passed. Returns the counter for the one request to expel the member.
    pub fn expire(&mut self, now: Timestamp) -> Option<u64> {
        self.due.take_if(|due| *due <= now)?;
        self.has_expired = true;
        Some(self.counter)
    }
}

/// Returns whether a guardian may rely on the store's counters, given the time since the last store error of its session.
///
/// After an error, another server may have taken over and lost a counter. Within one `ttl`, the member has either noticed that
/// or lost its lease.
pub fn trusts_counters(since_store_error: Option<Duration>, ttl: Duration) -> bool {
    since_store_error.is_none_or(|elapsed| elapsed >= ttl)
        || is_mutated("guardian ignores store errors")
}
