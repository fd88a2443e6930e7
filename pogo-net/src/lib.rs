//! Encrypted connections and local address selection for Pogo's backends.
//!
//! The gossip backend uses this transport for all its traffic. Store-based backends use it for
//! direct [`calls`] between members. A custom backend needs only that module. The others serve
//! Pogo's own crates, and any release may change them.

#![cfg_attr(docsrs, feature(doc_cfg))]

pub mod accept;
pub mod calls;
pub mod local_address;
pub mod local_user;
pub mod parameter;
pub mod private_address;
pub mod proof;
mod silence;
pub mod stream;
mod sys;
mod throttle;
#[cfg(feature = "tls")]
pub mod tls;
pub mod wire;

/// The `tracing` target of the transport. Calls over a store log under `pogo::calls`.
const LOG: &str = "pogo::net";
