//! The core of Pogo: shared types, placement, the sans-IO node, and the tokio supervisor.

#![cfg_attr(docsrs, feature(doc_cfg))]

#[cfg(feature = "runtime")]
pub mod backend;
pub mod capacity;
pub mod codec;
#[cfg(feature = "runtime")]
pub mod fuzz;
pub mod guardian;
mod history;
#[cfg(feature = "runtime")]
mod host;
pub mod id;
mod id_string;
pub mod invisible;
pub mod json;
pub mod membership;
pub mod memory;
pub mod mutant;
pub mod node;
mod packed;
pub mod placement;
pub mod random;
pub mod record;
#[cfg(feature = "runtime")]
pub mod runtime;
pub mod shard;
pub mod shell;
pub mod spec;
pub mod store;
pub mod time;

/// The `tracing` target of all log messages from this crate.
const LOG: &str = "pogo::supervisor";
/// The `tracing` target for the progress of a slow join, which the agent shows by default.
#[cfg(feature = "runtime")]
const JOIN_LOG: &str = "pogo::supervisor::join";
