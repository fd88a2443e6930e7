//! Anti-entropy by Merkle tree comparison, and paged snapshots for new replicas.
//!
//! No per-round state is kept. An interrupted round keeps its progress, and the next round starts
//! at the root.

use std::iter;

use pogo_core::record::{Record, Stamp};

use super::{
    Merged, Page, ScopedKey, SharedStore, SyncMessage,
    limits::{ANSWER_BYTES, LISTING_BYTES, MESSAGE_BYTES, is_valid, listed_bytes, record_bytes},
    merkle_tree::{Hashes, KeyHash, LEVELS},
};
use crate::{LOG, peer::PeerId};

/// The result of handling a sync message.
#[derive(Debug, Default)]
pub struct Step {
    /// Replies to send, in order.
    pub replies: Vec<SyncMessage>,
    /// Newly merged records.
    pub applied: Vec<(ScopedKey, Record)>,
    /// Keys removed without a tombstone, because the peer deleted them long ago (R19).
    pub gone: Vec<ScopedKey>,
    /// Whether the replicas were found equal, or a locally initiated round or snapshot completed.
    /// This replica then has everything that the peer had at the start.
    pub finished: bool,
}

/// Merkle leaves with the sender's keys and stamps in each.
type Listing = Vec<(u16, Vec<(ScopedKey, Stamp)>)>;

impl SharedStore {
    /// Returns the message that starts an anti-entropy round.
    pub fn compare(&self) -> SyncMessage {
        SyncMessage::Root { hash: self.root(), at: self.arrivals }
    }

    /// Returns a message that starts a round one level below the root. Unlike [`Self::compare`], a
    /// peer answers it even during its own bootstrap.
    pub(crate) fn compare_subtrees(&self) -> SyncMessage {
        let nodes = (0..16).map(|index| (index, self.tree().below(1, index))).collect();
        SyncMessage::Children { depth: 1, nodes }
    }

    /// Handles a sync message from a peer. Delayed, duplicate and invalid messages are harmless.
    pub fn sync(&mut self, from: PeerId, message: SyncMessage) -> Step {
        match message {
            SyncMessage::Root { hash, at } => self.on_root(from, hash, at),
            SyncMessage::Same { yours, mine } => self.on_same(from, yours, mine),
            SyncMessage::Children { depth, nodes } => self.on_children(from, depth, &nodes),
            SyncMessage::Leaves { seen, leaves, more } => self.on_leaves(from, seen, leaves, more),
            SyncMessage::Want { seen, keys, more } => self.on_want(from, seen, keys, more),
            SyncMessage::Records { records, last } => {
                let mut step = self.take(from, records);
                step.finished = last;
                step
            }
            SyncMessage::Pull(after) => self.on_pull(after.as_ref()),
            SyncMessage::Page { records, more } => self.on_page(from, records, more),
        }
    }

    fn on_root(&mut self, from: PeerId, hash: u64, at: u64) -> Step {
        if hash == self.root() || pogo_core::mutant::is_mutated("comparison finds all equal") {
            self.found_equal(from, self.arrivals, at);
            let same = SyncMessage::Same { yours: at, mine: self.arrivals };
            return Step { finished: true, ..Step::reply(same) };
        }
        let nodes = vec![(0, self.tree().below(0, 0))];
        Step::reply(SyncMessage::Children { depth: 0, nodes })
    }

    fn on_same(&mut self, from: PeerId, yours: u64, mine: u64) -> Step {
        if yours > self.arrivals {
            return Step::ignored(from, "reply with an unknown arrival number");
        }
        self.found_equal(from, yours, mine);
        Step { finished: true, ..Step::default() }
    }

