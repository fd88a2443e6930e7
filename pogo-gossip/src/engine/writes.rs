//! Replicates writes and waits for acknowledgements (R3).
//!
//! A write succeeds once every live peer has acknowledged it, so a lone peer succeeds immediately.
//! After 100 ms, one acknowledgement from a peer that hosts a member is enough. If live peers stay
//! silent for two detection windows, the outcome is reported as ambiguous. A successful shared
//! write is still tracked, so that a leaving member can wait for it to replicate fully. While a
//! write is behind bulk data, its timeout counts from the last progress of that data.
//!
//! A write to a quorum also needs that many voters, even if fewer are alive, and waits for no other member (R9).
//!
//! A client's copy does not count. No write waits for a client, and a client's own write needs one more acknowledgement.
//!
//! A peer whose disk is failing does not count for a checkpoint or an alarm. If too few other peers
//! have such a record, its outcome is ambiguous, so that the member repeats the write.
//!
//! The at-most-once start marker of a temporary child waits a full detection window for all peers.
//! A peer that lacks the marker would start the child again if the writer died (R5).

use std::{
    collections::{BTreeMap, BTreeSet},
    mem,
    ops::RangeInclusive,
    time::Duration,
};

use bytes::Bytes;
use pogo_core::{
    id::{BootId, Scope},
    membership::{Event, MembershipError, Put, PutOutcome},
    node::{Answer, is_commit},
    record::{Record, Stage},
    time::Timestamp,
};

use super::{
    CallId, Engine, SessionId, pacing::Purpose, quorum::Quorum, sessions::too_large, timers::Timer,
    view::View,
};
use crate::{
    message::Message,
    owned_records::OwnedKey,
    peer::{Address, PeerId},
    shared_records::{Merged, ScopedKey, SharedStore},
};

/// After this long one acknowledgement is enough.
const WAIT_FOR_ALL: Duration = Duration::from_millis(100);
/// A write this many milliseconds older than the stored record was made without seeing that record.
const FAR_BEHIND: u64 = 60_000;
/// Maximum time that a leave waits for earlier writes to reach all peers.
const LEAVE_FLUSH_TIMEOUT: Duration = Duration::from_secs(4);

/// The recipient of a write's result.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Waiter {
    /// A session's request.
    Call(CallId),
    /// A joining session, with the name suffix that it published.
    Name(SessionId, u64),
    /// The result is discarded.
    Nobody,
}

#[derive(Debug)]
struct Write {
    waiter: Waiter,
    payload: Payload,
    /// When the write began, or last reached a peer behind bulk data.
    progressed: Timestamp,
    /// The time after which one acknowledgement is enough.
    for_all: Timestamp,
    /// Live peers that have not acknowledged the write.
    missing: BTreeSet<PeerId>,
    /// Live peers that have acknowledged the write.
    acked: BTreeSet<PeerId>,
    /// Peers that have the write only in memory, because their disk is failing.
    in_memory: BTreeSet<PeerId>,
    quorum: Option<Quorum>,
}

#[derive(Debug)]
enum Payload {
    /// This peer's owned records, up to the given version.
    Owned(u64),
    /// Shared records, and the outcomes to return to the caller.
    Shared { records: Vec<(ScopedKey, Record)>, outcomes: Vec<PutOutcome> },
}

impl Write {
    const fn is_shared(&self) -> bool {
        matches!(self.payload, Payload::Shared { .. })
    }

    /// Returns whether the write would survive the writer's failure. A joining peer does not count,
    /// because it can still lose a name conflict and exit.
    fn is_replicated(&self, view: &View<impl Address>, me: PeerId) -> bool {
        match self.payload {
            Payload::Owned(_) => self.acked.iter().any(|peer| view.hosts_member(*peer)),
            Payload::Shared { .. } => {
                let mut copies = self.acked.iter().filter(|peer| view.hosts_joined_member(**peer));
                copies.nth(usize::from(view.is_client(me))).is_some()
            }
        }
    }

