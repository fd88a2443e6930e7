//! Batches, tracks and retries requests to the backend.

use std::{
    collections::{BTreeMap, BTreeSet},
    num::NonZeroU32,
    time::Duration,
};

use crate::{
    id::{ChildId, RequestId, StateSequence},
    membership::{Backoff, Expect, MemberStatus, MembershipError, Put, PutOutcome},
    mutant::is_mutated,
    node::{
        Answer, Event, MembershipRequest, Node, Output,
        requests::ChangeId,
        timers::Timer,
        wire::{OwnedKey, claim_key},
    },
    record::{Key, Record, Stamp},
};

/// The batch size in a small cluster. Other members process one batch while the next is sent.
const BATCH: usize = 256;
/// The batch size in a large cluster.
const LARGEST_BATCH: usize = 1_000;
/// The batch size per member, between these limits. Every member reports its starts to every other,
/// so each batch costs a quadratic number of messages regardless of its size.
const BATCH_PER_MEMBER: usize = 64;

/// The reason for a write, which determines how its result is handled.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(in crate::node) enum Purpose {
    /// A client's change to a child.
    Change(ChangeId),
    /// The marker that reserves a temporary child's single start (R5).
    Spent(ChildId),
    /// The marker that a child has completed (R4).
    Done(ChildId),
    /// A checkpoint or the final state of the local instance (R9).
    State {
        id: ChildId,
        sequence: StateSequence,
        /// The number of members that must acknowledge the write.
        quorum: Option<NonZeroU32>,
    },
    /// A superseded instance's state, for the surviving instance (R8).
    Forward(ChildId),
    /// A state entry that must replace the stored record (R9).
    Repair(ChildId),
    /// The member crashes attributed to a starting child (R11).
    Crashes(ChildId),
    /// A client's cordon, uncordon or drain request.
    MemberChange(RequestId),
    /// A background write that is retried until it succeeds.
    Fact,
}

impl Purpose {
    /// Returns whether the write records a past event, and must therefore be retried even if it is
    /// rejected.
    const fn is_mark(&self) -> bool {
        matches!(
            self,
            Self::Spent(_) | Self::Done(_) | Self::Repair(_) | Self::Crashes(_) | Self::Fact
        )
    }

    const fn quorum(&self) -> Option<NonZeroU32> {
        if let Self::State { quorum, .. } = self { *quorum } else { None }
    }

    /// Returns the client request that waits for this write.
    const fn request(&self) -> Option<RequestId> {
        match self {
            Self::Change(ChangeId { request, .. }) | Self::MemberChange(request) => Some(*request),
            Self::Spent(_)
            | Self::Done(_)
            | Self::State { .. }
            | Self::Repair(_)
            | Self::Forward(_)
            | Self::Crashes(_)
            | Self::Fact => None,
        }
    }
}

/// The reason for a read, which determines how its result is handled.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(in crate::node) enum Lookup {
    /// A change of a child that needs a fresh read.
    Change(ChangeId),
    /// The state of a child that is about to start.
    State {
        id: ChildId,
        /// Distinguishes this read from those of earlier instances.
        read: u64,
        /// The number of members that must respond.
        quorum: Option<NonZeroU32>,
    },
    /// A record with this stamp, whose key the feed reported as garbage-collected (R19).
    Gone(Stamp),
}

impl Lookup {
    const fn quorum(&self) -> Option<NonZeroU32> {
        if let Self::State { quorum, .. } = self { *quorum } else { None }
    }

    /// Returns the client request that waits for this read.
    const fn request(&self) -> Option<RequestId> {
        match self {
            Self::Change(id) => Some(id.request),
            Self::State { .. } | Self::Gone(_) => None,
        }
    }
}

/// A backend request in flight.
#[derive(Debug, Clone)]
pub(in crate::node) enum Open {
    Status(MemberStatus),
    Publish(Vec<OwnedKey>),
    Put(Vec<(Put, Purpose)>),
    Get(Vec<(Key, Lookup)>),
    Collect(Vec<(Key, Stamp)>),
    /// The ids are sorted, for binary search.
    Acquire(Vec<ChildId>),
    Release(Vec<ChildId>),
    Leave,
}

/// The backend requests that are queued, in flight or waiting for a retry.
#[derive(Debug, Clone)]
pub(in crate::node) struct Outbox {
    ready: Batch,
    failed: Batch,
    open: BTreeMap<RequestId, Open>,
    /// Writes in flight whose client has already received "outcome unknown".
    given_up: BTreeSet<RequestId>,
    last: RequestId,
    last_read: u64,
    backoff: Backoff,
}

