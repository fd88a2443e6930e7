//! Observes the node and the runs from the driver thread, to collect metrics and to write the log.

pub(super) mod collector;
pub(super) mod freezes;
mod missing_members;
pub(super) mod problem_log;
mod returning_children;
pub(crate) mod slow_failover;
pub(super) mod story;
pub(super) mod wait_log;
pub(super) mod watchdog;
