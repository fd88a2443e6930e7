//! Pogo's membership over Redis and Valkey: `redis://HOST:6379/CLUSTER`.
//!
//! A member is an entry of a hash with a deadline in the server's time, which scripts move on and look at; what
//! it reports stands beside it as a log of changes; what outlives members are fields of another hash, written by
//! compare-and-set; a claim is a field that is created once. A stream with dense numbers tells what happens. See
//! `keys.rs` for the layout, `life.rs` for what happens when the server loses data, and `link.rs` for how a
//! connection breaks and comes back.

mod answer;
mod claims;
mod config;
mod connect;
mod error;
mod feed;
mod joining;
mod keys;
mod lease;
mod life;
mod link;
mod membership;
mod place;
mod presence;
mod records;
mod room;
mod scripts;
mod server;
mod session;
mod snapshot;
mod url;

pub use self::{
    config::{RedisConfig, RedisConfigError},
    life::Epoch,
    membership::RedisMembership,
    place::Servers,
    server::ServerTraffic,
    url::RedisOnly,
};

pub use pogo_core::{
    backend::{Tls, key},
    store::EpochError,
};
pub use pogo_net::calls::{CallsConfig, CallsConfigError};

/// The backend's name for people.
const NAME: &str = "redis";
/// Under which its lines of the log stand, whatever module writes them.
const LOG: &str = "pogo::redis";
