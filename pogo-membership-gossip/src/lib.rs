//! The gossip backend, which needs no external service.
//!
//! `design/backends.md` in the repository explains how it works.
//!
//! Members connect directly over UDP and TCP, with traffic encrypted under a pre-shared key.
//! Configure the backend with a `gossip://` URL (see [`GossipOnly`]), or with [`GossipConfig`] and
//! [`GossipMembership`].
//!
//! This crate provides the sockets and configuration. The protocol is implemented in `pogo-gossip`.

mod address;
mod config;
#[doc(hidden)]
pub mod fuzz;
mod membership;
mod sockets;
mod url;
mod wire;

#[doc(inline)]
pub use pogo_backend::{NoHostPort, key};
use pogo_gossip::{LOG, driver, engine, message, peer, swim};
#[doc(inline)]
pub use pogo_gossip::{
    driver::{Refusals, Traffic},
    engine::Form,
    timing,
};

pub use self::{
    config::{ConfigError, GossipConfig},
    membership::{Endpoint, GossipMembership, endpoints},
    url::GossipOnly,
};
