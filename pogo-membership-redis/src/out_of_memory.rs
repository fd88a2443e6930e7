//! Tracks whether Redis is out of memory. A full server keeps sessions alive but rejects new
//! records.

use std::sync::atomic::{AtomicBool, Ordering};

use pogo_core::{
    membership::{Event, Health},
    store::{FeedItem, Sender},
};

use crate::{LOG, error::FULL};

/// The server's last known out-of-memory state. Changes are emitted as health events.
#[derive(Debug)]
pub(crate) struct OomState {
    event_sender: Sender,
    is_full: AtomicBool,
}

impl OomState {
    pub(crate) const fn new(event_sender: Sender) -> Self {
        Self { event_sender, is_full: AtomicBool::new(false) }
    }

    /// Records that the server rejected a write because it is out of memory.
    pub(crate) fn set_full(&self) {
        if !self.is_full.swap(true, Ordering::AcqRel) {
            tracing::warn!(target: LOG, "{FULL}");
            self.emit(Health::Degraded { reason: FULL.to_owned() });
            self.event_sender.send(FeedItem::Event(Event::Full));
        }
    }

    /// Returns whether the server was last seen to be out of memory.
    pub(crate) fn is_full(&self) -> bool {
        self.is_full.load(Ordering::Acquire)
    }

    /// Records that the server accepts writes again.
    pub(crate) fn set_recovered(&self) {
        if self.is_full.swap(false, Ordering::AcqRel) {
            tracing::info!(target: LOG, "the server is no longer out of memory");
            self.emit(Health::Healthy);
        }
    }

    /// Clears the state without an event, because a reconnection has already reported `Healthy`.
    pub(crate) fn reset(&self) {
        self.is_full.store(false, Ordering::Release);
    }

    fn emit(&self, health: Health) {
        self.event_sender.send(FeedItem::Event(Event::Health(health)));
    }
}