    /// Descends one tree level. The initiator receives depths 0 and 2, so the responder lists the
    /// leaves.
    fn on_children(&self, from: PeerId, depth: u8, nodes: &[(u16, Hashes)]) -> Step {
        let ascend = nodes.is_sorted_by(|a, b| a.0 < b.0);
        let within = |index: u16| u32::from(index) < 1 << (4 * u32::from(depth));
        if depth >= LEVELS || !ascend || !nodes.iter().all(|(index, _)| within(*index)) {
            return Step::ignored(from, "invalid Merkle tree nodes");
        }
        let differing = nodes.iter().flat_map(|(index, theirs)| {
            let index = *index;
            let mine = self.tree().below(depth, index);
            mine.differing(*theirs).map(move |place| (index << 4) | place)
        });
        if depth + 1 == LEVELS {
            return Step::reply(self.list(from, differing));
        }
        let depth = depth + 1;
        let nodes: Vec<(u16, Hashes)> =
            differing.map(|index| (index, self.tree().below(depth, index))).collect();
        match (nodes.is_empty(), depth % 2) {
            (false, _) => Step::reply(SyncMessage::Children { depth, nodes }),
            // The replicas have converged. The initiator finishes; the responder sends an empty
            // listing.
            (true, 1) => Step { finished: true, ..Step::default() },
            (true, _) => Step::reply(self.list(from, iter::empty())),
        }
    }

    fn list(&self, to: PeerId, differing: impl Iterator<Item = u16>) -> SyncMessage {
        let mut size = 0;
        let mut leaves: Listing = Vec::new();
        for leaf in differing {
            let listed = self.in_leaf(leaf);
            size += listed.iter().map(|(key, _)| listed_bytes(key)).sum::<usize>();
            if size > LISTING_BYTES && !leaves.is_empty() {
                return SyncMessage::Leaves {
                    seen: self.watermarks_for(to).theirs,
                    leaves,
                    more: true,
                };
            }
            leaves.push((leaf, listed));
        }
        SyncMessage::Leaves { seen: self.watermarks_for(to).theirs, leaves, more: false }
    }

    fn on_leaves(&mut self, from: PeerId, seen: u64, leaves: Listing, more: bool) -> Step {
        let legal = leaves.iter().all(|(leaf, listed)| is_listing(*leaf, listed));
        if !legal || !leaves.is_sorted_by(|a, b| a.0 < b.0) || seen > self.arrivals {
            return Step::ignored(from, "invalid Merkle leaf listing");
        }
        let mut step = Step::default();
        let mut response = Response::default();
        let mut keys = Vec::new();
        for (leaf, listed) in leaves {
            for (key, _) in self.in_leaf(leaf) {
                let theirs = listed.binary_search_by(|(it, _)| it.cmp(&key)).ok();
                let theirs = theirs.and_then(|at| listed.get(at)).map(|(_, stamp)| *stamp);
                self.offer(key, theirs, seen, &mut response, &mut step.gone);
            }
            for (key, theirs) in listed {
                let mine = self.get(&key).map(|it| it.stamp);
                if mine.is_none_or(|mine| mine < theirs) {
                    keys.push((key, mine));
                }
            }
        }
        step.replies = response.into_messages(false);
        if keys.is_empty() {
            step.finished = !more;
        } else {
            let seen = self.watermarks_for(from).theirs;
            step.replies.push(SyncMessage::Want { seen, keys, more });
        }
        step
    }

    fn on_want(
        &mut self,
        from: PeerId,
        seen: u64,
        keys: Vec<(ScopedKey, Option<Stamp>)>,
        more: bool,
    ) -> Step {
        if seen > self.arrivals {
            return Step::ignored(from, "request with an unknown arrival number");
        }
        let mut step = Step::default();
        let mut response = Response::default();
        for (key, theirs) in keys {
            self.offer(key, theirs, seen, &mut response, &mut step.gone);
        }
        let last = !more && !response.full;
        step.replies = response.into_messages(last);
        step
    }

