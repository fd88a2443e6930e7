//! [`Supervisor`](supervisor::Supervisor), the application's handle. [`operations`](super::operations) adds the methods
//! for lists, snapshots and other operations of several steps.
//!
//! This code runs in the caller's task, on any thread, and sends [commands](super::messages::command) to the driver. The
//! closures that it passes to `read` run on the driver thread.

// Rustdoc shows the groups of methods in the order of their modules. Blank lines keep rustfmt from sorting them.
pub(super) mod leaving;

mod children;

pub(super) mod child_ref;

pub(super) mod lookup;

mod listing;

pub(super) mod members;

mod monitoring;

mod absence;
pub(super) mod access;
pub(super) mod batch;
pub(super) mod calls;
pub(super) mod declared;
pub(super) mod directory;
pub(super) mod entity_support;
pub(super) mod events;
pub(super) mod process_exit;
pub(super) mod rows;
pub(super) mod signals;
pub(super) mod start_state;
pub(super) mod stop_signal;
pub(super) mod supervisor;
