//! Schedules event delivery and timers for the in-memory backend.

use std::ops::RangeBounds;

use pogo_core::id::MemberName;

use super::{
    World,
    backend::{Backend, HubBackend},
    events::{Process, SimEvent},
};

impl World {
    /// Advances the backend and delivers all due events to a node.
    pub(super) fn deliver(&mut self, process: &Process) {
        let now = self.now;
        if let Some(up) = self.current(process) {
            up.delivers_at = None;
        }
        while let Some(session) = self.current(process).and_then(|up| up.session) {
            let Some(event) = self.hub().and_then(|hub| hub.poll_event(now, session)) else {
                break;
            };
            self.take_event(&process.host, event);
        }
        self.watch_feeds_of(&process.host..=&process.host);
    }

    /// Schedules event deliveries and the backend's timer if the backend has changed.
    ///
    /// The timer is not scheduled while no member has a session.
    pub(super) fn watch_feeds(&mut self) {
        if !self.hub().is_some_and(HubBackend::take_changed) {
            return;
        }
        let has_reader = self.watch_feeds_of(..);
        let now = self.now;
        if has_reader && let Some(due) = self.hub().and_then(|hub| hub.new_deadline(now)) {
            self.queue.add(due, SimEvent::HubTimeout);
        }
    }

    /// Schedules event deliveries for these members. Returns whether any of them has a session.
    pub(super) fn watch_feeds_of(&mut self, names: impl RangeBounds<MemberName>) -> bool {
        let Backend::Hub(hub) = &self.backend else { return false };
        let mut has_reader = false;
        for (name, host) in self.hosts.range_mut(names) {
            let Some(up) = &mut host.up else { continue };
            let Some(session) = up.session else { continue };
            has_reader = true;
            let due = hub.next_event_at(session).map(|due| due.max(self.now));
            if let Some(due) = due.filter(|due| up.delivers_at.is_none_or(|at| *due < at)) {
                up.delivers_at = Some(due);
                let process = Process { host: name.clone(), start: host.starts };
                self.queue.add(due, SimEvent::Deliver(process));
            }
        }
        has_reader
    }

    /// Fires the in-memory backend's timer.
    pub(super) fn hub_timeout(&mut self) {
        let now = self.now;
        if let Some(hub) = self.hub() {
            hub.wake(now);
        }
    }

    fn hub(&mut self) -> Option<&mut HubBackend> {
        match &mut self.backend {
            Backend::Hub(hub) => Some(hub),
            Backend::Gossip(_) | Backend::Store(_) => None,
        }
    }
}
