//! State transfer: how a child's application state passes from one instance to the next (R9).
//!
//! All state goes through one shared record per child, `state/<id>`. The state machine has two
//! halves with different lifetimes. [`StoredState`] tracks the record, on every member.
//! [`InstanceState`] tracks what the local instance has read or written, and ends with it.
//!
//! The other modules connect them to the backend: `import` reads state before a start,
//! `checkpoint` writes it during a run, `export` writes it after a stop, and `absorb` delivers it
//! to an instance that is already running. `fencing` decides which instance may write.

mod absorb;
mod checkpoint;
mod export;
mod fencing;
mod import;
mod instance;
mod stored;

pub(super) use self::{instance::InstanceState, stored::StoredState};
