//! Clocks, a channel and queues that do not depend on the rest of the runtime.
//!
//! Any thread may use them.

pub(super) mod clock;
pub(super) mod detached_log;
pub(super) mod fifo_watch;
#[cfg(test)]
pub(super) mod manual_clock;
pub(super) mod paused_clock;
pub(super) mod seeded_select;
pub(super) mod short_queue;
