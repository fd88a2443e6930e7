//! Queues requests to the backend, and sends them as flow control allows.

mod operations;
mod window;

pub(in crate::node) use self::operations::{ChangeId, ChildWrite, Lookup, Purpose, Write};

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use self::{
    operations::{Class, Lane},
    window::{REQUESTS, Window},
};
use super::{
    MembershipRequest, StuckWrites,
    wire::{OwnedKey, claim_key},
};
use crate::{
    id::{ChildId, RequestId},
    membership::{Backoff, Expect, MemberStatus, Put},
    record::{Key, Record, Stamp},
    time::Timestamp,
};

/// The most requests with small records that one lane has in flight to a store. A request costs a store far more than a
/// record, so the operations that wait meanwhile share the next one.
const STORE_REQUESTS: usize = 4;

/// The most releases in flight. The runs of a drain exit one by one, and each would otherwise get a request of its own.
const RELEASE_REQUESTS: usize = 2;

/// A write counts as stuck after waiting this long.
const STUCK_AFTER: Duration = Duration::from_secs(10);

/// A backend request in flight.
#[derive(Debug, Clone)]
pub(in crate::node) enum Open {
    Status(MemberStatus),
    Publish(Vec<OwnedKey>),
    Put(Vec<Write>),
    Get(Vec<(Key, Lookup)>),
    Collect(Vec<(Key, Stamp)>),
    /// The ids are sorted, for binary search.
    Acquire(Vec<ChildId>),
    Release(Vec<ChildId>),
    Leave,
}

/// The backend requests that are queued, in flight or waiting for a retry.
#[derive(Debug, Clone)]
pub(in crate::node) struct SendQueue {
    now: Timestamp,
    has_compare_and_set: bool,
    puts: BTreeMap<Lane, Window<Write>>,
    gets: BTreeMap<Lane, Window<(Key, Lookup)>>,
    acquires: BTreeSet<ChildId>,
    releases: BTreeSet<ChildId>,
    pub(super) failed: Failed,
    open: BTreeMap<RequestId, Open>,
    /// The window capacity that each read or write in flight takes.
    charges: BTreeMap<RequestId, (Lane, usize)>,
    /// Writes in flight whose client has already received "outcome unknown".
    given_up: BTreeSet<RequestId>,
    /// The error of the latest write, unless a later one has succeeded.
    error: Option<String>,
    /// Whether the latest write of a child's state has failed.
    has_state_failed: bool,
    last: RequestId,

    pub(super) backoff: Backoff,
}

/// The operations that wait for a retry.
#[derive(Debug, Clone, Default)]
pub(super) struct Failed {
    pub(super) puts: Vec<Write>,
    pub(super) gets: Vec<(Key, Lookup)>,
    pub(super) acquires: BTreeSet<ChildId>,
    pub(super) releases: BTreeSet<ChildId>,
}

impl Default for SendQueue {
    fn default() -> Self {
        Self {
            now: Timestamp::ZERO,
            has_compare_and_set: false,
            puts: BTreeMap::new(),
            gets: BTreeMap::new(),
            acquires: BTreeSet::new(),
            releases: BTreeSet::new(),
            failed: Failed::default(),
            open: BTreeMap::new(),
            charges: BTreeMap::new(),
            given_up: BTreeSet::new(),
            error: None,
            has_state_failed: false,
            last: RequestId::default(),

            backoff: Backoff::new(Duration::from_millis(50), Duration::from_secs(2)),
        }
    }
}

impl SendQueue {
    pub(in crate::node) const fn set_time(&mut self, now: Timestamp) {
        self.now = now;
    }

    pub(in crate::node) fn put(&mut self, put: Put, purpose: Purpose) {
        let write = Write { put, purpose, since: self.now };
        self.enqueue(write.lane(self.has_compare_and_set), write);
    }

    /// Queues the write that wakes or creates a child for a call.
    pub(in crate::node) fn put_wake(&mut self, put: Put, purpose: Purpose) {
        let write = Write { put, purpose, since: self.now };
        self.enqueue(Lane { quorum: None, class: Class::Wake }, write);
    }

    fn enqueue(&mut self, lane: Lane, write: Write) {
        let bytes = write.bytes();
        self.puts.entry(lane).or_default().push(write, bytes);
    }

    /// Queues a background write. It has no effect if a newer record is stored.
    pub(in crate::node) fn put_in_background(&mut self, key: Key, record: Record) {
        self.put(Put { key, record, expect: Expect::Newer }, Purpose::Fact);
    }

