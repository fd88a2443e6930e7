//! Dispatches peer messages and replicates records.

use std::time::Duration;

use pogo_core::{
    id::Scope,
    membership::{Answer, Event},
    node::after_state_merge,
    record::{Key, Record, Stamp},
};

use super::{
    CallId, Engine, LinkId, Output,
    bootstrap::END_OF_ROUND,
    pacing::{CREDIT, Pacer, Purpose},
    timers::Timer,
    writes::is_outranked,
};
use crate::{
    message::{IN_MEMORY, Message},
    owned_records::{Applied, Delta, Progress},
    peer::{Address, Life, PeerId},
    shared_records::{Merged, ScopedKey, Step, SyncMessage, is_valid, record_bytes},
    swim::Via,
};

/// Interval between tombstone garbage collections.
pub(super) const COLLECT_INTERVAL: Duration = Duration::from_secs(600);

/// Maximum size of one part of a record batch, in bytes.
pub(super) const PART: usize = 256 * 1024;

impl<A: Address> Engine<A> {
    pub(super) fn on_message(&mut self, link: LinkId, message: Message<A>) {
        match (message, self.links.peer(link)) {
            (Message::Hello(hello), _) => self.on_hello(link, &hello),
            // The protocol requires `Hello` first.
            (_, None) => self.close(link),
            (message, Some(peer)) => self.on_message_of(peer, link, message),
        }
    }

    fn on_message_of(&mut self, peer: PeerId, link: LinkId, message: Message<A>) {
        match message {
            Message::Hello(_) => self.close(link),
            Message::Swim(packet) => self.swim.packet(self.now.mono, Via::Link, packet),
            Message::Progress { of, others } => self.on_progress(peer, link, &of, others),
            Message::Owned(delta) => self.on_delta(peer, link, delta),
            Message::InStep => self.on_in_step(link),
            Message::OwnedAck(at) => self.on_owned_ack(peer, at),
            Message::Put { batch, records, more } => {
                self.merge_and_forward(link, records);
                if !more {
                    if self.is_disk_failing {
                        self.send(link, Message::in_memory(batch));
                    }
                    self.send(link, Message::PutAck(batch));
                }
            }
            Message::PutAck(batch) => self.on_put_ack(peer, batch),
            Message::Sync(message) => self.on_sync(peer, link, message),
            Message::Get { question, keys } => self.on_get(link, question, keys),
            Message::Answered(END_OF_ROUND) => self.request_shared_records(link),
            Message::Answered(CREDIT) => self.on_credit(peer, link),
            Message::Answered(id) if (IN_MEMORY..END_OF_ROUND).contains(&id) => {
                self.on_put_in_memory(peer, id - IN_MEMORY);
            }
            Message::Answered(question) => self.on_read_response(peer, question),
            Message::Ask(round) => self.on_ask(peer, link, round),
            Message::Counted(round) => self.on_counted(peer, round),
        }
    }

    fn on_progress(&mut self, peer: PeerId, link: LinkId, of: &[Progress], others: bool) {
        // Treat the reported version as an acknowledgement, because those changes will not be
        // resent.
        if let Some(mine) = of.iter().find(|it| it.owner == self.config.me) {
            self.on_owned_ack(peer, mine.at);
        }
        let deltas = if others {
            // The sender does not list failed peers, so avoid building their deltas.
            let failed = self.owned.progress().into_iter().filter(|it| !self.is_live_owner(it));
            self.owned.deltas(&of.iter().copied().chain(failed).collect::<Vec<_>>())
        } else {
            of.iter().flat_map(|it| self.owned.delta_since(it.owner, it.at)).collect()
        };
        let me = self.config.me;
        for delta in deltas {
            if delta.owner == me || self.is_alive(delta.owner) {
                self.send(link, Message::Owned(delta));
            }
        }
        self.send(link, Message::InStep);
        self.mark_subscribed(link);
    }

