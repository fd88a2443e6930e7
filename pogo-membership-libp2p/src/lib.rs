//! The libp2p backend, for clusters that span networks without an external store.
//!
//! `design/backends.md` in the repository explains how it works.
//!
//! Peers are identified by public keys, discover each other through any member or by mDNS, and can
//! connect through NAT. Configure the backend with a `libp2p://` URL (see [`Libp2pOnly`]), or with
//! [`Libp2pConfig`] and [`Libp2pMembership`].
//!
//! libp2p provides transport, identity and discovery. Membership and replication are handled by the
//! `pogo-gossip` engine, which runs over libp2p streams.

mod address;
mod allow_list;
mod config;
#[doc(hidden)]
pub mod fuzz;
mod identity;
pub mod key;
mod membership;
mod node;
mod url;
mod wire;

#[doc(inline)]
pub use pogo_backend::key::KeyRing;
#[doc(inline)]
pub use pogo_gossip::{
    driver::{Refusals, Traffic},
    engine::Form,
    timing::Timing,
};

/// The `tracing` target of this crate. The engine logs under `pogo::gossip`.
const LOG: &str = "pogo::libp2p";

pub use self::{
    address::AddressError,
    allow_list::{AllowError, AllowList},
    config::{ConfigError, Libp2pConfig},
    identity::{Identity, NoIdentity},
    membership::{Endpoint, Libp2pMembership, endpoints},
    url::Libp2pOnly,
};
