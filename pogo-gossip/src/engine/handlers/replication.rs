//! Replicates owned and shared records, runs anti-entropy and collects tombstones.

use std::time::Duration;

use pogo_core::{
    id::Scope,
    membership::{Answer, Event, Role},
    node::{after_state_merge, is_forgotten},
    record::{Key, Record, Stamp},
};

use crate::{
    engine::{
        CallId, Engine, LinkId, Output,
        links::{Purpose, parts},
        timers::Timer,
        topology::Topology,
        writes::is_outranked,
    },
    message::Message,
    owned_records::{Applied, Delta, Progress},
    peer::{Address, Life, PeerId},
    request_id::RequestId,
    shared_records::{Merged, ScopedKey, Step, SyncMessage, is_valid},
};

/// Interval between tombstone garbage collections.
pub(in crate::engine) const COLLECT_INTERVAL: Duration = Duration::from_secs(600);

impl<A: Address> Engine<A> {
    pub(super) fn on_progress(
        &mut self,
        peer: PeerId,
        link: LinkId,
        of: &[Progress],
        others: bool,
    ) {
        // Treat the reported version as an acknowledgement, because those changes will not be
        // resent.
        if let Some(mine) = of.iter().find(|progress| progress.owner == self.config.me) {
            self.on_owned_ack(peer, mine.at);
        }

        let deltas = if others {
            // The sender does not list failed peers, so avoid building their deltas.
            let failed =
                self.owned.progress().into_iter().filter(|replica| !self.is_live_owner(replica));
            let versions: Vec<_> = of.iter().copied().chain(failed).collect();
            self.owned.deltas(&versions)
        } else {
            of.iter().flat_map(|known| self.owned.delta_since(known.owner, known.at)).collect()
        };
        let me = self.config.me;
        for delta in deltas {
            if delta.owner == me || self.swim.is_live(delta.owner) {
                self.links.send(link, Message::Owned(delta), &mut self.env);
            }
        }

        self.links.send(link, Message::InStep, &mut self.env);
        if self.links.mark_subscribed(link) {
            self.resend_pending(peer);
        }
    }

    /// Handles the end of the deltas that `peer` sent in reply to a `Progress`.
    pub(super) fn on_in_step(&mut self, peer: PeerId, link: LinkId) {
        let is_first = self.links.mark_in_step(link);
        self.add_to_view_if_synced(peer);
        if is_first && self.bootstrap.is_done() {
            self.links.send(link, Message::Sync(self.shared.compare()), &mut self.env);
        }
    }

