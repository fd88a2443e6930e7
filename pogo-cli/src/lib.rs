//! Implementation of the `pogo` binary: its commands, built-in child kinds and run measurements.

pub use pogo_http::clock;

pub mod agent;
pub mod client;
pub mod completions;
pub mod demo_services;
pub mod epoch;
mod help;
mod interrupts;
pub mod keygen;
pub mod kinds;
mod lab;
mod log_backlog;
pub mod program;
pub mod run_log;
pub mod run_tracker;
mod schema;
pub mod text;
pub mod verdict;

#[cfg(feature = "sim")]
pub use self::lab::sim;
pub use self::lab::{bench, demo, local_cluster};

// Module paths from 0.1.0.

#[doc(hidden)]
pub use self::run_log as spans;

#[doc(hidden)]
pub use self::run_tracker as ledger;

#[doc(hidden)]
pub use self::local_cluster as fleet;

#[doc(hidden)]
pub use self::demo_services as services;
