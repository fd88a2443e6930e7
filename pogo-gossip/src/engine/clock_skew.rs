//! Clock skew detection. A peer whose wall clock is far ahead must not write, because its records
//! would win over later writes (R2).
//!
//! Peers exchange clock readings when they connect. If the local clock jumps, theirs may have
//! jumped too, for example after a shared suspend. Writes therefore wait while a few peers are
//! sampled again.

use std::{
    collections::{BTreeMap, BTreeSet},
    mem,
    time::Duration,
};

use pogo_core::{
    membership::MembershipError,
    node::MembershipRequest,
    random::Rng,
    time::{Now, Timestamp, WallTime},
};

use super::{CallId, SessionId, Target, env::Env, timers::Timer};
use crate::peer::{Address, PeerId};

/// Maximum tolerated lead over the peers' clocks.
const LIMIT: Duration = Duration::from_secs(60);
/// Number of peers to sample after a clock jump.
const SAMPLE_SIZE: usize = 5;
/// How long a sample stays valid after it showed the local clock to be ahead.
const SAMPLE_VALIDITY: Duration = Duration::from_secs(1);

/// Wall clock offsets of this peer and its peers.
#[derive(Debug)]
pub(super) struct Skew<A> {
    /// Each peer's wall clock minus the local monotonic clock, in milliseconds.
    offsets: BTreeMap<PeerId, i128>,
    /// The local wall clock's offset when it was last validated.
    mine: i128,
    /// Sampled peers that have not reported their clocks yet.
    missing: BTreeSet<PeerId>,
    /// Dials made only to read a peer's clock.
    dialled: BTreeSet<Target<A>>,
    /// Writes deferred until sampling finishes.
    waiting: Vec<(SessionId, CallId, MembershipRequest)>,
    /// Time and local offset of the last sampling. `None` once the local clock has been validated.
    last_sample: Option<(Timestamp, i128)>,
    /// Whether the last check after a jump has failed.
    is_ahead: bool,
}

impl<A: Address> Skew<A> {
    pub(super) fn new(now: Now) -> Self {
        Self {
            offsets: BTreeMap::new(),
            mine: offset(now.mono, now.wall),
            missing: BTreeSet::new(),
            dialled: BTreeSet::new(),
            waiting: Vec::new(),
            last_sample: None,
            is_ahead: false,
        }
    }

    /// Records a peer's clock reading.
    pub(super) fn learn(&mut self, now: Timestamp, peer: PeerId, wall: WallTime) {
        self.offsets.insert(peer, offset(now, wall));
    }

    pub(super) fn forget(&mut self, peer: PeerId) {
        self.offsets.remove(&peer);
    }

    /// Fails if the local clock is too far ahead of the peers' median.
    pub(super) fn check(&self, now: Now) -> Result<(), MembershipError> {
        let mut offsets: Vec<i128> = self.offsets.values().copied().collect();
        offsets.sort_unstable();
        let Some(&median) = offsets.get(offsets.len() / 2) else { return Ok(()) };

        let mine = offset(now.mono, now.wall);
        if is_beyond(mine, median) {
            let ahead_ms = u64::try_from(mine - median).unwrap_or(u64::MAX);
            return Err(MembershipError::ClockAhead { ahead_ms });
        }
        Ok(())
    }

    /// Fails if the local clock has jumped forward and is now ahead of the peers. Without a local
    /// jump, any difference is attributed to the peers being behind.
    pub(super) fn check_jump(&mut self, now: Now) -> Result<(), MembershipError> {
        let mine = offset(now.mono, now.wall);
        self.is_ahead = false;
        if self.has_jumped(now) {
            self.check(now).inspect_err(|_| self.is_ahead = true)?;
            self.mine = mine;
        }

        // Track the minimum, so that a step back followed by a step forward counts as a jump.
        self.mine = self.mine.min(mine);
        self.last_sample = None;
        Ok(())
    }

    /// Returns whether peer clocks must be sampled before accepting a write.
    pub(super) fn needs_sample(&self, now: Now) -> bool {
        self.is_sampling() || (self.has_jumped(now) && !self.has_fresh_sample(now))
    }

    /// Returns whether [`check_jump`](Self::check_jump) has failed the last time.
    pub(super) const fn is_ahead(&self) -> bool {
        self.is_ahead
    }

    pub(super) fn is_sampling(&self) -> bool {
        !self.missing.is_empty()
    }

    /// Holds a write until [`finish_sample`](Self::finish_sample).
    pub(super) fn defer(&mut self, session: SessionId, call: CallId, write: MembershipRequest) {
        self.waiting.push((session, call, write));
    }

    pub(super) fn has_deferred(&self, call: CallId) -> bool {
        self.waiting.iter().any(|(_, deferred, _)| *deferred == call)
    }