    fn on_delta(&mut self, from: PeerId, link: LinkId, delta: Delta) {
        let (owner, before) = (delta.owner, self.owned.at(delta.owner));
        if self.swim.peer(owner).is_none() {
            return;
        }
        match self.owned.apply(link, delta) {
            Applied::Changes { updates } => {
                if self.view.has_peer(owner) {
                    self.announce(owner, updates);
                } else {
                    self.add_to_view_if_synced(owner);
                }
                self.forward_delta(link, owner, before);
            }
            Applied::Gap { at } => {
                let of = vec![Progress { owner, at }];
                return self.send(link, Message::Progress { of, others: false });
            }
            Applied::Known | Applied::Mine => {}
            Applied::Part => return,
        }
        if from == owner {
            let at = self.owned.at(owner);
            self.send(link, Message::OwnedAck(at));
        }
    }

    /// Forwards a new delta to the neighbours once, if the cluster is not a full mesh.
    fn forward_delta(&mut self, came_over: LinkId, owner: PeerId, before: u64) {
        if self.is_mesh() {
            return;
        }
        for delta in self.owned.delta_since(owner, before) {
            let links = self.broadcast_links(|peer, link| link != came_over && peer != owner);
            self.send_to_all(links, Message::Owned(delta));
        }
    }

    /// Merges records, notifies sessions of new ones and forwards them if the cluster is not a full
    /// mesh. If a write lost a conflict that its sender must know about, sends the winning record
    /// ahead of the acknowledgement.
    fn merge_and_forward(&mut self, came_over: LinkId, mut records: Vec<(ScopedKey, Record)>) {
        let mut outranking = Vec::new();
        self.shared.reserve(records.len());
        records.retain(|(key, record)| {
            let merged = is_valid(key, record).then(|| self.shared.merge_copy(key, record));
            if merged == Some(Merged::Stale) {
                let current = self.shared.get(key).filter(|it| is_outranked(record, it));
                outranking.extend(current.map(|current| (key.clone(), current.clone())));
            }
            merged == Some(Merged::Applied)
        });
        let onward = self.onward(&records);
        self.notify_shared(records, None);
        self.forward(came_over, onward);
        for records in parts(outranking).into_iter().filter(|part| !part.is_empty()) {
            self.send(came_over, Message::Sync(SyncMessage::Records { records, last: false }));
        }
    }

    /// Returns the records to forward. A full mesh needs no forwarding.
    fn onward(&self, records: &[(ScopedKey, Record)]) -> Vec<(ScopedKey, Record)> {
        if self.is_mesh() { Vec::new() } else { records.to_vec() }
    }

    fn forward(&mut self, came_over: LinkId, records: Vec<(ScopedKey, Record)>) {
        if !records.is_empty() {
            let links = self.broadcast_links(|_, link| link != came_over);
            self.send_paced(links, Purpose::Forward, records);
        }
    }

    fn on_sync(&mut self, peer: PeerId, link: LinkId, message: SyncMessage) {
        if !self.bootstrap.is_done() && matches!(message, SyncMessage::Root { .. }) {
            // Otherwise every peer would also send the records that bootstrap is downloading.
            return self.links.defer_root(link, message);
        }
        let is_listing = matches!(message, SyncMessage::Leaves { .. });
        let Step { replies, applied, gone, finished } = self.shared.sync(peer, message);
        for reply in replies {
            self.send(link, Message::Sync(reply));
        }
        let onward = self.onward(&applied);
        self.notify_shared(applied, None);
        self.notify_removed(gone);
        self.forward(link, onward);
        if finished || is_listing {
            self.links.end_comparison(link);
        }
        if finished {
            self.on_copied(link);
        } else if is_listing {
            self.await_end_of_round(link);
        }
    }

    /// Applies the order of histories to the state records that merges have replaced (R9). Every replica that held one
    /// does this itself, and anti-entropy brings the result to the others.
    pub(super) fn review_replaced_states(&mut self) {
        while let Some((ScopedKey { scope, key }, replaced, stored)) =
            self.shared.next_replaced_state()
        {
            let Some((key, record)) = after_state_merge(&key, &replaced, &stored, self.now.wall)
            else {
                continue;
            };
            let key = ScopedKey { scope, key };
            if self.shared.merge_copy(&key, &record) == Merged::Applied {
                self.notify_shared(vec![(key, record)], None);
            }
        }
    }

