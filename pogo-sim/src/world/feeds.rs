//! The feeds of a hub: when each is read, and when the hub's own deadline comes.

use std::ops::RangeBounds;

use pogo_core::id::MemberName;

use super::{
    World,
    agenda::{Happening, Process},
    backend::{Backend, HubBackend},
};

impl World {
    /// Gives a node its events that are due. Whatever else has fallen due in the backend happens
    /// with that.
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

    /// Schedules the delivery of what the backend has for each member, and its own deadline, where
    /// something has happened to it.
    ///
    /// Nobody in the cluster means nobody to tell: the deadline waits until somebody joins.
    pub(super) fn watch_feeds(&mut self) {
        if !self.hub().is_some_and(HubBackend::take_changed) {
            return;
        }
        let has_reader = self.watch_feeds_of(..);
        let now = self.now;
        if has_reader && let Some(due) = self.hub().and_then(|hub| hub.new_deadline(now)) {
            self.agenda.add(due, Happening::HubTimeout);
        }
    }

    /// Schedules the delivery of what the backend has for these members; answers whether one reads.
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
                self.agenda.add(due, Happening::Deliver(process));
            }
        }
        has_reader
    }

    /// The hub does what has fallen due, whether or not anybody reads.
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
