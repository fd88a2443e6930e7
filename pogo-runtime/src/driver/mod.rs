//! The driver, which owns the node, the backend session and all timers.
//!
//! This code runs on the thread `pogo-driver`, so a child cannot block it (R24). [`startup`] spawns that thread, and
//! [`event_loop`] is its main loop. [`process_abort`] has a thread of its own, which can outlive the driver.
//!
//! [`simulation`](super::simulation) reuses [`assembly`], [`dispatcher`], [`run_table`] and [`quorum_fences`] on its caller's thread.

pub(super) mod assembly;
mod direct_requests;
pub(super) mod dispatcher;
mod dropped_runs;
mod event_loop;
mod hosting;
mod monitoring;
mod observers;
pub(super) mod process_abort;
pub(super) mod quorum_fences;
pub(super) mod requirements;
pub(super) mod run_table;
pub(super) mod session;
mod signal_watchers;
pub(super) mod startup;
mod stuck_log;
#[cfg(test)]
mod tests;

pub(super) use self::monitoring::slow_failover;
