//! The turns of the last minutes, in memory that does not depend on the number of entities.
//!
//! Turns are counted in the current slice of 5 s. A slice that leaves the window is added to a step of the history.

use std::{
    collections::{BTreeMap, VecDeque},
    mem,
    time::Duration,
};

use pogo_core::id::ChildId;

use super::{
    activity::{BUCKETS, EntityLoad, KindActivity, Rates, STEP, STEPS, WINDOW, bucket_of},
    turn::{TurnOutcome, TurnTime},
};

const SLICE_SECS: u64 = 5;
const WINDOW_SLICES: u64 = WINDOW.as_secs() / SLICE_SECS;
const STEP_SLICES: u64 = STEP.as_secs() / SLICE_SECS;
/// The number of entities in each ranking of a slice.
const RANKED: usize = 8;

#[derive(Debug)]
pub(super) struct Recent {
    current: Slice,
    /// The earlier slices that had turns, oldest first.
    earlier: VecDeque<Slice>,
    /// The sums of still older slices, by the number of their step.
    steps: BTreeMap<u64, Tally>,
}

#[derive(Debug)]
pub(super) struct Slice {
    number: u64,
    handlers: Vec<Tally>,
    by_turns: Vec<Load>,
    by_time: Vec<Load>,
}

#[derive(Debug, Clone)]
struct Tally {
    errors: u32,
    rejections: u32,
    times: [u32; BUCKETS],
}

/// The turns of one run in one slice. Each run counts its own, so the rankings are exact and need no table of all runs.
#[derive(Debug, Clone)]
pub(super) struct Load {
    id: ChildId,
    /// Identifies the run within its kind.
    pub(super) run: u64,
    slice: u64,
    turns: u32,
    time: Duration,
}

impl Recent {
    pub(super) fn new(handlers: usize) -> Self {
        Self { current: Slice::new(0, handlers), earlier: VecDeque::new(), steps: BTreeMap::new() }
    }

    /// Returns the slice for `time`, or the current one if that is later.
    pub(super) fn slice_at(&mut self, time: Duration) -> &mut Slice {
        let number = time.as_secs() / SLICE_SECS;
        if number > self.current.number {
            let next = Slice::new(number, self.current.handlers.len());
            self.earlier.push_back(mem::replace(&mut self.current, next));

            let expired =
                self.earlier.partition_point(|slice| slice.number + WINDOW_SLICES <= number);
            self.earlier.drain(..expired).for_each(|slice| slice.add_to(&mut self.steps));
            self.steps.retain(|step, _| step + STEPS >= number / STEP_SLICES);
        }
        &mut self.current
    }

    /// Returns the activity at `time`, with the handlers whose index and name are given.
    pub(super) fn read(
        &self,
        time: Duration,
        handlers: impl Iterator<Item = (usize, &'static str)>,
    ) -> KindActivity {
        let time = time.max(Duration::from_secs(self.current.number * SLICE_SECS));
        let window: Vec<_> =
            self.slices().filter_map(|slice| Some((slice, weight(slice.number, time)?))).collect();

        let mut activity = KindActivity { history: self.history(time), ..KindActivity::default() };
        for (index, name) in handlers {
            let rates = activity.handlers.entry(name.to_owned()).or_default();
            for (slice, weight) in &window {
                if let Some(tally) = slice.handlers.get(index) {
                    rates.add(&tally.to_rates(*weight));
                }
            }
        }

        for (slice, weight) in window {
            for load in slice.ranked() {
                let sum: &mut EntityLoad = activity.busiest.entry(load.id.clone()).or_default();
                sum.turns += f64::from(load.turns) * weight;
                sum.busy += load.time.as_secs_f64() * weight;
            }
        }
        activity
    }

    fn slices(&self) -> impl Iterator<Item = &Slice> {
        self.earlier.iter().chain([&self.current])
    }

    fn history(&self, time: Duration) -> Vec<(u64, Rates)> {
        let mut steps = self.steps.clone();
        self.slices().for_each(|slice| slice.add_to(&mut steps));

        let current = time.as_secs() / STEP.as_secs();
        let sample = |(step, tally): (&u64, &Tally)| {
            let middle = Duration::from_secs(step * STEP.as_secs()) + STEP / 2;
            let age = u64::try_from(time.saturating_sub(middle).as_millis()).unwrap_or(u64::MAX);
            (age, tally.to_rates(1.0 / STEP.as_secs_f64()))
        };

        let finished = steps.range(current.saturating_sub(STEPS)..current);
        finished.map(sample).filter(|(_, rates)| rates.turns > 0.0).collect()
    }
}

/// Returns what a turn in a slice adds to the rate at `time`, or `None` if that slice has left the window.
///
/// Each slice counts half as much as the next, so a rate shows half of a change after about 5 s. A steady rate is exact.
fn weight(slice: u64, time: Duration) -> Option<f64> {
    let of_age = |age: u64| 1.0 / f64::from(1_u32 << age);
    let seconds = Duration::from_secs(SLICE_SECS).as_secs_f64();
    let finished: f64 = (1..WINDOW_SLICES).map(|age| seconds * of_age(age)).sum();
    let age = (time.as_secs() / SLICE_SECS).saturating_sub(slice);
    (age < WINDOW_SLICES).then(|| of_age(age) / (finished + time.as_secs_f64() % seconds))
}

impl Slice {
    fn new(number: u64, handlers: usize) -> Self {
        let handlers = vec![Tally::EMPTY; handlers];
        Self { number, handlers, by_turns: Vec::new(), by_time: Vec::new() }
    }