    fn notify_removed(&mut self, gone: Vec<ScopedKey>) {
        for ScopedKey { scope, key } in gone {
            self.notify_sessions(&scope, None, Event::SharedGone(vec![key]));
        }
    }

    /// Starts an anti-entropy round with a random peer to repair missed updates.
    pub(super) fn compare(&mut self) {
        self.timers.arm(Timer::AntiEntropy, self.now.mono + self.config.timing.compare_interval);
        if self.bootstrap.is_done() {
            self.keep_neighbours();
        }
        let mut subscribed = self.links.all_subscribed();
        // Overlapping rounds on a slow link would each transfer the same differences.
        subscribed.retain(|(_, link)| {
            let since = self.links.comparing_since(*link);
            since.is_none_or(|since| self.now.mono < since + self.config.timing.compare_interval)
        });
        // A round would find the records that wait for the window, and send them a second time.
        subscribed.retain(|(peer, _)| !self.links.pacers(*peer).any(Pacer::has_backlog));
        let pick = self.rng.below(subscribed.len().max(1));
        if let Some((_, link)) = subscribed.get(pick).copied()
            && self.bootstrap.is_done()
            && !self.is_receiving_first_reports()
        {
            self.links.begin_comparison(link, self.now.mono);
            let progress = self.live_progress();
            self.send(link, Message::Progress { of: progress, others: true });
            let root = self.shared.compare();
            self.send(link, Message::Sync(root));
        }
    }

    /// Returns the replica versions of this peer and of all live peers.
    pub(super) fn live_progress(&self) -> Vec<Progress> {
        let mut progress = self.owned.progress();
        progress.retain(|it| self.is_live_owner(it));
        progress
    }

    fn is_live_owner(&self, progress: &Progress) -> bool {
        progress.owner == self.config.me || self.is_alive(progress.owner)
    }

    /// Garbage-collects tombstones that no local supervisor has collected (R19).
    pub(super) fn collect(&mut self) {
        self.timers.arm(Timer::Collect, self.now.mono + COLLECT_INTERVAL);
        let is_supervised = |scope: &Scope| self.sessions.live_in(scope).next().is_some();
        let known = self.peers_that_may_return();
        let gone = self.shared.collect_unsupervised(self.now.wall, &known, is_supervised);
        self.notify_removed(gone);
    }

    /// Removes the records that a supervisor no longer needs. Anti-entropy spreads the removal.
    pub(super) fn on_collect(&mut self, scope: &Scope, batch: Vec<(Key, Stamp)>, call: CallId) {
        let seen_by_all = self.shared.seen_by_all(&self.peers_that_may_return());
        let (mut remaining, mut gone) = (Vec::with_capacity(batch.len()), Vec::new());
        for (key, stamp) in batch {
            let key = ScopedKey { scope: scope.clone(), key };
            let is_removed = self.shared.collect_record(&key, stamp, self.now.wall, seen_by_all);
            remaining.push(self.shared.get(&key).cloned());
            gone.extend(is_removed.then_some(key.key));
        }
        if !gone.is_empty() {
            self.notify_sessions(scope, None, Event::SharedGone(gone));
        }
        self.emit(Output::Answer { call, answer: Answer::Got(remaining) });
    }

    /// A peer that left never returns under the same id, so it needs no tombstones.
    fn peers_that_may_return(&self) -> Vec<PeerId> {
        self.swim.peers().filter(|it| it.life != Life::Left).map(|it| it.peer).collect()
    }
}

/// Splits records into parts that each fit in a frame.
pub(super) fn parts(records: Vec<(ScopedKey, Record)>) -> Vec<Vec<(ScopedKey, Record)>> {
    if records.iter().map(|(key, record)| record_bytes(key, record)).sum::<usize>() <= PART {
        return vec![records];
    }
    let mut parts: Vec<Vec<_>> = vec![Vec::new()];
    let mut size = 0;
    for (key, record) in records {
        let len = record_bytes(&key, &record);
        if size > 0 && size + len > PART {
            parts.push(Vec::new());
            size = 0;
        }
        size += len;
        if let Some(part) = parts.last_mut() {
            part.push((key, record));
        }
    }
    parts
}
