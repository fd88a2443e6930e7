//! Tracks the results of dialling each seed, and when to resolve the seeds again.

mod former_peers;

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
    time::Duration,
};

use pogo_core::membership::Backoff;

use self::former_peers::FormerPeers;
#[cfg(any(test, feature = "runtime"))]
pub(in crate::engine) use self::former_peers::peers_to_save;
use crate::{
    engine::{DialError, env::Env, timers::Timer},
    peer::{Address, PeerId},
    swim::Swim,
};

/// Interval between dials of a seed that has never responded. Retries never stop (R12).
pub(super) const SEED_INTERVAL: Duration = Duration::from_secs(10);

/// Initial delay before resolving the seeds again. It is short because members often start
/// together.
const INITIAL_LOOKUP_DELAY: Duration = Duration::from_millis(500);

/// Dial results per seed, keyed by the index in [`Target::Seed`](crate::engine::Target::Seed).
#[derive(Debug)]
pub(in crate::engine) struct Seeds {
    /// The number of configured seeds.
    count: usize,
    /// Their names, for the log.
    names: Vec<String>,
    former: FormerPeers,
    /// The last peer reached at each seed, which may be this peer.
    seen: BTreeMap<usize, PeerId>,
    /// The last dial error of each seed.
    errors: BTreeMap<usize, DialError>,
    /// Seeds with at least one completed dial attempt.
    tried: BTreeSet<usize>,
    /// Backoff between seed lookups.
    pause: Backoff,
}

impl Seeds {
    pub(super) fn new(count: usize) -> Self {
        Self {
            count,
            names: Vec::new(),
            former: FormerPeers::default(),
            seen: BTreeMap::new(),
            errors: BTreeMap::new(),
            tried: BTreeSet::new(),
            pause: Backoff::new(INITIAL_LOOKUP_DELAY, SEED_INTERVAL),
        }
    }

    #[cfg(feature = "runtime")]
    pub(super) fn set_names(&mut self, names: Vec<String>) {
        self.names = names;
    }

    /// Forgets which configured seeds have responded.
    pub(super) fn forget_answers(&mut self) {
        self.seen.retain(|seed, _| *seed >= self.count);
    }

    /// Lists the configured seeds that have not responded, each with its last error.
    pub(in crate::engine) fn describe_unseen(&self) -> String {
        let describe = |seed: usize| {
            let name = self.names.get(seed).cloned().unwrap_or_else(|| format!("seed {seed}"));
            let error = self.errors.get(&seed).map(ToString::to_string);
            format!("{name} ({})", error.as_deref().unwrap_or("no answer"))
        };

        let unseen = self.configured().filter(|seed| !self.has_seen(*seed));
        unseen.map(describe).collect::<Vec<_>>().join(", ")
    }

    /// Records that `peer` responded at `seed`.
    pub(super) fn found(&mut self, seed: usize, peer: PeerId) {
        self.seen.insert(seed, peer);
        self.tried.insert(seed);
        self.errors.remove(&seed);
    }

    /// Records a failed dial of `seed`.
    pub(super) fn missed(&mut self, seed: usize, error: &DialError) {
        self.tried.insert(seed);
        self.errors.insert(seed, error.clone());
    }

    /// Schedules the next seed lookup unless one is pending.
    pub(super) fn schedule_lookup<A: Address>(&mut self, env: &mut Env<A>) {
        if self.count > 0 && !env.timers.is_armed(Timer::Seeds) {
            let pause = self.pause.next_delay(env.rng.next_u64());
            env.arm_after(Timer::Seeds, pause);
        }
    }

    pub(super) const fn reset_lookup_backoff(&mut self) {
        self.pause.reset();
    }

    /// Returns the indexes of the configured seeds.
    pub(in crate::engine) const fn configured(&self) -> Range<usize> {
        0..self.count
    }

    /// Returns whether some configured seed has never responded.
    pub(in crate::engine) fn has_unseen(&self) -> bool {
        self.configured().any(|seed| !self.has_seen(seed))
    }

    /// Returns whether a dial of every seed and former peer has completed.
    pub(in crate::engine) fn are_all_tried(&self) -> bool {
        (0..self.former().end).all(|seed| self.tried.contains(&seed))
    }

    /// Returns the first seed's reason if every seed that has never responded rejected this peer.
    pub(in crate::engine) fn rejection(&self) -> Option<&str> {
        let unseen = self.configured().filter(|seed| !self.has_seen(*seed));
        let mut reasons = unseen.map(|seed| match self.errors.get(&seed) {
            Some(DialError::Rejected(reason)) => Some(reason.as_str()),
            Some(DialError::Refused | DialError::Met | DialError::Unreachable(_)) | None => None,
        });
        let first = reasons.next()??;
        reasons.all(|reason| reason.is_some()).then_some(first)
    }

    pub(super) fn has_seen(&self, seed: usize) -> bool {
        self.seen.contains_key(&seed)
    }

    /// Returns the seeds at which `peer` was the last to respond.
    pub(super) fn leading_to(&self, peer: PeerId) -> Vec<usize> {
        self.seen.iter().filter(|(_, seen)| **seen == peer).map(|(seed, _)| *seed).collect()
    }

    /// Returns whether to dial `seed`. A configured seed is dialled unless the peer last reached
    /// there is still alive.
    pub(super) fn is_worth_dialling<A: Address>(&self, seed: usize, swim: &Swim<A>) -> bool {
        if self.former().contains(&seed) {
            // Each is tried once, and then for as long as this peer is alone: any live peer knows
            // the rest of the cluster.
            return !self.tried.contains(&seed) || (!self.has_seen(seed) && swim.is_alone());
        }
        !self.seen.get(&seed).is_some_and(|peer| *peer == swim.me().peer || swim.is_live(*peer))
    }
}