    /// Queues a lost record. It does not overtake the write of `earlier`, if that was just queued.
    pub(in crate::node) fn write_back(&mut self, earlier: &Key, key: Key, record: Record) {
        let put = Put { key, record, expect: Expect::Newer };
        let write = Write { put, purpose: Purpose::WriteBack, since: self.now };
        let is_last =
            |it: &Window<Write>| it.waiting().next_back().is_some_and(|it| it.put.key == *earlier);
        let lane = self.puts.iter().find(|(_, window)| is_last(window)).map(|(lane, _)| *lane);
        self.enqueue(
            lane.filter(|it| it.quorum.is_none())
                .unwrap_or_else(|| write.lane(self.has_compare_and_set)),
            write,
        );
    }

    pub(in crate::node) fn get(&mut self, key: Key, lookup: Lookup) {
        let (lane, bytes) = lookup.lane();
        self.gets.entry(lane).or_default().push((key, lookup), bytes);
    }

    pub(in crate::node) fn acquire(&mut self, id: ChildId) {
        self.acquires.insert(id);
    }

    /// Returns whether another acquire is queued for the claim, which makes earlier responses
    /// stale.
    pub(in crate::node) fn will_acquire(&self, id: &ChildId) -> bool {
        self.acquires.contains(id)
    }

    /// Queues the release of a claim. Cancels its queued acquires, which would undo the release.
    pub(in crate::node) fn release(&mut self, id: ChildId) {
        self.acquires.remove(&id);
        self.failed.acquires.remove(&id);
        self.releases.insert(id);
    }

    /// Queues all failed operations again.
    pub(in crate::node) fn retry(&mut self) {
        let failed = std::mem::take(&mut self.failed);
        for write in failed.puts {
            self.enqueue(write.lane(self.has_compare_and_set), write);
        }
        for (key, lookup) in failed.gets {
            self.get(key, lookup);
        }
        self.acquires.extend(failed.acquires);
        self.releases.extend(failed.releases);
    }

    /// Resets the backoff and retries immediately, because the session is live again.
    pub(super) fn resume(&mut self) {
        self.backoff.reset();
        self.retry();
    }

    /// Forgets the previous session's publish and status requests, so that late responses are
    /// ignored. Their content is published again.
    pub(super) fn begin_session(&mut self, has_compare_and_set: bool) {
        self.has_compare_and_set = has_compare_and_set;
        self.open.retain(|_, open| !matches!(open, Open::Publish(_) | Open::Status(_)));
    }

    /// Removes a request that has a response, and frees its capacity.
    pub(super) fn close(&mut self, request: RequestId) -> Option<Open> {
        let open = self.open.remove(&request)?;
        self.given_up.remove(&request);
        match (self.charges.remove(&request), &open) {
            (Some((lane, bytes)), Open::Put(_)) => self.puts.entry(lane).or_default().finish(bytes),
            (Some((lane, bytes)), _) => self.gets.entry(lane).or_default().finish(bytes),
            (None, _) => {}
        }
        Some(open)
    }

    /// Returns whether no request is in flight or waits for a retry.
    pub(super) fn is_idle(&self) -> bool {
        let Failed { puts, gets, acquires, releases } = &self.failed;
        self.open.is_empty()
            && puts.is_empty()
            && gets.is_empty()
            && acquires.is_empty()
            && releases.is_empty()
    }

    pub(super) fn note_success(&mut self, purpose: &Purpose) {
        self.error = None;
        self.has_state_failed &= !purpose.is_state();
    }

    pub(super) fn note_failure(&mut self, purpose: &Purpose, error: &str) {
        error.clone_into(self.error.get_or_insert_default());
        self.has_state_failed |= purpose.is_state();
    }

    /// Returns whether the latest write of state has failed, and such a write is still being retried.
    pub(in crate::node) fn is_state_failing(&self) -> bool {
        self.has_state_failed && self.unwritten().any(|it| it.purpose.is_state())
    }

    /// Returns the bytes of large values that are waiting or in flight.
    pub(in crate::node) fn bulk_bytes(&self) -> usize {
        let bulk = self.puts.iter().filter(|(lane, _)| lane.class == Class::Bulk);
        bulk.map(|(_, window)| window.total_bytes()).sum()
    }

