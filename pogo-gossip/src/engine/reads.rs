//! Reads records from all live peers, so that a lagging replica does not report them as absent
//! (R3). A read from a quorum waits only briefly for the others, and a quorum of one reads the local replica.
//!
//! A read is conditional for the large records that the reader has. Otherwise every peer would compress and send a
//! child's state again during each move.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use pogo_core::{
    id::Scope,
    membership::MembershipError,
    node::Answer,
    record::{Key, Record},
    time::Timestamp,
};
use xxhash_rust::xxh3::xxh3_128;

use super::{CallId, Engine, LinkId, Output, pacing::Purpose, quorum::Quorum, timers::Timer};
use crate::{
    message::Message,
    peer::{Address, PeerId},
    shared_records::ScopedKey,
};

/// After this long, the responses of a quorum are enough.
const WAIT_FOR_ALL: Duration = Duration::from_secs(1);

/// Records up to this size are sent even if the reader has them.
const UNCONDITIONAL_BYTES: usize = 16 * 1024;

/// Returns the key that follows `key` in a request if the reader has this large record. No record has such a key, so
/// 0.3.0 and earlier ignore it.
fn validator(key: &ScopedKey, record: &Record) -> Option<ScopedKey> {
    record.value.as_ref().filter(|it| it.len() > UNCONDITIONAL_BYTES)?;
    let digest = xxh3_128(&postcard::to_allocvec(&record.stamp).ok()?);
    Some(ScopedKey { scope: key.scope.clone(), key: Key::new(format!("unless/{digest:032x}")) })
}

#[derive(Debug)]
struct PendingRead {
    call: CallId,
    keys: Vec<ScopedKey>,
    missing: BTreeSet<PeerId>,
    responded: BTreeSet<PeerId>,
    quorum: Option<Quorum>,
    began: Timestamp,
}

/// Reads that are waiting for peer responses.
#[derive(Debug, Default)]
pub(super) struct PendingReads {
    open: BTreeMap<u64, PendingRead>,
    last: u64,
}

impl<A: Address> Engine<A> {
    /// Requests `keys` from every live peer. The response contains the newest version of each.
    pub(super) fn ask(
        &mut self,
        scope: &Scope,
        keys: Vec<Key>,
        quorum: Option<Quorum>,
        call: CallId,
    ) {
        let scoped = |key| ScopedKey { scope: scope.clone(), key };
        let keys: Vec<ScopedKey> = keys.into_iter().map(scoped).collect();
        let is_local = quorum.is_some() && self.has_quorum(quorum.as_ref(), &BTreeSet::new());
        let mut missing = if is_local { BTreeSet::new() } else { self.expected_responders() };
        missing.retain(|peer| self.view.is_awaited(*peer, quorum.is_some()));
        self.reads.last += 1;
        let id = self.reads.last;
        for peer in &missing {
            if let Some(link) = self.links.subscribed(*peer) {
                self.send(link, Message::Get { question: id, keys: self.with_validators(&keys) });
            }
        }
        let (began, mut due) = (self.now.mono, self.detected_by(self.now.mono));
        if quorum.is_some() {
            due = due.min(began + WAIT_FOR_ALL);
        }
        let responded = BTreeSet::new();
        self.reads.open.insert(id, PendingRead { call, keys, missing, responded, quorum, began });
        self.timers.arm(Timer::PendingRead(id), due);
        self.check_read(id);
    }

    fn with_validators(&self, keys: &[ScopedKey]) -> Vec<ScopedKey> {
        let mut request = Vec::with_capacity(keys.len());
        for key in keys {
            request.push(key.clone());
            request.extend(self.shared.get(key).and_then(|record| validator(key, record)));
        }
        request
    }

    /// Resends unanswered reads on a new link, because they may have been lost or never sent.
    pub(super) fn resend_reads(&mut self, peer: PeerId, link: LinkId) {
        let open = self.reads.open.iter().filter(|(_, it)| it.missing.contains(&peer));
        let open: Vec<_> = open
            .map(|(id, it)| Message::Get { question: *id, keys: self.with_validators(&it.keys) })
            .collect();
        for message in open {
            self.send(link, message);
        }
    }

    /// Serves a read request from a peer.
    pub(super) fn on_get(&mut self, link: LinkId, question: u64, keys: Vec<ScopedKey>) {
        let (mut keys, mut found) = (keys.into_iter().peekable(), Vec::new());
        while let Some(key) = keys.next() {
            let Some(record) = self.shared.get(&key) else { continue };
            if validator(&key, record).is_none_or(|it| keys.peek() != Some(&it)) {
                found.push((key, record.clone()));
            }
        }
        self.send_paced(vec![link], Purpose::Reply(question), found);
    }

    pub(super) fn on_read_response(&mut self, peer: PeerId, id: u64) {
        if let Some(question) = self.reads.open.get_mut(&id) {
            question.missing.remove(&peer);
            question.responded.insert(peer);
            self.check_read(id);
        }
    }

    pub(super) fn forget_reads_from(&mut self, peer: PeerId) {
        let waiting = self.reads.open.iter_mut();
        let waiting = waiting.filter_map(|(id, it)| it.missing.remove(&peer).then_some(*id));
        let waiting: Vec<u64> = waiting.collect();
        for id in waiting {
            self.check_read(id);
        }
    }

    fn check_read(&mut self, id: u64) {
        let is_complete = |it: &PendingRead| {
            let is_late = it.quorum.is_some() && self.now.mono >= it.began + WAIT_FOR_ALL;
            it.missing.is_empty() || (is_late && self.has_quorum(it.quorum.as_ref(), &it.responded))
        };
        if !self.reads.open.get(&id).is_some_and(is_complete) {
            return;
        }
        self.timers.disarm(Timer::PendingRead(id));
        let Some(question) = self.reads.open.remove(&id) else { return };
        if !self.has_quorum(question.quorum.as_ref(), &question.responded) {
            let (backend, reason) = (
                self.config.backend,
                "too few members for a quorum responded to the read".to_owned(),
            );
            return self.refuse(question.call, MembershipError::Unavailable { backend, reason });
        }
        let records = question.keys.iter().map(|key| self.shared.get(key).cloned()).collect();
        self.emit(Output::Answer { call: question.call, answer: Answer::Got(records) });
    }

    /// Fails a read, unless bulk data is moving on the link to every peer that has not responded.
    pub(super) fn time_out_read(&mut self, id: u64) {
        self.check_read(id);
        let Some(read) = self.reads.open.get(&id) else { return };
        let progressed = read.missing.iter().map(|peer| self.last_progress(*peer)).min().flatten();
        let deadline = self.detected_by(progressed.map_or(read.began, |at| at.max(read.began)));
        if deadline > self.now.mono {
            return self.timers.arm(Timer::PendingRead(id), deadline);
        }
        let Some(question) = self.reads.open.remove(&id) else { return };
        let backend = self.config.backend;
        let reason =
            format!("read timed out: {} live peer(s) did not respond", question.missing.len());
        self.refuse(question.call, MembershipError::Unavailable { backend, reason });
    }
}
