//! Publishes the node's events and the status of watched children to their subscribers (R27).

use std::collections::BTreeMap;

use pogo_core::{
    id::ChildId,
    node::{ChildInfo, Event, Inspect, Listing},
};

use crate::{
    messages::events::{
        Snapshot, Subscription,
        filter::SharedFilter,
        queue::{Writer, lock},
    },
    primitives::fifo_watch,
};

/// The driver's registry of event subscribers and child watches.
#[derive(Debug)]
pub(crate) struct Observers {
    events: Writer,
    watches: BTreeMap<ChildId, fifo_watch::Sender<Option<ChildInfo>>>,
    /// The number of watches at which those without receivers are removed.
    sweep_at: usize,
}

impl Observers {
    pub(super) fn new() -> Self {
        Self { events: Writer::default(), watches: BTreeMap::new(), sweep_at: 64 }
    }

    pub(super) fn publish(&mut self, event: Event, node: Inspect<'_>) {
        if let Event::Child(child) = &event {
            self.set(&child.id, Some(child));
        } else if let Event::ChildGone { id } = &event {
            self.set(id, None);
        }

        if self.events.push(event) {
            self.flush(node);
        }
    }

    /// Sends buffered events to the subscribers.
    pub(crate) fn flush(&mut self, node: Inspect<'_>) {
        self.events.send(node.known());
    }

    pub(super) fn subscribe(
        &mut self,
        filter: Option<SharedFilter>,
        node: Inspect<'_>,
    ) -> Subscription {
        // The snapshot already reflects the buffered events, so the new reader must begin after them.
        self.flush(node);

        let snapshot = Snapshot {
            members: node.members(),
            children: node.children(Listing::Global),
            health: node.health().clone(),
        };

        if let Some(filter) = &filter {
            lock(filter).begin(&snapshot);
        }

        Subscription { snapshot, events: self.events.reader(filter) }
    }

    pub(super) fn watch(
        &mut self,
        id: ChildId,
        node: Inspect<'_>,
    ) -> fifo_watch::Receiver<Option<ChildInfo>> {
        // The threshold grows with the remaining watches, so that a call takes amortized constant time.
        if self.watches.len() >= self.sweep_at {
            self.watches.retain(|_, values| !values.is_closed());
            self.sweep_at = 64 + 2 * self.watches.len();
        }

        let current = node.child(&id);
        self.watches.entry(id).or_insert_with(|| fifo_watch::Sender::new(current)).subscribe()
    }

    fn set(&self, id: &ChildId, value: Option<&ChildInfo>) {
        if let Some(values) = self.watches.get(id) {
            values.send_if_modified(|known| {
                let changed = known.as_ref() != value;
                if changed {
                    *known = value.cloned();
                }
                changed
            });
        }
    }
}
