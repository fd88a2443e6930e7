//! Clocks and a channel that know nothing about supervisors.
//!
//! Any thread may use them.

pub(super) mod clock;
pub(super) mod fifo_watch;
#[cfg(test)]
pub(super) mod manual_clock;
