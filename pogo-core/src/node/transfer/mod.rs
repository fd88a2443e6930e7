//! State transfer: how a child's application state passes from one instance to the next (R9).
//!
//! All state goes through one shared record per child, `state/<id>`. The state machine has two
//! halves with different lifetimes. [`StoredState`] tracks the record, on every member.
//! [`InstanceState`] tracks what the local instance has read or written, and ends with it.
//!
//! The other modules connect them to the backend: `import` reads state before a start,
//! `checkpoint` writes it during a run, `export` writes it after a stop, and `merge_from_duplicate`
//! delivers it to an instance that is already running. `fencing` decides which instance may write.
//! `idle` leaves the state in the backend until the child is called again.

mod checkpoint;
mod export;
mod fencing;
mod idle;
mod import;
mod instance_state;
mod merge_from_duplicate;
mod stored_state;

pub(super) use self::{instance_state::InstanceState, stored_state::StoredState};