    pub(in crate::node) fn stuck_writes(&self) -> Option<StuckWrites> {
        let stuck =
            || self.unwritten().map(|it| self.now.since(it.since)).filter(|it| *it >= STUCK_AFTER);
        Some(StuckWrites {
            waited: stuck().max()?,
            count: stuck().count(),
            error: self.error.clone(),
        })
    }

    fn retain_unsent(&mut self, matches: impl Fn(&Write) -> bool) {
        self.failed.puts.retain(&matches);
        for window in self.puts.values_mut() {
            window.retain(&matches);
        }
    }

    /// Drops the unsent operations of a failed client request. Returns the purposes of its writes in flight.
    pub(in crate::node) fn forget_request(&mut self, request: RequestId) -> Vec<Purpose> {
        self.retain_unsent(|it| it.purpose.request() != Some(request));
        let is_other = |(_, lookup): &(Key, Lookup)| lookup.request() != Some(request);
        self.failed.gets.retain(is_other);
        for window in self.gets.values_mut() {
            window.retain(is_other);
        }
        let mut in_flight = Vec::new();
        for (id, open) in &self.open {
            let Open::Put(writes) = open else { continue };
            for write in writes.iter().filter(|it| it.purpose.request() == Some(request)) {
                self.given_up.insert(*id);
                in_flight.push(write.purpose.clone());
            }
        }
        in_flight
    }

    /// Returns whether a timed-out write is still in flight. The local replica may have applied it
    /// without the node knowing, and later changes do not wait for it.
    pub(in crate::node) fn has_given_up_writes(&self) -> bool {
        !self.given_up.is_empty()
    }

    /// Drops the unsent state writes of a child's instance.
    pub(in crate::node) fn cancel_state_writes(&mut self, child: &ChildId) {
        self.retain_unsent(|it| !matches!(&it.purpose, Purpose::Child(id, ChildWrite::State { .. }) if id == child));
    }

    /// Iterates over all unacknowledged writes.
    fn unwritten(&self) -> impl Iterator<Item = &Write> {
        let open = self.open.values();
        let open = open.filter_map(|it| if let Open::Put(puts) = it { Some(puts) } else { None });
        let waiting = self.puts.values().flat_map(Window::waiting);
        self.failed.puts.iter().chain(open.flatten()).chain(waiting)
    }

    /// Returns the keys of the lost records that are still being written back.
    pub(in crate::node) fn write_backs(&self) -> BTreeSet<Key> {
        let writes = self.unwritten().filter(|it| it.purpose == Purpose::WriteBack);
        writes.map(|it| it.put.key.clone()).collect()
    }

    /// Drops the background writes of collected records. With the tombstone gone, they would create the child again (R19).
    ///
    /// A write in flight belongs to an ended session, so only its repetition could be applied.
    pub(in crate::node) fn cancel_background_writes(&mut self, keys: &BTreeSet<Key>) {
        let is_outdated =
            |write: &Write| write.purpose == Purpose::Fact && keys.contains(&write.put.key);
        self.retain_unsent(|write| !is_outdated(write));

        for open in self.open.values_mut() {
            let Open::Put(writes) = open else { continue };
            for write in writes.iter_mut().filter(|write| is_outdated(write)) {
                write.purpose = Purpose::Withdrawn;
            }
        }
    }

    /// Iterates over the children whose forwarded state is not acknowledged yet (R9).
    pub(in crate::node) fn forwarded(&self) -> impl Iterator<Item = &ChildId> {
        self.unwritten().filter_map(|it| {
            if let Purpose::Child(id, ChildWrite::Fork) = &it.purpose { Some(id) } else { None }
        })
    }

    /// Returns whether a write of this key is unacknowledged.
    pub(in crate::node) fn is_writing(&self, key: &Key) -> bool {
        self.unwritten().any(|it| it.put.key == *key)
    }

    /// Returns whether any write is unacknowledged.
    pub(in crate::node) fn has_puts(&self) -> bool {
        self.unwritten().next().is_some()
    }