    /// Returns whether only clients have the shared records of this write.
    fn is_only_on_clients(&self, view: &View<impl Address>, me: PeerId) -> bool {
        matches!(&self.payload, Payload::Shared { records, .. } if !records.is_empty())
            && view.is_client(me)
            && !self.acked.iter().any(|peer| view.hosts_joined_member(*peer))
    }
}

impl Payload {
    fn has_start_marker(&self) -> bool {
        let is_spent = |(_, it): &(ScopedKey, Record)| matches!(it.stamp.stage, Stage::Spent(_));
        matches!(self, Self::Shared { records, .. } if records.iter().any(is_spent))
    }

    fn has_commit(&self) -> bool {
        let matches = |(key, record): &(ScopedKey, Record)| is_commit(&key.key, record);
        matches!(self, Self::Shared { records, .. } if records.iter().any(matches))
    }

    /// Builds the response. The outcomes are moved out, so only the first call returns them.
    fn answer(&mut self, shared: &SharedStore, lacks_disks: bool) -> Answer {
        match self {
            Self::Owned(_) => Answer::Done,
            Self::Shared { records, outcomes } => {
                let applied = outcomes.iter_mut().filter(|it| **it == PutOutcome::Applied);
                for ((key, record), outcome) in records.iter().zip(applied) {
                    let current = shared.get(key).filter(|it| is_outranked(record, it));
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
pub(super) fn is_outranked(record: &Record, current: &Record) -> bool {
    let (new, old) = (&record.stamp, &current.stamp);
    let is_mark = new.stage != Stage::Live && record.value.is_some();
    // An update that loses to a stop is not rewritten. It was applied, so it must not be reported as stale.
    let is_unseen = record.value.is_some()
        && !new.version.is_update()
        && current.value.is_none()
        && old.version.hlc.saturating_sub(new.version.hlc) > FAR_BEHIND;
    (is_mark || is_unseen) && current.supersedes(record)
}

/// A leave that waits for the writes up to `after` to replicate.
#[derive(Debug)]
struct Leaving {
    session: SessionId,
    call: CallId,
    after: u64,
}

/// Writes that some peer has not acknowledged yet.
#[derive(Debug, Default)]
pub(super) struct Writes {
    open: BTreeMap<u64, Write>,
    last: u64,
    /// The version of this peer's owned records that each peer has acknowledged.
    acked: BTreeMap<PeerId, u64>,
    /// Writes to re-evaluate because membership changed.
    to_recheck: BTreeSet<u64>,
    leaving: Vec<Leaving>,
}

impl Writes {
    /// Schedules a recheck of the writes that `peer` acknowledged, because its member joined or
    /// became active. If the recheck waited for the next event, the peer could be dead by then.
    pub(super) fn recheck_acked_by(&mut self, peer: PeerId) {
        let had = self.open.iter().filter(|(_, it)| it.acked.contains(&peer));
        self.to_recheck.extend(had.map(|(id, _)| *id));
    }

    /// Returns whether a caller still waits for the write `id`, or `None` if the write need not be
    /// sent to `peer` any more.
    pub(super) fn is_awaited(&self, id: u64, peer: PeerId) -> Option<bool> {
        let write = self.open.get(&id).filter(|it| !it.acked.contains(&peer))?;
        Some(write.waiter != Waiter::Nobody)
    }

    /// Restarts the timeouts of writes that have reached `peer`, which may still have to fsync them.
    pub(super) fn note_delivery(&mut self, ids: RangeInclusive<u64>, peer: PeerId, now: Timestamp) {
        for (_, write) in self.open.range_mut(ids).filter(|(_, it)| it.missing.contains(&peer)) {
            write.progressed = now;
        }
    }
}

impl<A: Address> Engine<A> {
    /// Updates this peer's owned records and replicates the change.
    pub(super) fn publish(&mut self, updates: Vec<(OwnedKey, Option<Bytes>)>, waiter: Waiter) {
        let before = self.owned.at(self.config.me);
        let is_news =
            |key: &OwnedKey| key.key.is_none() || self.has_listener(&key.scope, Some(key.boot));
        let news = updates.iter().filter(|(key, _)| is_news(key)).cloned().collect();
        let at = self.owned.publish(updates);
        if at != before {
            self.swim.set_owned(at);
            self.announce(self.config.me, news);
            for delta in self.owned.delta_since(self.config.me, before) {
                self.send_to_all(self.broadcast_links(|_, _| true), Message::Owned(delta));
            }
        }
        self.await_acks(waiter, Payload::Owned(at), None);
    }

    pub(super) fn on_put(
        &mut self,
        scope: &Scope,
        author: BootId,
        puts: Vec<Put>,
        quorum: Option<Quorum>,
        call: CallId,
    ) {
        let size = too_large(puts.iter().map(|put| (&put.key, &put.record.value)));
        if let Some(error) = size.or_else(|| self.skew.check_jump(self.now).err()) {
            return self.refuse(call, error);
        }
        self.shared.reserve(puts.len());
        let mut written = Vec::with_capacity(puts.len());
        let mut outcomes = Vec::with_capacity(puts.len());
        for Put { key, record, .. } in puts {
            let scoped = ScopedKey { scope: scope.clone(), key };
            let outcome = self.put_one(&scoped, &record);
            if outcome == PutOutcome::Applied {
                written.push((scoped, record));
            }
            outcomes.push(outcome);
        }
        if self.has_listener(scope, Some(author)) {
            self.notify_shared(written.clone(), Some(author));
        }
        let quorum = quorum.filter(|_| !written.is_empty());
        let payload = Payload::Shared { records: written.clone(), outcomes };
        let write = self.await_acks(Waiter::Call(call), payload, quorum);
        if let Some(write) = write {
            self.send_paced(self.broadcast_links(|_, _| true), Purpose::Write(write), written);
        }
    }

    /// Merges one record locally. A duplicate counts as applied, since peers may still lack it. The
    /// write's precondition is ignored, because gossip has no compare-and-set.
    fn put_one(&mut self, key: &ScopedKey, record: &Record) -> PutOutcome {
        match self.shared.merge_copy(key, record) {
            Merged::Applied | Merged::Known => PutOutcome::Applied,
            Merged::Stale => PutOutcome::Stale { current: self.shared.get(key).cloned() },
        }
    }

    /// Notifies sessions of newly merged shared records.
    pub(super) fn notify_shared(
        &mut self,
        mut records: Vec<(ScopedKey, Record)>,
        author: Option<BootId>,
    ) {
        records.sort_by(|(one, _), (other, _)| one.scope.cmp(&other.scope));
        while let Some(scope) = records.last().map(|(key, _)| key.scope.clone()) {
            // Usually all records have the same scope, so the allocation can be reused.
            let mut told = match records.partition_point(|(key, _)| key.scope < scope) {
                0 => mem::take(&mut records),
                first => records.split_off(first),
            };
            told.shrink_to(2 * told.len());
            let told = told.into_iter().map(|(key, record)| (key.key, record));
            self.notify_sessions(&scope, author, Event::Shared(told.collect()));
        }
    }

    /// Registers a pending write and returns its id. If no acknowledgement is needed, responds
    /// immediately and returns `None`.
    fn await_acks(
        &mut self,
        waiter: Waiter,
        payload: Payload,
        quorum: Option<Quorum>,
    ) -> Option<u64> {
        let mut missing = self.expected_responders();
        if pogo_core::mutant::is_mutated("write accepted in one's own hands") {
            missing.clear();
        }
        let mut acked = BTreeSet::new();
        match &payload {
            Payload::Shared { records, .. } if records.is_empty() => missing.clear(),
            Payload::Shared { .. } => {}
            // Unchanged records are not resent, so count the earlier acknowledgements.
            Payload::Owned(at) => {
                let has_it =
                    |peer: &PeerId| self.writes.acked.get(peer).copied().unwrap_or_default() >= *at;
                (acked, missing) = missing.into_iter().partition(has_it);
            }
        }
        let began = self.now.mono;
        let for_all = began
            + if payload.has_start_marker() { self.config.timing.detection } else { WAIT_FOR_ALL };
        let (progressed, in_memory) = (began, BTreeSet::new());
        let write =
            Write { waiter, payload, progressed, for_all, missing, acked, in_memory, quorum };
        if write.missing.is_empty() && self.has_required_acks(&write) {
            self.finish(write);
            return None;
        }
        self.writes.last += 1;
        let id = self.writes.last;
        self.writes.open.insert(id, write);
        self.timers.arm(Timer::Write(id), for_all);
        Some(id)
    }

    /// Returns the live peers that are expected to respond: all in a full mesh, otherwise linked
    /// ones.
    pub(super) fn expected_responders(&self) -> BTreeSet<PeerId> {
        let is_mesh = self.is_mesh();
        let expected_responders = |peer: &PeerId| {
            self.links.subscribed(*peer).is_some() || (is_mesh && self.view.has_peer(*peer))
        };
        self.alive().filter(expected_responders).collect()
    }

    /// Returns whether the write has the acknowledgements that it needs even if no other peer is alive.
    fn has_required_acks(&self, write: &Write) -> bool {
        self.has_quorum(write.quorum.as_ref(), &write.acked)
            && !write.is_only_on_clients(&self.view, self.config.me)
    }

    /// Returns whether the write has a checkpoint or an alarm that too few working disks hold.
    fn lacks_disks(&self, write: &Write) -> bool {
        if write.in_memory.is_empty() && !self.is_disk_failing {
            return false;
        }
        let mut disks = &write.acked - &write.in_memory;
        disks.extend((!self.is_disk_failing).then_some(self.config.me));
        disks.retain(|peer| !self.view.is_client(*peer));
        let is_quorum = |it| self.is_quorum(it, |peer| disks.contains(&peer));
        let is_durable = write.quorum.as_ref().map_or(!disks.is_empty(), is_quorum);
        !is_durable && write.payload.has_commit()
    }

    fn finish(&mut self, mut write: Write) {
        let lacks_disks = self.lacks_disks(&write);
        let answer = write.payload.answer(&self.shared, lacks_disks);
        self.answer(write.waiter, answer);
    }

    /// Records that the acknowledgement of a batch, which follows, does not cover the peer's disk.
    pub(super) fn on_put_in_memory(&mut self, peer: PeerId, batch: u64) {
        if let Some(write) = self.writes.open.get_mut(&batch) {
            write.in_memory.insert(peer);
        }
    }

    /// Handles a peer's acknowledgement of a batch of shared records.
    pub(super) fn on_put_ack(&mut self, peer: PeerId, batch: u64) {
        self.ack(batch, peer);
    }

    /// Handles a peer's acknowledgement of our owned records up to version `at`.
    pub(super) fn on_owned_ack(&mut self, peer: PeerId, at: u64) {
        let at = at.min(self.owned.at(self.config.me));
        let acked = self.writes.acked.entry(peer).or_default();
        *acked = at.max(*acked);
        let is_known = |it: &Write| matches!(it.payload, Payload::Owned(number) if number <= at);
        let known = self.writes.open.iter().filter(|(_, it)| is_known(it));
        let known: Vec<u64> = known.map(|(id, _)| *id).collect();
        for id in known {
            self.ack(id, peer);
        }
    }

    fn ack(&mut self, id: u64, peer: PeerId) {
        if let Some(write) = self.writes.open.get_mut(&id)
            && write.missing.remove(&peer)
        {
            write.acked.insert(peer);
            self.check_write(id);
        }
    }

    /// Removes a failed or departed peer from all pending writes. They are rechecked later, so that
    /// simultaneous failures are all processed first.
    pub(super) fn forget_writes_of(&mut self, peer: PeerId) {
        self.writes.acked.remove(&peer);
        let waiting = self.writes.open.iter_mut();
        let waiting = waiting.filter_map(|(id, it)| {
            it.acked.remove(&peer);
            it.missing.remove(&peer).then_some(*id)
        });
        self.writes.to_recheck.extend(waiting);
    }

    /// Rechecks the writes affected by membership changes. Returns whether there were any.
    pub(super) fn recheck_writes(&mut self) -> bool {
        let to_recheck = mem::take(&mut self.writes.to_recheck);
        for id in &to_recheck {
            self.check_write(*id);
        }
        !to_recheck.is_empty()
    }

    /// Sends a write to newly joined peers if none of its original recipients still holds it.
    fn ask_newcomers(&mut self, id: u64) {
        let is_lost = |it: &Write| {
            it.missing.is_empty()
                && !(it.is_replicated(&self.view, self.config.me)
                    && self.has_quorum(it.quorum.as_ref(), &it.acked))
        };
        if !self.writes.open.get(&id).is_some_and(is_lost) {
            return;
        }
        let newcomers = self.expected_responders();
        let acked = &self.writes.acked;
        let Some(write) = self.writes.open.get_mut(&id) else { return };
        let (known, missing): (BTreeSet<PeerId>, BTreeSet<PeerId>) =
            newcomers.into_iter().partition(|peer| match write.payload {
                Payload::Owned(at) => acked.get(peer).is_some_and(|acked| *acked >= at),
                Payload::Shared { .. } => write.acked.contains(peer),
            });
        write.acked.extend(known);
        write.missing.clone_from(&missing);
        // Owned records are already pushed over every new link.
        let Payload::Shared { records, .. } = &write.payload else { return };
        let records = records.clone();
        let links: Vec<_> =
            missing.into_iter().filter_map(|peer| self.links.subscribed(peer)).collect();
        self.send_paced(links, Purpose::Write(id), records);
    }

    pub(super) fn check_write(&mut self, id: u64) {
        self.ask_newcomers(id);
        let Some(write) = self.writes.open.get(&id) else { return };
        let (since, is_shared) = (write.progressed, write.is_shared());
        let timeout = self.config.timing.detection * 2;
        let has_quorum = self.has_required_acks(write);
        let is_everywhere = has_quorum && write.missing.is_empty();
        let lacks_disks = self.lacks_disks(write);
        let is_replicated =
            has_quorum && write.is_replicated(&self.view, self.config.me) && !lacks_disks;
        let is_awaited = |peer: &PeerId| self.view.is_awaited(*peer, write.quorum.is_some());
        let is_complete = has_quorum && !write.missing.iter().any(is_awaited);
        let is_accepted = is_complete || (self.now.mono >= write.for_all && is_replicated);
        if is_accepted {
            self.accept(id, lacks_disks);
        }
        // Keep tracking an accepted shared write, because slow links may still be delivering it.
        let timeout = match is_accepted {
            true if is_shared => timeout.max(LEAVE_FLUSH_TIMEOUT),
            true => Duration::ZERO,
            false => timeout,
        };
        let mut deadline = since + timeout;
        if !is_everywhere && deadline <= self.now.mono {
            deadline = self.renew_write(id).map_or(deadline, |since| since + timeout);
        }
        if !is_everywhere && self.now.mono < deadline {
            if !self.timers.is_armed(Timer::Write(id)) {
                self.timers.arm(Timer::Write(id), deadline);
            }
            return;
        }
        self.timers.disarm(Timer::Write(id));
        let Some(write) = self.writes.open.remove(&id) else { return };
        match write.waiter {
            Waiter::Call(call) => {
                self.notify_writer(&write.payload);
                let backend = self.config.backend;
                let reason = if write.quorum.is_some() { "no quorum" } else { "no other member" };
                let reason = format!("{reason} acknowledged the write in time");
                self.refuse(call, MembershipError::Ambiguous { backend, reason });
            }
            Waiter::Name(..) | Waiter::Nobody => self.finish(write),
        }
        self.leave_if_known();
    }

    /// Returns the last progress of an overdue write that is still on its way to a peer. An accepted
    /// write drops its replaced records first, so that a slow peer's backlog cannot outgrow the store.
    fn renew_write(&mut self, id: u64) -> Option<Timestamp> {
        let missing = self.writes.open.get(&id)?.missing.iter();
        let progressed = missing.filter_map(|peer| self.last_progress_of_write(*peer, id)).max()?;
        let write = self.writes.open.get_mut(&id)?;
        if let (Waiter::Nobody, Payload::Shared { records, .. }) =
            (write.waiter, &mut write.payload)
        {
            records
                .retain(|(key, old)| self.shared.get(key).is_some_and(|it| it.stamp == old.stamp));
            if records.is_empty() {
                return None;
            }
        }
        Some(progressed)
    }

    /// Sends the records of an ambiguous write to its own session as events. They may still
    /// replicate, and the writer would otherwise be the only member unaware of them.
    fn notify_writer(&mut self, payload: &Payload) {
        if let Payload::Shared { records, .. } = payload {
            let is_current = |it: &&(ScopedKey, Record)| self.shared.get(&it.0) == Some(&it.1);
            let still_current: Vec<_> = records.iter().filter(is_current).cloned().collect();
            self.notify_shared(still_current, None);
        }
    }

    /// Reports success to the waiter. A shared write may still be in flight to some peers.
    fn accept(&mut self, id: u64, lacks_disks: bool) {
        let Some(write) = self.writes.open.get_mut(&id) else { return };
        let waiter = mem::replace(&mut write.waiter, Waiter::Nobody);
        write.quorum = None;
        let answer = write.payload.answer(&self.shared, lacks_disks);
        self.answer(waiter, answer);
    }

    /// Delays a leave until earlier writes have replicated. The next owners start the member's
    /// children as soon as it leaves, and need their handed-over state (R9).
    pub(super) fn on_leave(&mut self, session: SessionId, call: CallId) {
        self.writes.leaving.push(Leaving { session, call, after: self.writes.last });
        self.timers.arm(Timer::Leave, self.now.mono + LEAVE_FLUSH_TIMEOUT);
        self.leave_if_known();
    }

    fn leave_if_known(&mut self) {
        if self.writes.leaving.is_empty() {
            return;
        }
        let shared = self.writes.open.iter().find(|(_, it)| it.is_shared()).map(|(id, _)| *id);
        let is_known = |it: &Leaving| shared.is_none_or(|first| first > it.after);
        let (known, waiting) = mem::take(&mut self.writes.leaving).into_iter().partition(is_known);
        self.writes.leaving = waiting;
        self.leave_all(known);
    }

    /// Completes the pending leaves after their timeout.
    pub(super) fn force_leave(&mut self) {
        let all = mem::take(&mut self.writes.leaving);
        self.leave_all(all);
    }

    fn leave_all(&mut self, all: Vec<Leaving>) {
        for Leaving { session, call, .. } in all {
            self.leave(session, call);
        }
    }

    /// Resends unacknowledged data over a remaining link after another link to `peer` failed.
    pub(super) fn resend_all(&mut self, peer: PeerId) {
        let Some(link) = self.links.subscribed(peer) else { return };
        let acked = self.writes.acked.get(&peer).copied().unwrap_or_default();
        for delta in self.owned.delta_since(self.config.me, acked) {
            self.send(link, Message::Owned(delta));
        }
        self.resend_pending(peer);
    }

    /// Resends the writes and reads that `peer` has not answered.
    pub(super) fn resend_pending(&mut self, peer: PeerId) {
        let Some(link) = self.links.subscribed(peer) else { return };
        let batches: Vec<_> = self
            .writes
            .open
            .iter()
            .filter_map(|(id, it)| match &it.payload {
                Payload::Shared { records, .. } if it.missing.contains(&peer) => {
                    Some((*id, records.clone()))
                }
                Payload::Shared { .. } | Payload::Owned(_) => None,
            })
            .collect();
        for (batch, records) in batches {
            self.send_paced(vec![link], Purpose::Write(batch), records);
        }
        self.resend_reads(peer, link);
    }
}
