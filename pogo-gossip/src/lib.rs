//! The engine of gossip: who is there, and the records that all of them share.
//!
//! Each process has one [`engine::Engine`] per cluster, whatever number of supervisors it has. The
//! engine finds the other processes (SWIM with Lifeguard), keeps the shared records of all of them
//! in step, and passes on the owned records of each. It is sans-IO: messages and time go in,
//! messages and deadlines come out. So a backend puts a transport around it, and the simulator runs
//! it as it is.
//!
//! With the feature `runtime` there is also what such a backend needs around an engine, whatever carries
//! its messages: the thread that drives it, its links, and the records on a disk.
//!
//! A *peer* is one engine as the others see it; a *member* is one supervisor, which lives at a
//! peer. A peer that dies takes its members with it.

mod blocks;
#[cfg(feature = "runtime")]
pub mod data;
#[cfg(feature = "runtime")]
pub mod driver;
pub mod engine;
pub mod message;
pub mod owned;
pub mod peer;
pub mod shared;
pub mod swim;
pub mod timing;

#[cfg(feature = "runtime")]
pub use pogo_core::backend::key;
pub use pogo_core::codec;

/// The `tracing` target of all that gossip logs: the engine, and what carries its messages.
pub const LOG: &str = "pogo::gossip";
