//! Pogo's membership over etcd: `etcd://HOST1,HOST2:2379/CLUSTER`.
//!
//! A member is a leased key; what it reports stands under the same lease, as a log of changes; what
//! outlives members are plain keys, written by compare-and-set; a claim is a leased key that is
//! created once, and its create revision the fencing token. One watch over the scope's keys
//! tells what happens. See `keys.rs` for the layout, `life.rs` for what happens when the store loses
//! data, and `link.rs` for how a connection breaks and comes back.

mod claims;
mod config;
mod connect;
mod early_ends;
mod error;
mod feed;
mod joining;
mod keys;
mod lease;
mod life;
mod link;
mod membership;
mod naming;
mod owned;
mod presence;
mod records;
mod session;
mod snapshot;
mod url;

pub use self::{
    config::{EtcdConfig, EtcdConfigError},
    life::Epoch,
    membership::EtcdMembership,
    url::EtcdOnly,
};

pub use pogo_core::{
    backend::{Tls, key},
    store::EpochError,
};
pub use pogo_net::calls::{CallsConfig, CallsConfigError};

/// The backend's name for people.
const NAME: &str = "etcd";
/// Under which its lines of the log stand, whatever module writes them.
const LOG: &str = "pogo::etcd";