    pub(super) fn on_delta(&mut self, from: PeerId, link: LinkId, delta: Delta) {
        let owner = delta.owner;
        let before = self.owned.at(delta.owner);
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
                let request = Message::Progress { of, others: false };
                return self.links.send(link, request, &mut self.env);
            }
            Applied::Known | Applied::Mine => {}
            Applied::Part => return,
        }

        if from == owner {
            let at = self.owned.at(owner);
            self.links.send(link, Message::OwnedAck(at), &mut self.env);
        }
    }

    /// Forwards a new delta to the neighbours once, if the cluster is not a full mesh.
    fn forward_delta(&mut self, came_over: LinkId, owner: PeerId, before: u64) {
        if self.swim.is_mesh() {
            return;
        }
        for delta in self.owned.delta_since(owner, before) {
            let links = self.links.for_broadcast(|peer, link| link != came_over && peer != owner);
            self.links.send_to_all(links, Message::Owned(delta), &mut self.env);
        }
    }

    /// Merges records, notifies sessions of new ones and forwards them if the cluster is not a full
    /// mesh. If a write lost a conflict that its sender must know about, sends the winning record
    /// ahead of the acknowledgement.
    pub(super) fn merge_and_forward(
        &mut self,
        came_over: LinkId,
        mut records: Vec<(ScopedKey, Record)>,
    ) {
        let mut outranking = Vec::new();
        self.shared.reserve(records.len());
        records.retain(|(key, record)| {
            let merged = is_valid(key, record).then(|| self.shared.merge_copy(key, record));
            if merged == Some(Merged::Stale) {
                let current = self.shared.get(key).filter(|stored| is_outranked(record, stored));
                outranking.extend(current.map(|current| (key.clone(), current.clone())));
            }
            merged == Some(Merged::Applied)
        });

        let onward = self.onward(&records);
        self.sessions.notify_shared(records, None, &mut self.env);
        self.forward(came_over, onward);

        for records in parts(outranking).into_iter().filter(|part| !part.is_empty()) {
            let message = Message::Sync(SyncMessage::Records { records, last: false });
            self.links.send(came_over, message, &mut self.env);
        }
    }

    /// Returns the records to forward. A full mesh needs no forwarding.
    fn onward(&self, records: &[(ScopedKey, Record)]) -> Vec<(ScopedKey, Record)> {
        if self.swim.is_mesh() { Vec::new() } else { records.to_vec() }
    }

    fn forward(&mut self, came_over: LinkId, records: Vec<(ScopedKey, Record)>) {
        if !records.is_empty() {
            let links = self.links.for_broadcast(|_, link| link != came_over);
            self.send_paced(links, Purpose::Forward, records);
        }
    }

    pub(super) fn on_sync(&mut self, peer: PeerId, link: LinkId, message: SyncMessage) {
        if !self.bootstrap.is_done() && matches!(message, SyncMessage::Root { .. }) {
            // Otherwise every peer would also send the records that bootstrap is downloading.
            return self.links.defer_root(link, message);
        }

        let is_listing = matches!(message, SyncMessage::Leaves { .. });
        let Step { replies, applied, gone, finished } = self.shared.sync(peer, message);
        for reply in replies {
            self.links.send(link, Message::Sync(reply), &mut self.env);
        }

        let onward = self.onward(&applied);
        self.sessions.notify_shared(applied, None, &mut self.env);
        self.sessions.notify_removed(gone, &mut self.env);
        self.forward(link, onward);

        if finished || is_listing {
            self.links.end_comparison(link);
        }
        if finished {
            self.on_copied(link);
        } else if is_listing && self.bootstrap.is_reading(link) {
            // A round that reaches its size limit ends without a final message. The answer to this
            // read starts another one.
            let request = Message::empty_read(RequestId::EndOfRound);
            self.links.send(link, request, &mut self.env);
        }
    }

    /// Applies the order of histories to the state records that merges have replaced (R9). Every replica that held one
    /// does this itself, and anti-entropy brings the result to the others.
    pub(in crate::engine) fn review_replaced_states(&mut self) {
        while let Some((ScopedKey { scope, key }, replaced, stored)) =
            self.shared.next_replaced_state()
        {
            let Some((key, record)) =
                after_state_merge(&key, &replaced, &stored, self.env.now.wall)
            else {
                continue;
            };

            let key = ScopedKey { scope, key };
            if self.shared.merge_copy(&key, &record) == Merged::Applied {
                self.sessions.notify_shared(vec![(key, record)], None, &mut self.env);
            }
        }
    }

    /// Starts an anti-entropy round with a random peer to repair missed updates.
    pub(in crate::engine) fn compare(&mut self) {
        let now = self.env.now.mono;
        let interval = self.config.timing.compare_interval;
        self.env.arm_after(Timer::AntiEntropy, interval);

        let topology = Topology::new(&self.swim, &self.links, &self.view);
        if self.bootstrap.is_done() {
            self.dialler.keep_neighbours(&topology, &mut self.env);
        }

        let mut subscribed = self.links.all_subscribed();
        // Overlapping rounds on a slow link would each transfer the same differences.
        subscribed.retain(|(_, link)| {
            self.links.comparing_since(*link).is_none_or(|since| now < since + interval)
        });
        // A round would find the records that wait for the window, and send them a second time.
        subscribed.retain(|(peer, _)| !self.links.has_backlog(*peer));

        let pick = self.env.rng.below(subscribed.len().max(1));
        if let Some((_, link)) = subscribed.get(pick).copied()
            && self.bootstrap.is_done()
            && !self.bootstrap.is_receiving_first_reports(&topology, now)
        {
            self.links.begin_comparison(link, now);
            let progress = self.live_progress();
            self.links.send(link, Message::Progress { of: progress, others: true }, &mut self.env);
            let root = self.shared.compare();
            self.links.send(link, Message::Sync(root), &mut self.env);
        }
    }

    /// Runs anti-entropy more often while a live peer has no link, because its records then arrive
    /// only through other peers.
    pub(in crate::engine) fn compare_soon_for_lack_of_links(&mut self) {
        if self.swim.is_mesh()
            && self.swim.live_peers().any(|peer| self.links.subscribed(peer).is_none())
        {
            self.env.arm_after(Timer::AntiEntropy, self.config.timing.compare_interval / 8);
        }
    }

    /// Returns the replica versions of this peer and of all live peers.
    pub(super) fn live_progress(&self) -> Vec<Progress> {
        let mut progress = self.owned.progress();
        progress.retain(|replica| self.is_live_owner(replica));
        progress
    }

    fn is_live_owner(&self, progress: &Progress) -> bool {
        progress.owner == self.config.me || self.swim.is_live(progress.owner)
    }

    /// Garbage-collects tombstones that no local supervisor has collected (R19).
    pub(in crate::engine) fn collect(&mut self) {
        self.env.arm_after(Timer::Collect, COLLECT_INTERVAL);
        let is_supervised = |scope: &Scope| self.sessions.has_listener(scope, None);
        let known = self.awaited_peers();
        let gone = self.shared.collect_unsupervised(self.env.now.wall, &known, is_supervised);
        self.sessions.notify_removed(gone, &mut self.env);
    }

    /// Removes the records that a supervisor no longer needs. Anti-entropy spreads the removal.
    pub(super) fn on_collect(&mut self, scope: &Scope, batch: Vec<(Key, Stamp)>, call: CallId) {
        let seen_by_all = self.shared.seen_by_all(&self.awaited_peers());
        let mut remaining = Vec::with_capacity(batch.len());
        let mut gone = Vec::new();
        for (key, stamp) in batch {
            let key = ScopedKey { scope: scope.clone(), key };
            let is_removed =
                self.shared.collect_record(&key, stamp, self.env.now.wall, seen_by_all);
            remaining.push(self.shared.get(&key).cloned());
            gone.extend(is_removed.then_some(key.key));
        }

        if !gone.is_empty() {
            self.sessions.notify(scope, None, Event::SharedGone(gone), &mut self.env);
        }
        self.env.emit(Output::Answer { call, answer: Answer::Got(remaining) });
    }

    /// Returns the peers that must have a record before it is collected. If another one returns with an older record, the
    /// deletion marker restores the tombstone.
    fn awaited_peers(&self) -> Vec<PeerId> {
        let awaited = self.swim.peers().filter(|state| match state.life {
            Life::Alive | Life::Suspect => true,
            Life::Dead => self.is_expected_back(state.peer),
            Life::Left => false,
        });
        awaited.map(|state| state.peer).collect()
    }

    /// Returns whether a failed peer still delays collection. A non-voter is usually replaced under another name, so it
    /// does that only until its reports expire.
    fn is_expected_back(&self, peer: PeerId) -> bool {
        let has_reports = self.owned.at(peer) > 0;
        let mut members = self.view.hosted_by(peer).peekable();

        members.peek().is_none()
            || members.any(|(scope, member)| {
                let role = member.metadata.role();
                let read = |key| self.shared.get(&ScopedKey { scope: scope.clone(), key });
                (role == Role::Voter || (role == Role::NonVoter && has_reports))
                    && !is_forgotten(&member.id.name, read)
            })
    }
}