#[derive(Debug, Clone, Default)]
struct Batch {
    puts: Vec<(Put, Purpose)>,
    gets: Vec<(Key, Lookup)>,
    acquires: BTreeSet<ChildId>,
    releases: BTreeSet<ChildId>,
}

impl Batch {
    fn is_empty(&self) -> bool {
        self.puts.is_empty()
            && self.gets.is_empty()
            && self.acquires.is_empty()
            && self.releases.is_empty()
    }
}

impl Default for Outbox {
    fn default() -> Self {
        Self {
            ready: Batch::default(),
            failed: Batch::default(),
            open: BTreeMap::new(),
            given_up: BTreeSet::new(),
            last: RequestId::default(),
            last_read: 0,
            backoff: Backoff::new(Duration::from_millis(50), Duration::from_secs(2)),
        }
    }
}

impl Outbox {
    pub(in crate::node) fn put(&mut self, put: Put, purpose: Purpose) {
        self.ready.puts.push((put, purpose));
    }

    /// Queues a background write. It has no effect if a newer record is stored.
    pub(in crate::node) fn put_in_background(&mut self, key: Key, record: Record) {
        self.put(Put { key, record, expect: Expect::Newer }, Purpose::Fact);
    }

    pub(in crate::node) fn get(&mut self, key: Key, lookup: Lookup) {
        self.ready.gets.push((key, lookup));
    }

    /// Returns a new number for [`Lookup::State`].
    pub(in crate::node) const fn next_read(&mut self) -> u64 {
        self.last_read += 1;
        self.last_read
    }

    pub(in crate::node) fn acquire(&mut self, id: ChildId) {
        self.ready.acquires.insert(id);
    }

    /// Returns whether another acquire is queued for the claim, which makes earlier responses
    /// stale.
    pub(in crate::node) fn will_acquire(&self, id: &ChildId) -> bool {
        self.ready.acquires.contains(id)
    }

    /// Queues the release of a claim. Cancels its queued acquires, which would undo the release.
    pub(in crate::node) fn release(&mut self, id: ChildId) {
        self.ready.acquires.remove(&id);
        self.failed.acquires.remove(&id);
        self.ready.releases.insert(id);
    }

    /// Queues all failed operations again.
    pub(in crate::node) fn retry(&mut self) {
        let failed = std::mem::take(&mut self.failed);
        self.ready.puts.extend(failed.puts);
        self.ready.gets.extend(failed.gets);
        self.ready.acquires.extend(failed.acquires);
        self.ready.releases.extend(failed.releases);
    }

    /// Resets the backoff and retries immediately, because the session is live again.
    pub(super) fn resume(&mut self) {
        self.backoff.reset();
        self.retry();
    }

    /// Forgets the previous session's publish and status requests, so that late responses are
    /// ignored. Their content is published again.
    pub(super) fn begin_session(&mut self) {
        self.open.retain(|_, open| !matches!(open, Open::Publish(_) | Open::Status(_)));
    }

