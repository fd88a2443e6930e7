//! The core of Pogo: the interface of membership backends, placement, and the sans-IO node.
//!
//! `pogo-runtime` drives the node with tokio. `pogo-backend` has the code that the backends share.

#![cfg_attr(docsrs, feature(doc_cfg))]

pub mod capacity;
pub mod codec;
pub mod entity_format;
pub mod fuzz;
#[cfg(feature = "runtime")]
pub mod histogram;
mod history;
pub mod id;
mod id_string;
pub mod invisible;
pub mod json;
pub mod membership;
pub mod mutant;
pub mod node;
mod packed;
pub mod placement;
pub mod random;
pub mod record;
pub mod shard;
pub mod shell;
pub mod spec;
pub mod stored;
pub mod time;
