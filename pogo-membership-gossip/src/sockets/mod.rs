//! The engine's socket transport: UDP for probes and TCP for peer connections (links), on one port.
//!
//! ```text
//!   driver <--inputs-- sockets <--- readers (one task per link)
//!          --outputs->         ---> writers (one task per link)
//! ```
//!
//! All protocol decisions are made in the engine. This layer bounds its send queues, its receive
//! buffers and the number of unauthenticated connections.

mod address_watcher;
mod bind;
mod call_streams;
mod closed_port_probe;
mod connections;
mod lifelines;
mod network;
mod startup;
#[cfg(test)]
mod tests;

pub(crate) use self::startup::shared;
use crate::{config::GossipConfig, driver};

/// The settings that identify a socket transport.
pub(crate) type Settings = driver::Settings<GossipConfig>;
/// Transports over sockets, by their settings.
pub(crate) type Registry = driver::Registry<network::Sockets>;
/// A running transport over sockets.
pub(crate) type Transport = driver::Transport<network::Sockets>;
