//! Event filters that run on the driver thread, for permanent subscribers that need few events.
//!
//! Each child start produces three events on every member. Queuing them and waking a subscriber on
//! another core costs as much as processing them.

use std::{
    fmt::Debug,
    sync::{Arc, Mutex},
};

use pogo_core::node::Event;

use super::Snapshot;

/// Selects the events for one subscriber. See [`filter_events`](crate::internal::filter_events).
///
/// For use by Pogo's own crates. A filter runs on the driver thread, so it must be fast and must
/// not block or panic. Storing a supervisor handle in it would keep the supervisor alive.
pub trait EventFilter: Debug + Send + 'static {
    /// Called with each snapshot, before the events that follow it.
    fn begin(&mut self, _snapshot: &Snapshot) {}

    /// Called with each batch of events, before they are filtered.
    fn see(&mut self, _events: &[Event]) {}

    /// Returns whether to deliver an event. Called once per event, in order.
    fn passes(&mut self, event: &Event) -> bool;
}

/// A shared filter, reused when a lagging reader resubscribes.
pub(crate) type SharedFilter = Arc<Mutex<dyn EventFilter>>;
