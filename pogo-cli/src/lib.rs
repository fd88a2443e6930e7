//! Implementation of the `pogo` binary: its commands, built-in child kinds and run measurements.
//!
//! This library is internal, and exports only what the binary and its tests use. To embed Pogo in a program, depend on
//! the `pogo` crate.

pub mod demo_services;
pub mod kinds;
pub mod program;
pub mod text;

mod agent;
mod client;
mod completions;
mod epoch;
mod help;
mod init;
mod interrupts;
mod keygen;
mod lab;
mod log_backlog;
mod run_log;
#[cfg_attr(
    not(feature = "bench"),
    expect(dead_code, reason = "only the benchmarks read some results")
)]
mod run_tracker;
mod schema;
mod verdict;
