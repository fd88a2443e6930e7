//! Looking at events where they arise, for readers that are always there and need few of them.
//!
//! Each start is three events on every member. To keep them for a reader, wake it, and have it fetch them from another
//! processor's cache costs as much as all that such a reader does with them.

use std::{
    fmt::Debug,
    sync::{Arc, Mutex},
};

use super::events::Snapshot;
use crate::node::Event;

/// Chooses the events of one reader: see [`Events::through`](super::Events::through).
///
/// It runs on the driver's thread, so it must be quick, and never wait or panic: it is for Pogo's own crates. A
/// handle of the supervisor in it would keep that alive.
pub trait Sieve: Debug + Send + 'static {
    /// Is shown each snapshot that its reader gets, before the events that follow that.
    fn begin(&mut self, _snapshot: &Snapshot) {}

    /// Is shown events that came together, before it is asked about each.
    fn see(&mut self, _events: &[Event]) {}

    /// Whether the reader gets an event. Asked once of each, in order.
    fn passes(&mut self, event: &Event) -> bool;
}

/// It outlasts a subscription: its reader may lag, and begin anew.
pub(super) type SharedSieve = Arc<Mutex<dyn Sieve>>;
