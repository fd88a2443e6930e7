//! The recent activity of a kind of entity on one member. Members exchange it as JSON, so new fields need defaults.

use std::{collections::BTreeMap, time::Duration};

use pogo_core::id::ChildId;
use serde::{Deserialize, Serialize};

/// The time that the current rates cover.
pub const WINDOW: Duration = Duration::from_secs(30);
/// The length of a step of the history.
pub const STEP: Duration = Duration::from_secs(10);
/// The number of steps in the history.
pub const STEPS: u64 = 30;
/// The number of buckets for handler times. Each doubling of the microseconds has four, up to 268 s.
pub(super) const BUCKETS: usize = 108;

/// What the entities of one kind have recently done on one member.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[non_exhaustive]
pub struct KindActivity {
    /// The rates within the [`WINDOW`], by the name of the handler.
    pub handlers: BTreeMap<String, Rates>,
    /// The entities with the most turns, and those with the most time in handlers.
    pub busiest: BTreeMap<ChildId, EntityLoad>,
    /// The finished steps that had turns. Each comes with the milliseconds since its middle, so clocks need not agree.
    pub history: Vec<(u64, Rates)>,
    /// The number of running entities, if the kind is sharded.
    #[serde(default)]
    pub running_rows: u64,
    /// The number of running entities of all sharded kinds, and their limit, if the kind is sharded.
    #[serde(default)]
    pub places: Option<(u64, u64)>,
}

/// The load of one entity within the [`WINDOW`].
#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize)]
#[non_exhaustive]
pub struct EntityLoad {
    /// Turns per second.
    pub turns: f64,
    /// The share of the time in handlers. A long turn counts when it ends, so this can exceed 1.
    pub busy: f64,
}

/// Turns per second. The rates of several members can be added.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Rates {
    /// All turns.
    pub turns: f64,
    /// The turns that neither succeeded nor were rejected by their handler.
    pub errors: f64,
    /// The turns that their handler rejected.
    pub rejections: f64,
    /// The turns by the bucket of their handler time.
    pub(super) times: BTreeMap<u8, f64>,
}

impl Rates {
    /// Adds the rates of another member or handler.
    pub fn add(&mut self, other: &Self) {
        self.turns += other.turns;
        self.errors += other.errors;
        self.rejections += other.rejections;
        for (bucket, rate) in &other.times {
            *self.times.entry(*bucket).or_default() += rate;
        }
    }

    /// Returns the handler time in milliseconds that `share` of the turns stay within, or `None` without turns.
    ///
    /// The result is the middle of a bucket, so it is off by up to an eighth.
    pub fn quantile_ms(&self, share: f64) -> Option<f64> {
        let rank = share * self.times.values().sum::<f64>();
        let mut total = 0.0;
        let (bucket, _) = self.times.iter().find(|(_, rate)| {
            total += **rate;
            total >= rank
        })?;
        let bucket = i32::from(*bucket);
        Some((lowest_micros(bucket) + lowest_micros(bucket + 1)) / 2_000.0)
    }
}

pub(super) fn bucket_of(time: Duration) -> usize {
    let micros = usize::try_from(time.as_micros()).unwrap_or(usize::MAX);
    // The three highest bits select the bucket within a doubling.
    let shift = (micros | 4).ilog2() as usize - 2;
    (4 * shift + (micros >> shift)).min(BUCKETS - 1)
}

fn lowest_micros(bucket: i32) -> f64 {
    let shift = (bucket / 4 - 1).max(0);
    f64::from(bucket - 4 * shift) * 2_f64.powi(shift)
}