    /// Drops the unsent operations of a failed client request. Returns the purposes of its writes in flight.
    pub(in crate::node) fn forget_request(&mut self, request: RequestId) -> Vec<Purpose> {
        for batch in [&mut self.ready, &mut self.failed] {
            batch.puts.retain(|(_, purpose)| purpose.request() != Some(request));
            batch.gets.retain(|(_, lookup)| lookup.request() != Some(request));
        }
        let mut in_flight = Vec::new();
        for (id, open) in &self.open {
            let Open::Put(puts) = open else { continue };
            for (_, purpose) in puts.iter().filter(|(_, it)| it.request() == Some(request)) {
                self.given_up.insert(*id);
                in_flight.push(purpose.clone());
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
        let is_old =
            |purpose: &Purpose| matches!(purpose, Purpose::State { id, .. } if id == child);
        for batch in [&mut self.ready, &mut self.failed] {
            batch.puts.retain(|(_, purpose)| !is_old(purpose));
        }
    }

    /// Iterates over all unacknowledged writes.
    fn unwritten(&self) -> impl Iterator<Item = &(Put, Purpose)> {
        let open = self.open.values();
        let open = open.filter_map(|it| if let Open::Put(puts) = it { Some(puts) } else { None });
        open.chain([&self.ready.puts, &self.failed.puts]).flatten()
    }

    /// Returns the keys of unacknowledged background writes.
    pub(in crate::node) fn facts(&self) -> BTreeSet<Key> {
        let facts = self.unwritten().filter(|(_, purpose)| *purpose == Purpose::Fact);
        facts.map(|(put, _)| put.key.clone()).collect()
    }

    /// Iterates over the children whose forwarded state is not acknowledged yet (R9).
    pub(in crate::node) fn forwarded(&self) -> impl Iterator<Item = &ChildId> {
        let purposes = self.unwritten().map(|(_, purpose)| purpose);
        purposes.filter_map(|it| if let Purpose::Forward(id) = it { Some(id) } else { None })
    }

    /// Returns whether any write is unacknowledged.
    pub(in crate::node) fn has_puts(&self) -> bool {
        self.unwritten().next().is_some()
    }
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

fn take_batches<T>(items: &mut Vec<T>, size: usize) -> impl Iterator<Item = Vec<T>> + use<T> {
    let mut items = std::mem::take(items).into_iter();
    std::iter::from_fn(move || (items.len() > 0).then(|| items.by_ref().take(size).collect()))
}

/// Removes the operations that need a quorum, and returns them in batches with the quorum's size.
fn take_quorum_batches<T, P>(
    items: &mut Vec<(T, P)>,
    quorum: impl Fn(&P) -> Option<NonZeroU32>,
    size: usize,
) -> Vec<(NonZeroU32, Vec<(T, P)>)> {
    let mut batches = Vec::new();
    while let Some(first) = items.iter().find_map(|(_, it)| quorum(it)) {
        let mut same = items.extract_if(.., |(_, it)| quorum(it) == Some(first)).collect();
        batches.extend(take_batches(&mut same, size).map(|batch| (first, batch)));
    }
    batches
}

impl Node {
    pub(in crate::node) fn send_request(&mut self, open: Open, request: MembershipRequest) {
        self.outbox.last = self.outbox.last.next();
        let id = self.outbox.last;
        self.outbox.open.insert(id, open);
        self.emit(Output::Membership(id, request));
    }

    /// Returns the maximum number of records per request.
    pub(in crate::node) fn batch_size(&self) -> usize {
        (BATCH_PER_MEMBER * self.members.len()).clamp(BATCH, LARGEST_BATCH)
    }

    /// Sends the operations that were queued while handling an input.
    pub(in crate::node) fn flush(&mut self) {
        if !self.session.is_live() {
            return;
        }
        let size = self.batch_size();
        for (quorum, batch) in
            take_quorum_batches(&mut self.outbox.ready.puts, Purpose::quorum, size)
        {
            let puts = batch.iter().map(|(put, _)| put.clone()).collect();
            self.send_request(Open::Put(batch), MembershipRequest::PutToQuorum(puts, quorum));
        }
        for (quorum, batch) in
            take_quorum_batches(&mut self.outbox.ready.gets, Lookup::quorum, size)
        {
            let keys = batch.iter().map(|(key, _)| key.clone()).collect();
            self.send_request(Open::Get(batch), MembershipRequest::GetFromQuorum(keys, quorum));
        }
        // Without compare-and-set, a temporary child's start marker waits for every member. Send it
        // separately so that it delays no other write (R5).
        let is_separate = !self.session.has_compare_and_set();
        let is_mark = |(_, purpose): &mut (Put, Purpose)| matches!(purpose, Purpose::Spent(_));
        let puts = &mut self.outbox.ready.puts;
        let mut marks = puts.extract_if(.., |put| is_separate && is_mark(put)).collect();
        for batch in take_batches(puts, size).chain(take_batches(&mut marks, size)) {
            let puts = batch.iter().map(|(put, _)| put.clone()).collect();
            self.send_request(Open::Put(batch), MembershipRequest::Put(puts));
        }
        for batch in take_batches(&mut self.outbox.ready.gets, size) {
            let keys = batch.iter().map(|(key, _)| key.clone()).collect();
            self.send_request(Open::Get(batch), MembershipRequest::Get(keys));
        }
        let releases = take_idle_claims(&mut self.outbox.ready.releases, &self.outbox.open);
        if !releases.is_empty() {
            let keys = releases.iter().map(claim_key).collect();
            self.send_request(Open::Release(releases), MembershipRequest::Release(keys));
        }
        let acquires = take_idle_claims(&mut self.outbox.ready.acquires, &self.outbox.open);
        if !acquires.is_empty() {
            let keys = acquires.iter().map(claim_key).collect();
            self.send_request(Open::Acquire(acquires), MembershipRequest::Acquire(keys));
        }
        self.publish();
    }

    pub(in crate::node) fn on_answer(&mut self, request: RequestId, answer: Answer) {
        // Ignore responses to unknown requests, such as those of an earlier session.
        let Some(open) = self.outbox.open.remove(&request) else { return };
        self.outbox.given_up.remove(&request);
        // Reset the backoff after any success. A member may publish only reports for days, and old
        // failures must not accumulate.
        let is_all_done = self.outbox.open.is_empty() && self.outbox.failed.is_empty();
        if is_all_done && !self.publisher.has_failed() && !matches!(answer, Answer::Failed(_)) {
            self.outbox.backoff.reset();
        }
        match (open, answer) {
            (open, Answer::Failed(error)) => self.on_request_failed(open, &error),
            (Open::Status(_), Answer::Done) => self.on_status_published(),
            (Open::Publish(keys), Answer::Done) => self.on_published(keys),
            (Open::Release(ids), Answer::Done) => self.on_claims_released(&ids),
            (Open::Leave, _) => self.on_left(),
            (Open::Put(batch), Answer::Put(outcomes)) => {
                self.outbox.backoff.reset();
                for ((put, purpose), outcome) in batch.into_iter().zip(outcomes) {
                    self.on_put_outcome(put, purpose, outcome);
                }
            }
            (Open::Get(batch), Answer::Got(records)) => {
                for ((key, lookup), record) in batch.into_iter().zip(records) {
                    self.on_found(&key, lookup, record);
                }
            }
            (Open::Collect(batch), Answer::Got(remaining)) => self.on_collected(batch, remaining),
            (Open::Acquire(ids), Answer::Acquired(outcomes)) => {
                for (id, outcome) in ids.into_iter().zip(outcomes) {
                    self.on_claim_outcome(&id, outcome);
                }
            }
            (
                Open::Status(_)
                | Open::Publish(_)
                | Open::Release(_)
                | Open::Put(_)
                | Open::Get(_)
                | Open::Collect(_)
                | Open::Acquire(_),
                _,
            ) => self.bug("a backend response does not match its request type"),
        }
    }

    fn on_put_outcome(&mut self, put: Put, purpose: Purpose, outcome: PutOutcome) {
        match outcome {
            PutOutcome::Ambiguous if !self.note_put_failure(&purpose, true) => {}
            PutOutcome::Ambiguous => {
                self.note_change_failure(&purpose, None);
                self.outbox.failed.puts.push((put, purpose));
                self.retry_later();
            }
            PutOutcome::Applied => {
                let Put { key, record, .. } = put;
                self.merge_answered(&key, record.clone());
                self.on_written(purpose, &record);
            }
            // An earlier attempt was applied, and the child has since started or completed (R3).
            PutOutcome::Stale { current: Some(record) }
                if matches!(purpose, Purpose::Change(_))
                    && record.stamp.version == put.record.stamp.version =>
            {
                let put = Put { record, ..put };
                if self.session.has_compare_and_set() {
                    self.on_put_outcome(put, purpose, PutOutcome::Applied);
                } else {
                    self.note_change_failure(&purpose, None);
                    // Only the local replica may have the record, so replicate it again.
                    self.outbox.put(put, purpose);
                }
            }
            PutOutcome::Stale { current } => {
                let found = current.as_ref().map(|current| current.stamp);
                if let Some(current) = current {
                    self.merge_answered(&put.key, current);
                }
                self.on_stale(purpose, &put, found);
            }
        }
    }

    /// Records that a write has failed. Returns whether its result is still awaited.
    fn note_put_failure(&mut self, purpose: &Purpose, may_have_applied: bool) -> bool {
        if let Purpose::State { id, sequence, .. } = purpose {
            return self.on_state_write_failed(id, *sequence, may_have_applied);
        }
        self.is_awaited(purpose.request())
    }

    /// Merges a record from a response, and keeps it even if a snapshot in progress lacks it (R15).
    pub(in crate::node) fn merge_answered(&mut self, key: &Key, record: Record) {
        self.session.diff.observe_answered(key);
        self.merge_shared(key, record);
    }

    fn on_written(&mut self, purpose: Purpose, record: &Record) {
        match purpose {
            Purpose::Change(id) => self.on_change_written(&id, record.stamp),
            Purpose::Spent(id) => self.on_spent(&id, record),
            Purpose::Done(id) => self.on_completion_stored(&id),
            Purpose::State { id, sequence, .. } => self.on_state_written(&id, sequence, record),
            Purpose::Repair(id) => self.on_repaired(&id),
            Purpose::Crashes(id) => self.on_crashes_stored(&id),
            Purpose::MemberChange(request) => self.on_member_change_written(request),
            Purpose::Forward(id) => self.on_fork_sent(&id, record),
            Purpose::Fact => {}
        }
    }

    /// Handles a write that lost to the stored record, which has already been merged.
    fn on_stale(&mut self, purpose: Purpose, put: &Put, found: Option<Stamp>) {
        match purpose {
            Purpose::Change(id) => self.on_change_read(&id, found),
            // The completed version was deleted or replaced, so it needs no marker.
            Purpose::Done(id) => self.on_completion_stored(&id),
            Purpose::Spent(id) => self.drop_unspent(&id, put.record.stamp.version),
            Purpose::State { id, sequence, .. } => {
                self.on_state_conflict(&id, sequence, put, found);
            }
            Purpose::Repair(id) => self.on_repair_conflict(&id, put, found),
            Purpose::Crashes(id) => self.put_crashes(&id),
            Purpose::MemberChange(request) => self.put_member_change(request),
            Purpose::Forward(_) | Purpose::Fact => {}
        }
    }

    fn on_request_failed(&mut self, open: Open, error: &MembershipError) {
        let retryable = error.is_retryable();
        match open {
            Open::Publish(keys) => self.on_publish_failed(keys, None),
            Open::Status(status) => self.on_publish_failed(Vec::new(), Some(status)),
            Open::Put(batch) => {
                for (put, purpose) in batch {
                    let is_ambiguous =
                        retryable && !matches!(error, MembershipError::Unavailable { .. });
                    if !self.note_put_failure(&purpose, is_ambiguous) {
                        continue;
                    }
                    if !retryable && let Purpose::Repair(id) = &purpose {
                        self.on_repair_refused(id);
                    }
                    // Markers are retried because an operator may fix the cause. A client's change
                    // is retried if an earlier attempt may have been applied, because it cannot be
                    // reported as refused.
                    let must_retry = purpose.is_mark() || self.may_have_run(&purpose);
                    let too_large = matches!(error, MembershipError::TooLarge { .. });
                    if retryable || (must_retry && !too_large) {
                        self.note_change_failure(&purpose, Some(error));
                        self.outbox.failed.puts.push((put, purpose));
                    } else {
                        self.on_put_refused(purpose, error);
                    }
                }
            }
            Open::Get(mut batch) => {
                batch.retain(|(_, lookup)| self.is_awaited(lookup.request()));
                batch.retain(|(_, lookup)| match lookup {
                    Lookup::Change(id) => !self.on_change_unreadable(id),
                    Lookup::State { .. } | Lookup::Gone(_) => true,
                });
                for request in batch.iter().filter_map(|(_, lookup)| lookup.request()) {
                    self.note_request_failure(request, error);
                }
                self.outbox.failed.gets.extend(batch);
            }
            Open::Acquire(mut ids) => {
                ids.retain(|id| !self.is_claim_releasing(id));
                let reason = error.to_string();
                for id in &ids {
                    self.on_claim_refused(id, &reason);
                }
                self.outbox.failed.acquires.extend(ids);
            }
            Open::Release(ids) => self.outbox.failed.releases.extend(ids),
            Open::Collect(_) => return self.collector.end_request(),
            Open::Leave => return self.on_left(),
        }
        self.retry_later();
    }

    /// Handles a write that the backend rejected permanently.
    fn on_put_refused(&mut self, purpose: Purpose, error: &MembershipError) {
        match purpose {
            Purpose::Change(id) => self.on_change_refused(&id, error),
            Purpose::State { id, sequence, .. } => self.on_state_refused(&id, sequence, error),
            Purpose::Forward(id) => self.report_state_lost(&id, error.to_string()),
            Purpose::MemberChange(request) => self.on_member_change_refused(request, error),
            Purpose::Spent(_)
            | Purpose::Done(_)
            | Purpose::Repair(_)
            | Purpose::Crashes(_)
            | Purpose::Fact => {
                self.emit_event(Event::Bug {
                    what: format!("the backend rejected an internal record: {error}"),
                });
            }
        }
    }

    fn retry_later(&mut self) {
        let mut delay = self.outbox.backoff.next_delay(self.rng.next_u64());
        if is_mutated("retries at once") {
            delay = Duration::ZERO;
        }
        self.timers.arm_by(Timer::Retry, self.now.mono + delay);
    }

    fn on_found(&mut self, key: &Key, lookup: Lookup, record: Option<Record>) {
        if let Some(record) = record.clone() {
            self.merge_answered(key, record);
        }
        match lookup {
            Lookup::Change(id) => self.on_change_read(&id, record.map(|record| record.stamp)),
            Lookup::Gone(stamp) if record.is_none() => self.drop_if_unchanged(key, stamp),
            Lookup::Gone(_) => {}
            Lookup::State { id, read, .. } => self.on_state_read(&id, read, record.as_ref()),
        }
    }
}