    pub(super) fn count(&mut self, load: &mut Load, turn: TurnTime, outcome: TurnOutcome) {
        if load.slice != self.number {
            load.slice = self.number;
            load.turns = 0;
            load.time = Duration::ZERO;
        }
        load.turns = load.turns.saturating_add(1);
        load.time = load.time.saturating_add(turn.took);

        let Some(tally) = self.handlers.get_mut(turn.handler.0) else { return };
        tally.errors += u32::from(outcome.is_error());
        tally.rejections += u32::from(outcome == TurnOutcome::Rejected);
        if let Some(count) = tally.times.get_mut(bucket_of(turn.took)) {
            *count += 1;
        }
    }

    /// Updates both rankings after a run's turns have been counted.
    pub(super) fn rank(&mut self, load: &Load) {
        if load.slice == self.number && load.turns > 0 {
            load.enter(&mut self.by_turns, |entry| entry.turns);
            load.enter(&mut self.by_time, |entry| entry.time);
        }
    }

    /// Returns each run of the two rankings once.
    fn ranked(&self) -> impl Iterator<Item = &Load> {
        let is_new = |load: &&Load| self.by_turns.iter().all(|entry| entry.run != load.run);
        self.by_turns.iter().chain(self.by_time.iter().filter(is_new))
    }

    fn add_to(&self, steps: &mut BTreeMap<u64, Tally>) {
        let step = steps.entry(self.number / STEP_SLICES).or_insert(Tally::EMPTY);
        for tally in &self.handlers {
            step.errors += tally.errors;
            step.rejections += tally.rejections;
            step.times.iter_mut().zip(&tally.times).for_each(|(count, more)| *count += more);
        }
    }
}

impl Tally {
    const EMPTY: Self = Self { errors: 0, rejections: 0, times: [0; BUCKETS] };

    fn to_rates(&self, weight: f64) -> Rates {
        let rate = |count: u32| f64::from(count) * weight;
        let used = (0..=u8::MAX).zip(&self.times).filter(|(_, count)| **count > 0);
        Rates {
            turns: rate(self.times.iter().sum()),
            errors: rate(self.errors),
            rejections: rate(self.rejections),
            times: used.map(|(bucket, count)| (bucket, rate(*count))).collect(),
        }
    }
}

impl Load {
    pub(super) const fn new(id: ChildId, run: u64) -> Self {
        Self { id, run, slice: 0, turns: 0, time: Duration::ZERO }
    }

    /// Updates this run's entry, or replaces the lowest entry if this run has passed it.
    fn enter<K: Ord>(&self, ranking: &mut Vec<Self>, key: impl Fn(&Self) -> K) {
        if let Some(entry) = ranking.iter_mut().find(|entry| entry.run == self.run) {
            entry.turns = self.turns;
            entry.time = self.time;
        } else if ranking.len() < RANKED {
            ranking.push(self.clone());
        } else if let Some(lowest) = ranking.iter_mut().min_by_key(|entry| key(entry))
            && key(lowest) < key(self)
        {
            *lowest = self.clone();
        }
    }
}
