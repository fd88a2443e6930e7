//! Pogo's gossip engine: cluster membership and record replication.
//!
//! This crate is the shared implementation of the gossip and libp2p backends. Applications use it
//! through `pogo::gossip` or `pogo::libp2p`, and need only [`timing::Timing`] from here. Any
//! release may change the other modules.
//!
//! A process runs one engine per cluster, shared by all its supervisors. The engine tracks the
//! other processes (SWIM with Lifeguard) and replicates records. It is sans-IO: messages and time
//! go in, and messages and deadlines come out, so the simulator runs it unchanged. The `runtime`
//! feature adds the driver thread, connection handling and on-disk persistence.
//!
//! # Terms
//!
//! * A *peer* is one engine. A *link* is a connection between two peers.
//! * A *member* is one supervisor, hosted on a peer. If a peer fails, so do its members.
//! * *Owned records* are written by one peer and disappear with it.
//! * *Shared records* can be written by any peer and outlive their writer.

#![cfg_attr(docsrs, feature(doc_cfg))]

mod block_alloc;
#[cfg(feature = "runtime")]
pub mod driver;
pub mod engine;
pub mod message;
pub mod owned_records;
pub mod peer;
#[cfg(feature = "runtime")]
pub mod persistence;
mod request_id;
pub mod shared_records;
pub mod swim;
pub mod timing;
mod voter_list;

/// The `tracing` target of the gossip engine and its transports.
pub const LOG: &str = "pogo::gossip";
