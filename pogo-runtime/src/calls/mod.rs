//! Request-response calls to children on any member.
//!
//! The rules are in `design/algorithm/calls.md`.
//!
//! Each run has a [mailbox](super::child::mailbox) that the child reads at its own pace. A local caller queues a typed
//! value. A remote caller sends JSON over a connection that is separate from membership traffic.
//! The router finds the child in the local copy of the cluster state, so no lookup request is
//! needed.
//!
//! Delivery is at most once. A request is retried with the child's next run only if it is certain
//! that no run has read it (R29).
//!
//! The [`router`] runs in the caller's task, and the connections run on the children's runtime. Timeouts have their own
//! thread, in [`timer`]. The driver thread only passes events to the router, reads its counters, and opens and closes the
//! [`listener`].

mod counter;
pub(super) mod directory;
pub(super) mod error;
mod frame_writer;
pub(super) mod fuzz;
pub(super) mod homes;
mod inbound;
pub(super) mod listener;
pub(super) mod local_runs;
mod outbound;
pub(super) mod raw_streams;
pub(super) mod request;
pub(super) mod router;
#[cfg(test)]
mod tests;
pub(super) mod timer;
mod wire;
