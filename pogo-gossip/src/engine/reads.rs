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
    membership::MembershipError,
    node::Answer,
    record::{Key, Record},
    time::Timestamp,
};
use xxhash_rust::xxh3::xxh3_128;

use super::{
    CallId, LinkId, Output,
    env::Env,
    quorum::{Quorum, has_quorum},
    timers::Timer,
    topology::Topology,
    view::View,
};
use crate::{
    message::Message,
    peer::{Address, PeerId},
    shared_records::{ScopedKey, SharedStore},
};

/// After this long, the responses of a quorum are enough.
const WAIT_FOR_ALL: Duration = Duration::from_secs(1);

/// Records up to this size are sent even if the reader has them.
const UNCONDITIONAL_BYTES: usize = 16 * 1024;

/// Returns the key that follows `key` in a request if the reader has this large record. No record has such a key.
fn validator(key: &ScopedKey, record: &Record) -> Option<ScopedKey> {
    record.value.as_ref().filter(|value| value.len() > UNCONDITIONAL_BYTES)?;
    let digest = xxh3_128(&postcard::to_vec(&record.stamp).ok()?);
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

impl PendingRead {
    fn request<A>(&self, id: u64, shared: &SharedStore) -> Message<A> {
        let mut keys = Vec::with_capacity(self.keys.len());
        for key in &self.keys {
            keys.push(key.clone());
            keys.extend(shared.get(key).and_then(|record| validator(key, record)));
        }
        Message::Get { question: id, keys }
    }

    fn has_quorum(&self, view: &View) -> bool {
        has_quorum(self.quorum.as_ref(), &self.responded, view)
    }

    fn is_complete(&self, view: &View, now: Timestamp) -> bool {
        let is_late = self.quorum.is_some() && now >= self.began + WAIT_FOR_ALL;
        self.missing.is_empty() || (is_late && self.has_quorum(view))
    }
}

/// Reads that are waiting for peer responses. This part emits their answers itself.
#[derive(Debug)]
pub(super) struct Reads {
    backend: &'static str,
    /// The failure detection window.
    detection: Duration,
    open: BTreeMap<u64, PendingRead>,
    last: u64,
}

impl Reads {
    pub(super) const fn new(backend: &'static str, detection: Duration) -> Self {
        Self { backend, detection, open: BTreeMap::new(), last: 0 }
    }

    /// Starts a read of `keys` from every live peer, and returns the requests to send. The answer
    /// contains the newest version of each record.
    pub(super) fn begin<A: Address>(
        &mut self,
        call: CallId,
        keys: Vec<ScopedKey>,
        quorum: Option<Quorum>,
        topology: &Topology<'_, A>,
        shared: &SharedStore,
        env: &mut Env<A>,
    ) -> Vec<(LinkId, Message<A>)> {
        let Topology { links, view, .. } = topology;

        let is_local = quorum.is_some() && has_quorum(quorum.as_ref(), &BTreeSet::new(), view);
        let mut missing = if is_local { BTreeSet::new() } else { topology.expected_responders() };
        missing.retain(|peer| view.is_awaited(*peer, quorum.is_some()));
        missing
            .retain(|peer| quorum.as_ref().is_none_or(|quorum| quorum.may_read_from(*peer, view)));

        let timeout =
            if quorum.is_some() { self.detection.min(WAIT_FOR_ALL) } else { self.detection };
        let responded = BTreeSet::new();
        let read = PendingRead { call, keys, missing, responded, quorum, began: env.now.mono };
        self.last += 1;
        let id = self.last;

        let subscribed = read.missing.iter().filter_map(|peer| links.subscribed(*peer));
        let requests = subscribed.map(|link| (link, read.request(id, shared))).collect();

        self.open.insert(id, read);
        env.arm_after(Timer::PendingRead(id), timeout);
        self.check(id, view, shared, env);
        requests
    }

    /// Handles the end of a peer's response. Its records have been merged into `shared`.
    pub(super) fn on_response<A: Address>(
        &mut self,
        id: u64,
        peer: PeerId,
        view: &View,
        shared: &SharedStore,
        env: &mut Env<A>,
    ) {
        if let Some(read) = self.open.get_mut(&id) {
            read.missing.remove(&peer);
            read.responded.insert(peer);
            self.check(id, view, shared, env);
        }
    }

    /// Stops waiting for a peer that failed or left.
    pub(super) fn forget<A: Address>(
        &mut self,
        peer: PeerId,
        view: &View,
        shared: &SharedStore,
        env: &mut Env<A>,
    ) {
        let waiting = self.open.iter_mut();
        let waiting = waiting.filter_map(|(id, read)| read.missing.remove(&peer).then_some(*id));
        let waiting: Vec<u64> = waiting.collect();
        for id in waiting {
            self.check(id, view, shared, env);
        }
    }

    /// Fails a read, unless bulk data is moving on the link to every peer that has not responded.
    pub(super) fn on_timeout<A: Address>(
        &mut self,
        id: u64,
        topology: &Topology<'_, A>,
        shared: &SharedStore,
        env: &mut Env<A>,
    ) {
        self.check(id, topology.view, shared, env);
        let Some(read) = self.open.get(&id) else { return };

        let progressed =
            read.missing.iter().map(|peer| topology.links.last_progress(*peer)).min().flatten();
        let deadline = progressed.map_or(read.began, |at| at.max(read.began)) + self.detection;
        if deadline > env.now.mono {
            return env.timers.arm(Timer::PendingRead(id), deadline);
        }

        let Some(read) = self.open.remove(&id) else { return };
        let reason = format!("read timed out: {} live peer(s) did not respond", read.missing.len());
        env.refuse(read.call, MembershipError::Unavailable { backend: self.backend, reason });
    }

    /// Returns the requests that `peer` has not answered. They may have been lost or never sent.
    pub(super) fn unanswered_by<A>(&self, peer: PeerId, shared: &SharedStore) -> Vec<Message<A>> {
        let open = self.open.iter().filter(|(_, read)| read.missing.contains(&peer));
        open.map(|(id, read)| read.request(*id, shared)).collect()
    }

    /// Answers the read `id` if it is complete.
    fn check<A: Address>(&mut self, id: u64, view: &View, shared: &SharedStore, env: &mut Env<A>) {
        if !self.open.get(&id).is_some_and(|read| read.is_complete(view, env.now.mono)) {
            return;
        }

        env.timers.disarm(Timer::PendingRead(id));
        let Some(read) = self.open.remove(&id) else { return };
        if !read.has_quorum(view) {
            let reason = "too few members for a quorum responded to the read".to_owned();
            let error = MembershipError::Unavailable { backend: self.backend, reason };
            return env.refuse(read.call, error);
        }

        let records = read.keys.iter().map(|key| shared.get(key).cloned()).collect();
        env.emit(Output::Answer { call: read.call, answer: Answer::Got(records) });
    }
}

/// Returns the records that answer a peer's request for `keys`.
pub(super) fn serve(keys: Vec<ScopedKey>, shared: &SharedStore) -> Vec<(ScopedKey, Record)> {
    let mut keys = keys.into_iter().peekable();
    let mut found = Vec::new();
    while let Some(key) = keys.next() {
        let Some(record) = shared.get(&key) else { continue };
        let reader_has_record =
            validator(&key, record).is_some_and(|validator| keys.peek() == Some(&validator));
        if !reader_has_record {
            found.push((key, record.clone()));
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::engine::fixture::{DETECTION, Peers, advance, env, key, outputs, peer, record};

    const CALL: CallId = CallId(7);

    #[test]
    fn read_waits_until_every_peer_has_responded_or_failed() {
        let peers = Peers::linked(&[2, 3]);
        let mut env = env();
        let mut shared = SharedStore::default();
        let mut reads = Reads::new("gossip", DETECTION);
        let requests =
            reads.begin(CALL, vec![key("a")], None, &peers.topology(), &shared, &mut env);
        assert_eq!(requests.len(), 2);
        shared.merge_copy(&key("a"), &record(1, "v"));
        reads.on_response(1, peer(2), &peers.view, &shared, &mut env);
        assert!(outputs(&mut env).is_empty());
        assert_eq!(reads.unanswered_by(peer(3), &shared), [requests[1].1.clone()]);
        reads.forget(peer(3), &peers.view, &shared, &mut env);
        assert!(matches!(
            &outputs(&mut env)[..],
            [Output::Answer { call: CALL, answer: Answer::Got(got) }] if *got == [Some(record(1, "v"))]
        ));
        assert_eq!(env.timers.next(), None);
    }

    #[test]
    fn silent_peer_fails_a_read_unless_a_quorum_has_responded() {
        let peers = Peers::linked(&[2, 3]);
        let shared = SharedStore::default();
        for quorum in [None, Some(peers.quorum(2))] {
            let succeeds = quorum.is_some();
            let mut env = env();
            let mut reads = Reads::new("gossip", DETECTION);
            reads.begin(CALL, vec![key("a")], quorum, &peers.topology(), &shared, &mut env);
            reads.on_response(1, peer(2), &peers.view, &shared, &mut env);
            advance(&mut env, DETECTION);
            reads.on_timeout(1, &peers.topology(), &shared, &mut env);
            let [Output::Answer { answer, .. }] = &outputs(&mut env)[..] else {
                panic!("no answer")
            };
            assert_eq!(matches!(answer, Answer::Got(_)), succeeds, "{answer:?}");
        }
    }

    #[test]
    fn large_record_is_not_served_to_a_reader_that_has_it() {
        let mut shared = SharedStore::default();
        let large = record(1, &"x".repeat(UNCONDITIONAL_BYTES + 1));
        shared.merge_copy(&key("a"), &large);
        assert_eq!(serve(vec![key("a")], &shared).len(), 1);
        assert!(serve(vec![key("a"), validator(&key("a"), &large).unwrap()], &shared).is_empty());
    }
}