    /// Returns the few of `peers` whose clocks to read again.
    pub(super) fn choose_sample(&mut self, mut peers: Vec<PeerId>, rng: &mut Rng) -> Vec<PeerId> {
        let first = rng.below(peers.len().max(1));
        peers.rotate_left(first);
        peers.truncate(SAMPLE_SIZE);
        // Drop the other readings, which are stale and would dominate the median.
        self.offsets.retain(|peer, _| peers.contains(peer));
        peers
    }

    /// Waits for the readings of `peers`, for a fraction of the `detection` window.
    pub(super) fn await_sample(
        &mut self,
        peers: Vec<PeerId>,
        detection: Duration,
        env: &mut Env<A>,
    ) {
        self.missing = peers.into_iter().collect();
        env.arm_after(Timer::Clocks, (detection / 5).max(Duration::from_secs(1)));
    }

    /// Records that `target` is dialled to read its clock.
    pub(super) fn begin_dial(&mut self, target: Target<A>) {
        self.dialled.insert(target);
    }

    /// Records the end of a dial. Returns whether it was made to read a clock.
    pub(super) fn end_dial(&mut self, target: &Target<A>) -> bool {
        self.dialled.remove(target)
    }

    /// Stops waiting for the reading of `peer`. Returns whether that completes the sample.
    pub(super) fn mark_sampled(&mut self, peer: PeerId) -> bool {
        self.missing.remove(&peer) && self.missing.is_empty()
    }

    /// Finishes sampling and returns the deferred writes.
    pub(super) fn finish_sample(
        &mut self,
        env: &mut Env<A>,
    ) -> Vec<(SessionId, CallId, MembershipRequest)> {
        env.timers.disarm(Timer::Clocks);
        self.missing.clear();
        self.last_sample = Some((env.now.mono, offset(env.now.mono, env.now.wall)));
        mem::take(&mut self.waiting)
    }

    fn has_jumped(&self, now: Now) -> bool {
        is_beyond(offset(now.mono, now.wall), self.mine)
    }

    /// Returns whether a recent sampling covers the current local offset.
    fn has_fresh_sample(&self, now: Now) -> bool {
        self.last_sample.is_some_and(|(at, then)| {
            now.mono.since(at) < SAMPLE_VALIDITY && !is_beyond(offset(now.mono, now.wall), then)
        })
    }
}

/// Returns whether the offset `clock` exceeds `other` by more than the skew limit.
fn is_beyond(clock: i128, other: i128) -> bool {
    clock - other > i128::try_from(LIMIT.as_millis()).unwrap_or(i128::MAX)
}

fn offset(mono: Timestamp, wall: WallTime) -> i128 {
    i128::from(wall.as_millis()) - i128::from(mono.as_nanos() / 1_000_000)
}

#[cfg(test)]
mod tests {
    use std::net::SocketAddr;

    use super::*;

    fn now(mono_ms: u64, wall_ms: u64) -> Now {
        let mono = Timestamp::from_nanos(mono_ms * 1_000_000);
        Now { mono, wall: WallTime::from_millis(wall_ms) }
    }

    fn peer(number: u128) -> PeerId {
        PeerId::from_random(number)
    }

    #[test]
    fn skew_check_rejects_a_clock_ahead_of_the_majority_but_not_one_behind() {
        let mut skew = Skew::<SocketAddr>::new(now(0, 1));
        assert!(
            skew.check(now(0, 999_999_999)).is_ok(),
            "a clock without peers should be accepted"
        );
        let at = now(5_000, 1_000_000);
        for (number, wall) in [(1, 1_000_000), (2, 1_000_500), (3, 900_000_000)] {
            skew.learn(at.mono, peer(number), WallTime::from_millis(wall));
        }
        assert!(skew.check(at).is_ok());
        assert!(skew.check(now(5_000, 1_000)).is_ok(), "a slow clock should be accepted");
        assert!(
            skew.check(now(65_000, 1_060_000)).is_ok(),
            "elapsed time should not count as skew"
        );
        let Err(MembershipError::ClockAhead { ahead_ms }) = skew.check(now(6_000, 1_100_000))
        else {
            panic!("a clock 99 s ahead should be rejected");
        };
        assert_eq!(ahead_ms, 98_500);
    }

    #[test]
    fn write_after_a_jump_is_deferred_until_the_sample_is_complete() {
        let mut skew = Skew::<SocketAddr>::new(now(0, 0));
        let mut env = Env::new(now(0, 100_000), 0);
        assert!(skew.needs_sample(env.now));
        skew.defer(SessionId(1), CallId(1), MembershipRequest::Put(Vec::new()));
        skew.await_sample(vec![peer(1), peer(2)], Duration::from_secs(1), &mut env);
        assert!(!skew.mark_sampled(peer(1)));
        assert!(skew.mark_sampled(peer(2)));
        assert_eq!(skew.finish_sample(&mut env).len(), 1);
        assert!(!skew.needs_sample(env.now));
    }
}
