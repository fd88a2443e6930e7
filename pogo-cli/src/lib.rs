//! Implementation of the `pogo` binary: its commands, built-in child kinds and run measurements.

pub use pogo_http::clock;

pub mod agent;
pub mod bench;
pub mod client;
pub mod completions;
pub mod demo;
pub mod epoch;
pub mod fleet;
mod interrupts;
pub mod keygen;
pub mod kinds;
pub mod ledger;
pub mod program;
pub mod services;
pub mod sim;
pub mod spans;
pub mod text;
pub mod verdict;
