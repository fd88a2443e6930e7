//! Chooses the entities that stop if places or bytes are short (R46).

use std::{
    collections::{BTreeMap, BTreeSet},
    mem,
    time::Duration,
};

use pogo_core::{
    id::{ChildId, RunId},
    time::Timestamp,
};

use super::{
    Cause, Effect, Host, Timer, Workload,
    slot::{Phase, Slot},
};

/// How long only a receiver can displace a sender. That covers all attempts of a message whose handler fails, which a run counts
/// in memory.
pub(super) const SENDER_TURN: Duration = Duration::from_secs(30);
/// The shortest stay of an entity that would be woken again at once.
const SHORT_TURN: Duration = Duration::from_secs(1);
/// The shortest stay of a receiver. Only the run that has answered a probe accepts the messages after it.
const RECEIVER_TURN: Duration = Duration::from_millis(250);
/// How often evictions are attempted while a shortage lasts.
const ROUND: Duration = Duration::from_millis(20);
/// The most entities that one round finds in use. This bounds its work.
const MAX_MISSES: usize = 256;

/// The order in which entities are evicted.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Rank {
    /// The entity is vacant, or no request has needed it.
    Spare,
    Used,
    Watched,
    Sending,
}

/// An entity's place in the order of eviction.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Position {
    rank: Rank,
    /// The latest use. For a sender, this is the start of its turn, because retries are not a use.
    since: Timestamp,
    run: RunId,
}

/// The running entities, in the order of eviction.
#[derive(Debug, Default)]
pub(super) struct Candidates {
    order: BTreeMap<Position, ChildId>,
    bytes: usize,
    /// The runs that this round has evicted, and whose places are not free yet.
    leaving: BTreeSet<RunId>,
    misses: usize,
}

impl Candidates {
    /// Returns the size of the checkpoints of all running entities.
    pub(super) const fn bytes(&self) -> usize {
        self.bytes
    }

    /// Stops counting on the runs that are slow to exit.
    pub(super) fn begin_round(&mut self) {
        self.leaving.clear();
        self.misses = 0;
    }

    pub(super) fn end_eviction(&mut self, run: RunId) {
        self.leaving.remove(&run);
    }

    pub(super) fn remove(&mut self, slot: &mut Slot) {
        self.bytes -= mem::take(&mut slot.counted_bytes);
        if let Some(position) = slot.position.take() {
            self.order.remove(&position);
        }
    }

    fn insert(&mut self, id: &ChildId, slot: &mut Slot, rank: Rank, since: Timestamp) {
        self.remove(slot);

        slot.counted_bytes = slot.row.bytes.unwrap_or_default();
        self.bytes += slot.counted_bytes;
        let position = slot.position.insert(Position { rank, since, run: slot.run });
        self.order.insert(*position, id.clone());
    }

    /// Returns the first entity that a wake with this cause may displace.
    fn first(&self, cause: Cause, now: Timestamp) -> Option<&ChildId> {
        let turns = [
            (Rank::Spare, Duration::ZERO, 0),
            (Rank::Used, Duration::ZERO, 0),
            (Rank::Watched, SHORT_TURN, 0),
            (Rank::Sending, SENDER_TURN, 0),
            // Receivers skip the oldest sender, so that one sender always completes its attempts.
            (Rank::Sending, if cause == Cause::Message { SHORT_TURN } else { SENDER_TURN }, 1),
        ];
        turns.into_iter().find_map(|(rank, turn, skipped)| {
            let start = Position { rank, since: Timestamp::ZERO, run: RunId::new(0) };
            let (position, id) = self.order.range(start..).nth(skipped)?;
            (position.rank == rank && position.since + turn <= now).then_some(id)
        })
    }
}

impl Host {
    /// Updates the position and the next review of an entity that has just been used.
    pub(super) fn rank(&mut self, id: &ChildId) {
        self.rank_from(id, self.now.mono);
        self.arm_review(id);
    }

    fn rank_from(&mut self, id: &ChildId, used: Timestamp) {
        let Some(slot) = self.slots.get_mut(id).filter(|it| it.phase == Phase::Running) else {
            return;
        };

        let rank = match slot.row.notes.workload {
            // A sender that waits for a retry is woken again in time.
            Workload::Outbox if slot.row.is_due(self.now.wall) => Rank::Sending,
            _ if slot.watched_until > used => Rank::Watched,
            Workload::Cleanup => Rank::Spare,
            _ if slot.row.exists() && slot.cause != Cause::Due => Rank::Used,
            Workload::None | Workload::Outbox => Rank::Spare,
        };
        let since = match slot.position {
            Some(it) if it.rank == Rank::Sending && rank == Rank::Sending => it.since,
            _ if slot.cause == Cause::Message => used.max(slot.started + RECEIVER_TURN),
            _ => used,
        };
        self.candidates.insert(id, slot, rank, since);
    }

    pub(super) fn free_places(&mut self, count: usize, cause: Cause) {
        self.timers.arm_by(Timer::Eviction, self.now.mono + ROUND);
        while self.candidates.leaving.len() < count && self.evict_next(cause) {}
    }

    /// Keeps a quarter of the bytes free, because the size of a row is unknown before its load.
    pub(super) fn free_bytes(&mut self) {
        while self.candidates.bytes > self.max_bytes() / 4 * 3 {
            self.timers.arm_by(Timer::Eviction, self.now.mono + ROUND);

            // Senders that have filled the memory would keep their receivers from being loaded.
            let is_full = self.candidates.bytes >= self.max_bytes();
            if !self.evict_next(if is_full { Cause::Message } else { Cause::Call }) {
                return;
            }
        }
    }

    /// Tries the next candidate. Returns `false` if this round has none left.
    fn evict_next(&mut self, cause: Cause) -> bool {
        let first = self.candidates.first(cause, self.now.mono);
        let Some(id) = first.filter(|_| self.candidates.misses < MAX_MISSES).cloned() else {
            return false;
        };
        let Some(slot) = self.slots.get_mut(&id) else { return false };

        self.candidates.remove(slot);
        if slot.is_working() {
            self.on_eviction_refused(&id);
            return true;
        }

        let run = slot.run;
        let awaits_request = slot.cause != Cause::Due && self.now.mono < slot.started + SHORT_TURN;
        self.candidates.leaving.insert(run);
        self.emit(Effect::Evict { id, run, awaits_request });
        true
    }

    pub(super) fn on_eviction_refused(&mut self, id: &ChildId) {
        let Some(slot) = self.slots.get(id) else { return };
        self.candidates.end_eviction(slot.run);
        self.candidates.misses += 1;
        self.rank_from(id, self.now.mono + ROUND);
    }
}
