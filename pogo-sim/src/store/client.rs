//! The client-side state of a session with the simulated store.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    time::Duration,
};

use pogo_backend::store::GenerationHistory;
use pogo_core::{
    id::{BootId, Incarnation, MemberId, MemberName, RequestId},
    membership::{Event, OwnedUpdate},
    record::Key,
    time::Timestamp,
};

use super::{
    SessionId,
    data_loss::SeenCommits,
    keys::{Commit, Path, Value},
    server::Server,
};
use crate::keyed_random::Draws;

/// The latency parameters of the store.
#[derive(Debug, Clone, Copy)]
pub(super) struct StoreTiming {
    pub(super) draws: Draws,
    pub(super) latency: Duration,
    pub(super) delay: Duration,
    /// The slowdown factor applied to all delays.
    pub(super) slow: u32,
}

/// A per-connection random stream for sampling delays.
#[derive(Debug, Clone)]
pub(super) struct DelaySampler {
    pub(super) name: MemberName,
    pub(super) boot: BootId,
    drawn: u64,
}

impl DelaySampler {
    /// Creates an independent random stream for a process's `join`-th join attempt.
    pub(super) const fn new(name: MemberName, boot: BootId, join: u64) -> Self {
        Self { name, boot, drawn: join << 32 }
    }

    fn next(&mut self) -> u64 {
        self.drawn += 1;
        u64::try_from(self.boot.bits() >> 64).unwrap_or_default().wrapping_add(self.drawn)
    }

    /// Samples the one-way latency between client and server.
    pub(super) fn one_way(&mut self, timing: &StoreTiming) -> Duration {
        let counter = self.next();
        let mean = timing.latency / 2 * timing.slow;
        timing.draws.exponential("store way", self.name.as_str(), counter, mean)
    }

    /// Samples the total latency of `count` consecutive one-way trips.
    pub(super) fn trips(&mut self, timing: &StoreTiming, count: usize) -> Duration {
        (0..count).map(|_| self.one_way(timing)).sum()
    }

    /// Samples the delay between a commit and its watch event.
    pub(super) fn feed_delay(&mut self, timing: &StoreTiming) -> Duration {
        self.below("store feed", timing, timing.delay * 2 * timing.slow)
    }

    pub(super) fn below(
        &mut self,
        purpose: &str,
        timing: &StoreTiming,
        bound: Duration,
    ) -> Duration {
        if bound.is_zero() {
            return bound;
        }
        let counter = self.next();
        let bound = u64::try_from(bound.as_nanos()).unwrap_or(u64::MAX);
        Duration::from_nanos(timing.draws.below(purpose, self.name.as_str(), counter, bound))
    }

    pub(super) fn chance(&mut self, purpose: &str, timing: &StoreTiming, per_mille: u32) -> bool {
        let counter = self.next();
        per_mille > 0 && timing.draws.chance(purpose, self.name.as_str(), counter, per_mille)
    }
}

/// The client state that a process retains between sessions.
#[derive(Debug, Clone, Default)]
pub(super) struct ProcessState {
    /// The number of join attempts.
    pub(super) joins: u64,
    /// The highest store epoch that the process has seen.
    pub(super) epoch: Option<u64>,
    /// The latest changes that the process wrote or saw, used to detect data loss.
    pub(super) known: SeenCommits,
    pub(super) history: GenerationHistory,
    pub(super) incarnation: Incarnation,
    /// The previous lease, which is revoked with its keys when the process rejoins.
    pub(super) lease: Option<SessionId>,
    /// Whether the last health event reported the store as unreachable.
    pub(super) is_degraded: bool,
}

/// A request that is waiting for its response.
#[derive(Debug, Clone)]
pub(super) struct PendingRequest {
    pub(super) sent: Timestamp,
    pub(super) is_leave: bool,
    /// The store changes that the response will confirm.
    pub(super) shows: SeenCommits,
}

/// The store client of one session.
#[derive(Debug, Clone)]
pub(super) struct Client {
    pub(super) session: SessionId,
    pub(super) id: MemberId,
    pub(super) sampler: DelaySampler,
    /// The store generation that the client is connected to.
    pub(super) generation: u64,
    /// Whether the client believes that its connection works.
    pub(super) is_up: bool,
    /// The current connection's number. Messages on earlier connections are dropped.
    pub(super) link: u64,
    /// The connection that has fenced off its predecessors. Only this connection may write.
    pub(super) taken: u64,
    /// Whether the server has applied the leave request and only its reply is outstanding.
    pub(super) has_left: bool,
    /// Whether the client's process is paused.
    pub(super) is_paused: bool,
    /// The ID of the current lease renewal loop. Incrementing it cancels the previous loop.
    pub(super) renewal_loop: u64,
    confirmed: Timestamp,
    /// Lease renewals in flight, as (confirmation time, send time).
    acks: VecDeque<(Timestamp, Timestamp)>,
    pub(super) open: BTreeMap<RequestId, PendingRequest>,
    /// The arrival time of the latest request, used to keep requests in order.
    pub(super) last_arrival: Timestamp,
    pub(super) last_reply: Timestamp,
    /// The highest revision seen in a response.
    pub(super) known: u64,
    /// The next revision that the watch will deliver.
    pub(super) next: u64,
    /// The delivery time of the latest event, used to keep events in order.
    pub(super) last_due: Timestamp,
    /// The delivery time and revision of the next commit.
    pub(super) due: Option<(Timestamp, u64)>,
    /// The number of snapshot reads started.
    pub(super) reads: u64,
    /// The number of the snapshot read in progress, if any.
    pub(super) reading: Option<u64>,
    /// The revision that the watch must deliver before `Synced` is emitted.
    pub(super) syncs_at: Option<u64>,
    /// The locks that this client failed to acquire and is waiting for.
    pub(super) waiting: BTreeSet<Key>,
}