    /// Queues a record if it is newer than the peer's copy. Removes it instead if the peer once had
    /// it and has since deleted it (R19).
    fn offer(
        &mut self,
        key: ScopedKey,
        theirs: Option<Stamp>,
        seen: u64,
        response: &mut Response,
        gone: &mut Vec<ScopedKey>,
    ) {
        let Some(entry) = self.entry(&key) else { return };
        match theirs {
            None if entry.arrival <= seen => {
                self.erase(&key);
                gone.push(key);
            }
            Some(theirs) if theirs >= entry.record.stamp => {}
            None | Some(_) => response.add(key, &entry.record),
        }
    }

    fn on_pull(&mut self, after: Option<&ScopedKey>) -> Step {
        let Page { records, more } = self.page(after);
        if !more {
            self.end_of_pages();
        }
        Step::reply(SyncMessage::Page { records, more })
    }

    fn on_page(&mut self, from: PeerId, records: Vec<(ScopedKey, Record)>, more: bool) -> Step {
        let next = match records.last() {
            Some((key, _)) if more => Some(SyncMessage::Pull(Some(key.clone()))),
            None if more => return Step::ignored(from, "empty page in the middle of a snapshot"),
            Some(_) | None => None,
        };
        let mut step = self.take(from, records);
        step.replies.extend(next);
        step.finished = !more;
        step
    }

    fn take(&mut self, from: PeerId, records: Vec<(ScopedKey, Record)>) -> Step {
        let mut step = Step::default();
        let mut tombstones = Response::default();
        for (key, record) in records {
            if !is_valid(&key, &record) {
                tracing::debug!(
                    target: LOG,
                    ?from,
                    key = %key.key,
                    "ignored a record that is too large"
                );
                continue;
            }
            match self.merge_copy(&key, &record) {
                Merged::Applied => step.applied.push((key, record)),
                // If the winner was just inserted, it is a restored tombstone. Send it back first,
                // so that the peer does not start a deleted child.
                Merged::Stale => {
                    if let Some(entry) = self.entry(&key).filter(|it| it.arrival == self.arrivals) {
                        tombstones.add(key, &entry.record);
                    }
                }
                Merged::Known => {}
            }
        }
        step.replies = tombstones.into_messages(false);
        step
    }
}

impl Step {
    fn reply(message: SyncMessage) -> Self {
        Self { replies: vec![message], ..Self::default() }
    }

    fn ignored(from: PeerId, what: &'static str) -> Self {
        tracing::debug!(target: LOG, ?from, what, "ignored an invalid sync message");
        Self::default()
    }
}

/// Returns whether the keys are sorted and all belong to `leaf`.
fn is_listing(leaf: u16, listed: &[(ScopedKey, Stamp)]) -> bool {
    listed.is_sorted_by(|a, b| a.0 < b.0)
        && listed.iter().all(|(key, _)| KeyHash::of(key).leaf() == leaf)
}

/// The records of one response, split into size-limited messages.
#[derive(Debug, Default)]
struct Response {
    messages: Vec<Vec<(ScopedKey, Record)>>,
    in_last: usize,
    in_all: usize,
    /// Whether records were omitted because the response is full.
    full: bool,
}

impl Response {
    fn add(&mut self, key: ScopedKey, record: &Record) {
        let size = record_bytes(&key, record);
        if self.in_all > 0 && self.in_all + size > ANSWER_BYTES {
            self.full = true;
            return;
        }
        self.in_all += size;
        match self.messages.last_mut() {
            Some(message) if self.in_last + size <= MESSAGE_BYTES => {
                message.push((key, record.clone()));
                self.in_last += size;
            }
            Some(_) | None => {
                self.messages.push(vec![(key, record.clone())]);
                self.in_last = size;
            }
        }
    }

    /// Builds the messages. `last` states whether they complete the receiver's request.
    fn into_messages(mut self, last: bool) -> Vec<SyncMessage> {
        if last && self.messages.is_empty() {
            self.messages.push(Vec::new());
        }
        let before = self.messages.len().saturating_sub(1);
        let marked = self.messages.into_iter().enumerate();
        marked
            .map(|(at, records)| SyncMessage::Records { records, last: last && at == before })
            .collect()
    }
}
