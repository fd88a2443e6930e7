//! Tracks a candidate's copies from its sources.

use std::collections::{BTreeMap, BTreeSet};

use super::Flushes;
use crate::{
    engine::LinkId,
    voter_list::{Claim, Source},
};

/// The two requests to one source.
#[derive(Debug)]
pub(in crate::engine) struct Transfer {
    pub(in crate::engine) link: LinkId,
    /// The id of the write of the list, until that is on the source's disk.
    pub(in crate::engine) write: Option<u64>,
    /// The number of the request for the differing records, until they have arrived.
    pub(in crate::engine) dump: Option<u64>,
}

impl Transfer {
    const fn is_complete(&self) -> bool {
        self.write.is_none() && self.dump.is_none()
    }
}

#[derive(Debug, Clone, Copy)]
pub(in crate::engine) enum Reply {
    ListStored,
    RecordsSent,
}

/// The copies for one claim.
#[derive(Debug)]
pub(in crate::engine) struct Copying {
    pub(in crate::engine) claim: Claim,
    transfers: BTreeMap<Source, Transfer>,
    /// The flush that follows the last transfer.
    flush: Option<u64>,
}

impl Copying {
    pub(in crate::engine) const fn new(claim: Claim) -> Self {
        Self { claim, transfers: BTreeMap::new(), flush: None }
    }

    /// Returns whether no transfer from `source` is complete or on an open link.
    pub(in crate::engine) fn lacks(
        &self,
        source: &Source,
        is_open: impl Fn(LinkId) -> bool,
    ) -> bool {
        let transfer = self.transfers.get(source);
        !transfer.is_some_and(|transfer| transfer.is_complete() || is_open(transfer.link))
    }

    pub(in crate::engine) fn add(&mut self, source: Source, transfer: Transfer) {
        self.transfers.retain(|known, _| known.name != source.name);
        self.transfers.insert(source, transfer);
    }

    pub(super) fn on_reply(&mut self, reply: Reply, matches: impl Fn(&Transfer) -> bool) -> bool {
        let Some(transfer) = self.transfers.values_mut().find(|transfer| matches(transfer)) else {
            return false;
        };

        match reply {
            Reply::ListStored => transfer.write = None,
            Reply::RecordsSent => transfer.dump = None,
        }
        self.flush = None;
        true
    }

    /// Requests a flush once the records of all `sources` have arrived. Returns whether they are durable.
    pub(in crate::engine) fn finish(
        &mut self,
        sources: &BTreeSet<Source>,
        flushes: &mut Flushes,
    ) -> bool {
        let has_arrived =
            |source: &Source| self.transfers.get(source).is_some_and(Transfer::is_complete);
        if !sources.iter().all(has_arrived) {
            return false;
        }

        let flush = *self.flush.get_or_insert_with(|| {
            flushes.requested += 1;
            flushes.requested
        });
        flushes.completed.is_none_or(|completed| completed >= flush)
    }
}
