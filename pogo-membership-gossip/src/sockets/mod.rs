//! Sockets as an engine's network: UDP for probes, TCP for links, on one port.
//!
//! ```text
//!   driver <--inputs-- sockets <--- readers (one task a link)
//!          --outputs->         ---> writers (one task a link)
//! ```
//!
//! Everything that decides is in the engine; everything here is bounded: what waits to be written to
//! a link, what was read and not yet taken in, who has not proved yet to belong here.

mod accept;
mod bind;
mod knock;
mod moves;
mod network;
mod open;
#[cfg(test)]
mod tests;
mod ways;

pub(crate) use self::open::shared;
use crate::{config::GossipConfig, driver};

/// What makes two transports over sockets the same one.
pub(crate) type Settings = driver::Settings<GossipConfig>;
/// Transports over sockets, by their settings.
pub(crate) type Registry = driver::Registry<network::Sockets>;
/// A running transport over sockets.
pub(crate) type Transport = driver::Transport<network::Sockets>;
