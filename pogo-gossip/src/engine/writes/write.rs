//! One write, and the rules that decide whether enough peers have it.

use std::{collections::BTreeSet, mem};

use pogo_core::{
    membership::PutOutcome,
    node::{Answer, is_commit, is_spec_key},
    record::{Record, Stage},
    time::Timestamp,
};

use crate::{
    engine::{
        CallId, SessionId,
        quorum::{Quorum, has_quorum},
        view::View,
    },
    peer::PeerId,
    shared_records::{ScopedKey, SharedStore},
};

/// A write this many milliseconds older than the stored record was made without seeing that record.
const FAR_BEHIND: u64 = 60_000;

/// The recipient of a write's result.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::engine) enum Waiter {
    /// A session's request.
    Call(CallId),
    /// A joining session, with the name suffix that it published.
    Name(SessionId, u64),
    /// The result is discarded.
    Nobody,
}

/// The records that a write replicates.
#[derive(Debug)]
pub(in crate::engine) enum Payload {
    /// This peer's owned records, up to the given version.
    Owned(u64),
    /// Shared records, and the outcomes to return to the caller.
    Shared { records: Vec<(ScopedKey, Record)>, outcomes: Vec<PutOutcome> },
}

/// A write that [`Writes`](super::Writes) tracks. No other module can reach it.
#[derive(Debug)]
pub(super) struct Write {
    pub(super) waiter: Waiter,
    pub(super) payload: Payload,
    /// When the write began, or last reached a peer behind bulk data.
    pub(super) progressed: Timestamp,
    /// The time after which one acknowledgement is enough.
    pub(super) for_all: Timestamp,
    /// Live peers that have not acknowledged the write.
    pub(super) missing: BTreeSet<PeerId>,
    /// Live peers that have acknowledged the write.
    pub(super) acked: BTreeSet<PeerId>,
    /// Peers that have the write only in memory, because they have no working disk.
    pub(super) in_memory: BTreeSet<PeerId>,
    pub(super) quorum: Option<Quorum>,
}

impl Write {
    pub(super) const fn is_shared(&self) -> bool {
        matches!(self.payload, Payload::Shared { .. })
    }

    /// Returns whether the write has the acknowledgements that it needs even if no other peer is alive.
    pub(super) fn has_required_acks(&self, view: &View) -> bool {
        has_quorum(self.quorum.as_ref(), &self.acked, view) && !self.is_only_on_clients(view)
    }

    /// Returns whether a write that has the required acknowledgements need not wait any longer.
    pub(super) fn has_waited_enough(&self, lacks_disks: bool, view: &View, now: Timestamp) -> bool {
        !self.awaits_recipient(view)
            || (now >= self.for_all && self.is_replicated(view) && !lacks_disks)
    }

    fn awaits_recipient(&self, view: &View) -> bool {
        self.missing.iter().any(|peer| view.is_awaited(*peer, self.quorum.is_some()))
    }

    /// Returns whether no recipient is left to wait for, although too few peers hold the write.
    pub(super) fn is_lost(&self, view: &View) -> bool {
        if self.awaits_recipient(view) {
            return false;
        }
        !(self.is_replicated(view) && has_quorum(self.quorum.as_ref(), &self.acked, view))
    }

    /// Returns whether the write has a spec, a checkpoint or an alarm that too few working disks hold.
    pub(super) fn lacks_disks(&self, is_in_memory: bool, view: &View) -> bool {
        if self.in_memory.is_empty() && !is_in_memory {
            return false;
        }

        let mut disks = &self.acked - &self.in_memory;
        disks.extend((!is_in_memory).then_some(view.me()));
        disks.retain(|peer| !view.is_client(*peer));

        let is_quorum = |quorum: &Quorum| quorum.is_hosted_by(view, |peer| disks.contains(&peer));
        let is_durable = self.quorum.as_ref().map_or(!disks.is_empty(), is_quorum);
        !is_durable && (self.payload.has_commit() || self.payload.has_spec())
    }

    /// Returns whether the write would survive the writer's failure. A joining peer does not count,
    /// because it can still lose a name conflict and exit.
    fn is_replicated(&self, view: &View) -> bool {
        match self.payload {
            Payload::Owned(_) => self.acked.iter().any(|peer| view.hosts_member(*peer)),
            Payload::Shared { .. } => {
                let mut copies = self.acked.iter().filter(|peer| view.hosts_joined_member(**peer));
                // A client's own copy does not count, so its write needs one more.
                copies.nth(usize::from(view.is_client(view.me()))).is_some()
            }
        }
    }

    /// Returns whether only clients have the shared records of this write.
    fn is_only_on_clients(&self, view: &View) -> bool {
        matches!(&self.payload, Payload::Shared { records, .. } if !records.is_empty())
            && view.is_client(view.me())
            && !self.acked.iter().any(|peer| view.hosts_joined_member(*peer))
    }
}

impl Payload {
    pub(super) fn has_start_marker(&self) -> bool {
        let is_spent =
            |(_, record): &(ScopedKey, Record)| matches!(record.stamp.stage, Stage::Spent(_));
        matches!(self, Self::Shared { records, .. } if records.iter().any(is_spent))
    }

    fn has_commit(&self) -> bool {
        let matches = |(key, record): &(ScopedKey, Record)| is_commit(&key.key, record);
        matches!(self, Self::Shared { records, .. } if records.iter().any(matches))
    }

    pub(super) fn has_spec(&self) -> bool {
        let matches = |(key, _): &(ScopedKey, Record)| is_spec_key(&key.key);
        matches!(self, Self::Shared { records, .. } if records.iter().any(matches))
    }

    /// Returns the shared records that no other write has replaced.
    pub(super) fn current_records(&self, shared: &SharedStore) -> Vec<(ScopedKey, Record)> {
        let Self::Shared { records, .. } = self else { return Vec::new() };
        records.iter().filter(|(key, record)| shared.get(key) == Some(record)).cloned().collect()
    }

    /// Builds the response. The outcomes are moved out, so only the first call returns them.
    pub(super) fn answer(&mut self, shared: &SharedStore, lacks_disks: bool) -> Answer {
        match self {
            Self::Owned(_) => Answer::Done,
            Self::Shared { records, outcomes } => {
                let applied =
                    outcomes.iter_mut().filter(|outcome| **outcome == PutOutcome::Applied);
                for ((key, record), outcome) in records.iter().zip(applied) {
                    let current = shared.get(key).filter(|stored| is_outranked(record, stored));
                    if let Some(current) = current {
                        *outcome = PutOutcome::Stale { current: Some(current.clone()) };
                    } else if lacks_disks && is_commit(&key.key, record) {
                        *outcome = PutOutcome::Ambiguous;
                    }
                }
                Answer::Put(mem::take(outcomes))
            }
        }
    }
}

/// Returns whether the writer of `record` must be told that `current` superseded it. That matters
/// in two cases:
///
/// * A stage marker lost, so another member may already have started the temporary child (R5).
/// * A start lost to a tombstone that the writer never saw, because its clock is far behind.
pub(in crate::engine) fn is_outranked(record: &Record, current: &Record) -> bool {
    let new = &record.stamp;
    let old = &current.stamp;
    let is_mark = new.stage != Stage::Live && record.value.is_some();
    // An update that loses to a stop is not rewritten. It was applied, so it must not be reported as stale.
    let is_unseen = record.value.is_some()
        && !new.version.is_update()
        && current.value.is_none()
        && old.version.hlc.saturating_sub(new.version.hlc) > FAR_BEHIND;
    (is_mark || is_unseen) && current.supersedes(record)
}
