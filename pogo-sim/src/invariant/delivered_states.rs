//! Tracks which entries of each state record have reached each process. No fault excuses a process that ignores them.

use std::collections::BTreeMap;

use pogo_core::{
    id::{BootId, ChildId},
    record::Stamp,
    time::Timestamp,
};

use crate::{
    observed_state::Picture,
    trace_event::Fact,
    transfer::{StateEntry, Transfer, TransferKind},
};

/// An entry that has reached a process.
#[derive(Debug, Clone, Copy)]
pub(super) struct Delivered {
    pub(super) arrived: Timestamp,
    /// The number of the entry's state, if it has one.
    pub(super) state: Option<u64>,
    /// `None` if the backend has written the entry itself, as a gossip replica does after a merge.
    pub(super) write: Option<Write>,
}

/// The first request to store an entry.
#[derive(Debug, Clone, Copy)]
pub(super) struct Write {
    pub(super) by: BootId,
    pub(super) at: Timestamp,
    state: Option<u64>,
}

#[derive(Debug, Default)]
pub(super) struct DeliveredStates {
    writes: BTreeMap<(ChildId, Stamp), Write>,
    received: BTreeMap<BootId, BTreeMap<ChildId, BTreeMap<Stamp, Delivered>>>,
}

impl DeliveredStates {
    /// Forgets what a process has received when it begins a snapshot, because the backend may have lost those entries.
    pub(super) fn on_fact(&mut self, fact: &Fact, picture: &Picture) {
        if let Fact::SnapshotBegan { host } = fact
            && let Some(host) = picture.hosts.get(host)
        {
            self.received.remove(&host.boot);
        }
    }

    pub(super) fn on_transfer(&mut self, now: Timestamp, transfer: &Transfer) {
        match transfer.kind {
            TransferKind::StateSent(StateEntry { stamp, state }) => {
                let write = Write { by: transfer.process, at: now, state };
                self.writes.entry((transfer.child.clone(), stamp)).or_insert(write);
            }
            TransferKind::StateReceived(entry) => self.receive(now, transfer, entry),
            TransferKind::StateRead(Some(found)) => {
                // A process that has only the summary of a newer entry cannot inherit it.
                self.entries(transfer).retain(|stamp, _| *stamp <= found.stamp);
                self.receive(now, transfer, found);
            }
            TransferKind::StateRead(None) => self.entries(transfer).clear(),
            TransferKind::ReportSent { .. } | TransferKind::ReportReceived { .. } => {}
        }
    }

    /// Iterates over the entries that have reached `process`, beginning with the one that its backend has kept.
    pub(super) fn newest_first(
        &self,
        process: BootId,
        child: &ChildId,
    ) -> impl Iterator<Item = &Delivered> {
        let entries = self.received.get(&process).and_then(|children| children.get(child));

        entries.into_iter().flat_map(BTreeMap::values).rev()
    }

    fn receive(&mut self, now: Timestamp, transfer: &Transfer, entry: StateEntry) {
        let write = self.writes.get(&(transfer.child.clone(), entry.stamp)).copied();
        let state = entry.state.or_else(|| write?.state);

        self.entries(transfer).entry(entry.stamp).or_insert(Delivered {
            arrived: now,
            state,
            write,
        });
    }

    fn entries(&mut self, transfer: &Transfer) -> &mut BTreeMap<Stamp, Delivered> {
        let children = self.received.entry(transfer.process).or_default();

        children.entry(transfer.child.clone()).or_default()
    }
}
