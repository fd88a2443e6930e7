//! Measures the turns of entities, for `/metrics` and `/v1/kinds`.
//!
//! A run looks its kind up once, and then addresses handlers by index. Recording takes one lock and reads no clock.
//! Nothing here affects what an entity does.

pub(crate) mod activity;
mod recent;
pub(crate) mod totals;
pub(crate) mod turn;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use pogo_core::id::ChildId;
use tokio::time::Instant;

use self::{
    activity::{KindActivity, STEP},
    recent::{Load, Recent},
    totals::KindTotals,
    turn::{TurnOutcome, TurnTime},
};

/// The meters of one member, for each kind of entity that has run on it.
#[derive(Debug, Default)]
pub(crate) struct EntityMeters(Mutex<BTreeMap<&'static str, Arc<KindMeter>>>);

#[derive(Debug)]
struct KindMeter {
    created: Instant,
    /// How far into a [`STEP`] the wall clock was at that time. It aligns the steps of all members.
    phase: Duration,
    counts: Mutex<Counts>,
}

#[derive(Debug)]
struct Counts {
    totals: KindTotals,
    recent: Recent,
    /// The number of runs so far.
    runs: u64,
    /// Since when the outbox of each sending run has waited, with the run's number.
    outboxes: BTreeSet<(Instant, u64)>,
}

/// Records the turns of one run of an entity.
#[derive(Debug)]
pub struct RunMeter {
    kind: Arc<KindMeter>,
    load: Load,
    outbox_since: Option<Instant>,
}

impl EntityMeters {
    /// Returns the meter for a new run. `wall` is the time since the Unix epoch.
    pub(crate) fn begin_run(
        &self,
        kind: &'static str,
        handlers: impl Iterator<Item = &'static str>,
        id: ChildId,
        wall: Duration,
    ) -> RunMeter {
        let create = || Arc::new(KindMeter::new(handlers, wall));
        let kind = Arc::clone(lock(&self.0).entry(kind).or_insert_with(create));
        let mut counts = lock(&kind.counts);
        counts.runs += 1;
        let load = Load::new(id, counts.runs);
        drop(counts);
        RunMeter { kind, load, outbox_since: None }
    }

    pub(crate) fn totals(&self, now: Instant) -> BTreeMap<&'static str, KindTotals> {
        lock(&self.0).iter().map(|(name, kind)| (*name, kind.totals(now))).collect()
    }

    pub(crate) fn activity(&self, now: Instant) -> BTreeMap<String, KindActivity> {
        lock(&self.0).iter().map(|(name, kind)| ((*name).to_owned(), kind.activity(now))).collect()
    }
}

impl KindMeter {
    fn new(handlers: impl Iterator<Item = &'static str>, wall: Duration) -> Self {
        let totals = KindTotals::new(handlers);
        let recent = Recent::new(totals.handlers.len());
        Self {
            created: Instant::now(),
            phase: Duration::new(wall.as_secs() % STEP.as_secs(), wall.subsec_nanos()),
            counts: Mutex::new(Counts { totals, recent, runs: 0, outboxes: BTreeSet::new() }),
        }
    }

    /// Returns the time since the start of the first step.
    fn time(&self, now: Instant) -> Duration {
        now.saturating_duration_since(self.created).saturating_add(self.phase)
    }

    fn totals(&self, now: Instant) -> KindTotals {
        let counts = lock(&self.counts);
        let mut totals = counts.totals.clone();
        if let Some((since, _)) = counts.outboxes.first() {
            totals.outbox_age = now.saturating_duration_since(*since);
        }
        totals
    }

    fn activity(&self, now: Instant) -> KindActivity {
        let counts = lock(&self.counts);
        let handlers = counts.totals.shown().map(|(index, handler)| (index, handler.name));
        counts.recent.read(self.time(now), handlers)
    }
}

impl RunMeter {
    /// Counts turns whose outcomes have become final at `now`.
    pub fn record(
        &mut self,
        now: Instant,
        turns: impl IntoIterator<Item = (TurnTime, TurnOutcome)>,
    ) {
        let time = self.kind.time(now);
        let Counts { totals, recent, .. } = &mut *lock(&self.kind.counts);
        let slice = recent.slice_at(time);
        for (turn, outcome) in turns {
            totals.count(turn, outcome);
            slice.count(&mut self.load, turn, outcome);
        }
        slice.rank(&self.load);
    }

    /// Records the size of a state that has been stored.
    pub fn record_state(&self, bytes: usize) {
        lock(&self.kind.counts).totals.states.take(bytes);
    }

    /// Sets since when the entity's outbox has waited for a delivery. `None` means that it is empty.
    pub fn set_outbox_since(&mut self, since: Option<Instant>) {
        if since == self.outbox_since {
            return;
        }

        let outboxes = &mut lock(&self.kind.counts).outboxes;
        if let Some(earlier) = self.outbox_since {
            outboxes.remove(&(earlier, self.load.run));
        }
        outboxes.extend(since.map(|since| (since, self.load.run)));
        self.outbox_since = since;
    }
}

impl Drop for RunMeter {
    fn drop(&mut self) {
        self.set_outbox_since(None);
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests;