/// The effect of a commit on one member.
#[derive(Debug)]
pub(super) enum CommitEffect {
    /// The member receives these events.
    Events(Vec<Event>),
    /// The member's own membership record was deleted.
    Evicted,
}

impl Client {
    pub(super) fn new(
        session: SessionId,
        id: MemberId,
        sampler: DelaySampler,
        sent: Timestamp,
    ) -> Self {
        Self {
            session,
            id,
            sampler,
            generation: 0,
            is_up: true,
            link: 0,
            taken: 0,
            has_left: false,
            is_paused: false,
            renewal_loop: 0,
            confirmed: sent,
            acks: VecDeque::new(),
            open: BTreeMap::new(),
            last_arrival: Timestamp::ZERO,
            last_reply: Timestamp::ZERO,
            known: 0,
            next: 0,
            last_due: Timestamp::ZERO,
            due: None,
            reads: 0,
            reading: None,
            syncs_at: None,
            waiting: BTreeSet::new(),
        }
    }

    /// Returns whether the client can receive events: it is running and connected to the current
    /// store generation.
    pub(super) const fn can_read(&self, server: &Server) -> bool {
        self.is_up && !self.has_left && !self.is_paused && self.generation == server.generation
    }

    /// Returns whether the client is connected, has a valid session and has read the whole log.
    pub(super) fn is_settled(&self, server: &Server) -> bool {
        self.can_read(server)
            && self.taken == self.link
            && self.reading.is_none()
            && self.syncs_at.is_none()
            && self.next > server.revision
            && server.is_open(&self.id, self.session)
    }

    /// Returns the send time of the latest lease renewal confirmed by `now`.
    pub(super) fn renewed(&self, now: Timestamp) -> Timestamp {
        let acked = self.acks.iter().filter(|(at, _)| *at <= now).map(|(_, sent)| *sent);
        acked.max().map_or(self.confirmed, |sent| sent.max(self.confirmed))
    }

    /// Records an applied renewal whose confirmation will arrive at `at`.
    pub(super) fn await_ack(&mut self, now: Timestamp, at: Timestamp, sent: Timestamp) {
        self.confirmed = self.renewed(now);
        self.acks.retain(|(at, _)| *at > now);
        self.acks.push_back((at, sent));
    }

    /// Discards the renewal confirmations in flight on a broken connection.
    pub(super) fn lose_acks(&mut self, now: Timestamp) {
        self.confirmed = self.renewed(now);
        self.acks.clear();
    }

    /// Translates a commit into events for this member.
    pub(super) fn receive(&mut self, commit: &Commit) -> CommitEffect {
        let mut events = Vec::new();
        let mut shared = Vec::new();
        let mut owned = Vec::new();
        let mut freed = Vec::new();
        let mut gone = Vec::new();
        for change in &commit.changes {
            let after = change.after.as_ref().map(|entry| &entry.value);
            let before = change.before.as_ref().map(|entry| &entry.value);
            match (&change.path, after, before) {
                (Path::Member(_), Some(Value::Member(info)), _) => {
                    events.push(Event::MemberUp(info.clone()));
                }
                (Path::Member(_), None, Some(Value::Member(info))) if info.id == self.id => {
                    return CommitEffect::Evicted;
                }
                (Path::Member(_), None, Some(Value::Member(info))) => {
                    events.push(Event::MemberDown(info.id.clone(), commit.why));
                }
                (Path::Shared(key), Some(Value::Shared(record)), _) => {
                    shared.push((key.clone(), record.clone()));
                }
                (Path::Shared(key), None, _) => gone.push(key.clone()),
                (Path::Owned(name, key), value, _) if *name != self.id.name => {
                    let value = match value {
                        Some(Value::Owned(value)) => Some(value.clone()),
                        _ => None,
                    };
                    owned.push(OwnedUpdate { key: key.clone(), value });
                }
                (Path::Claim(key), None, _) if self.waiting.remove(key) => freed.push(key.clone()),
                // An operator deleted this member's lock. A voluntary release needs no event.
                (Path::Claim(key), None, _) if commit.author.as_ref() == Some(&self.id) => {
                    freed.push(key.clone());
                }
                _ => {}
            }
        }
        if !shared.is_empty() {
            events.push(Event::Shared(shared));
        }
        if !gone.is_empty() {
            events.push(Event::SharedGone(gone));
        }
        // With no author, the records were deleted with their owner, which `MemberDown` implies.
        if let Some(author) = commit.author.as_ref().filter(|_| !owned.is_empty()) {
            events.push(Event::Owned(author.clone(), owned));
        }
        if !freed.is_empty() {
            events.push(Event::ClaimFree(freed));
        }
        CommitEffect::Events(events)
    }
}