    /// Returns the next read or write that a window admits, with the capacity that it takes.
    /// While `is_held`, operations on small records wait for those of the next inputs.
    fn next_request(
        &mut self,
        len: usize,
        is_held: bool,
    ) -> Option<(Open, MembershipRequest, (Lane, usize))> {
        let small = match (self.has_compare_and_set, is_held) {
            (_, true) => 0,
            (true, false) => STORE_REQUESTS,
            (false, false) => REQUESTS,
        };
        if let Some((lane, (writes, bytes))) = next_of(&mut self.puts, len, small) {
            let puts = writes.iter().map(|it| it.put.clone()).collect();
            let request = match lane.quorum {
                Some(size) => MembershipRequest::PutToQuorum(puts, size),
                None => MembershipRequest::Put(puts),
            };
            return Some((Open::Put(writes), request, (lane, bytes)));
        }
        let (lane, (reads, bytes)) = next_of(&mut self.gets, len, small)?;
        let keys = reads.iter().map(|(key, _)| key.clone()).collect();
        let request = match lane.quorum {
            Some(size) => MembershipRequest::GetFromQuorum(keys, size),
            None if lane.class == Class::Stamp => MembershipRequest::Stamps(keys),
            None => MembershipRequest::Get(keys),
        };
        Some((Open::Get(reads), request, (lane, bytes)))
    }

    /// Returns the id of the latest request. Ids increase.
    pub(in crate::node) const fn last_request(&self) -> RequestId {
        self.last
    }

    /// Registers a request as in flight, and returns its id.
    pub(in crate::node) fn open(&mut self, open: Open) -> RequestId {
        self.last = self.last.next();
        self.open.insert(self.last, open);
        self.last
    }

    /// Removes and returns the releases that may be sent now.
    fn take_releases(&mut self) -> Vec<ChildId> {
        let in_flight = self.open.values().filter(|open| matches!(open, Open::Release(_)));
        if self.releases.is_empty() || in_flight.count() >= RELEASE_REQUESTS {
            return Vec::new();
        }
        take_idle_claims(&mut self.releases, &self.open)
    }

    /// Passes each request that flow control admits to `send`. A read or write has at most `len` records.
    pub(in crate::node) fn flush(
        &mut self,
        len: usize,
        is_held: bool,
        mut send: impl FnMut(RequestId, MembershipRequest),
    ) {
        while let Some((open, request, charge)) = self.next_request(len, is_held) {
            send(self.open(open), request);
            self.charges.insert(self.last, charge);
        }

        let releases = self.take_releases();
        if !releases.is_empty() {
            let keys = releases.iter().map(claim_key).collect();
            send(self.open(Open::Release(releases)), MembershipRequest::Release(keys));
        }

        let acquires = take_idle_claims(&mut self.acquires, &self.open);
        if !acquires.is_empty() {
            let keys = acquires.iter().map(claim_key).collect();
            send(self.open(Open::Acquire(acquires)), MembershipRequest::Acquire(keys));
        }
    }
}

/// Returns the next request of any lane. Bulk comes last, because a backend may send requests in order.
fn next_of<T>(
    lanes: &mut BTreeMap<Lane, Window<T>>,
    len: usize,
    small_requests: usize,
) -> Option<(Lane, (Vec<T>, usize))> {
    lanes.iter_mut().find_map(|(lane, window)| {
        let requests = match lane.class {
            // The window of changes already bounds these, and a rollback must be sent before its request times out (R3).
            Class::Client => usize::MAX,
            Class::Wake | Class::Small | Class::Stamp => small_requests,
            Class::StartMarker | Class::Bulk => REQUESTS,
        };
        Some((*lane, window.next_request(len, requests)?))
    })
}

/// Removes and returns the claims that have no acquire in flight. The others must wait, because
/// requests and responses can be reordered (R25).
fn take_idle_claims(
    claims: &mut BTreeSet<ChildId>,
    open: &BTreeMap<RequestId, Open>,
) -> Vec<ChildId> {
    if claims.is_empty() {
        return Vec::new();
    }
    let is_in_flight = |id: &ChildId| {
        open.values().any(|it| matches!(it, Open::Acquire(ids) if ids.binary_search(id).is_ok()))
    };
    let (waiting, free): (Vec<_>, Vec<_>) =
        std::mem::take(claims).into_iter().partition(is_in_flight);
    claims.extend(waiting);
    free
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn releases_behind_a_full_window_share_one_request() {
        let mut queue = SendQueue::default();
        let mut sent = Vec::new();
        let mut flush = |queue: &mut SendQueue| {
            queue.flush(256, false, |_, request| {
                let MembershipRequest::Release(keys) = request else { panic!("{request:?}") };
                sent.push(keys.len());
            });
        };

        for number in 0..100 {
            queue.release(format!("worker/{number}").parse().unwrap());
            flush(&mut queue);
        }
        queue.close(queue.last_request());
        flush(&mut queue);

        assert_eq!(sent, [1, 1, 98]);
    }
}
