//! Implementation of the `pogo` binary: its commands, built-in child kinds and run measurements.
//!
//! This library is internal. To embed Pogo in a program, depend on the `pogo` crate.

// Only docs.rs hides the internals, so that `cargo doc` and the semver check still cover them.

#[cfg_attr(docsrs, doc(hidden))]
pub use pogo_http::clock;

#[cfg_attr(docsrs, doc(hidden))]
pub mod agent;
#[cfg_attr(docsrs, doc(hidden))]
pub mod client;
#[cfg_attr(docsrs, doc(hidden))]
pub mod completions;
#[cfg_attr(docsrs, doc(hidden))]
pub mod demo_services;
#[cfg_attr(docsrs, doc(hidden))]
pub mod epoch;
mod help;
mod interrupts;
#[cfg_attr(docsrs, doc(hidden))]
pub mod keygen;
#[cfg_attr(docsrs, doc(hidden))]
pub mod kinds;
mod lab;
mod log_backlog;
#[cfg_attr(docsrs, doc(hidden))]
pub mod program;
#[cfg_attr(docsrs, doc(hidden))]
pub mod run_log;
#[cfg_attr(docsrs, doc(hidden))]
pub mod run_tracker;
mod schema;
#[cfg_attr(docsrs, doc(hidden))]
pub mod text;
#[cfg_attr(docsrs, doc(hidden))]
pub mod verdict;

#[cfg(feature = "sim")]
#[cfg_attr(docsrs, doc(hidden))]
pub use self::lab::sim;
#[cfg_attr(docsrs, doc(hidden))]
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
