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
    time::{Now, Timestamp, WallTime},
};

use super::{CallId, Engine, LinkId, Output, SessionId, Target, timers::Timer};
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
        if self.has_jumped(now) {
            self.check(now)?;
            self.mine = mine;
        }
        // Track the minimum, so that a step back followed by a step forward counts as a jump.
        self.mine = self.mine.min(mine);
        self.last_sample = None;
        Ok(())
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

impl<A: Address> Engine<A> {
    /// Returns whether peer clocks must be sampled before accepting a write.
    pub(super) fn needs_clock_sample(&self) -> bool {
        let skew = &self.skew;
        !skew.missing.is_empty() || (skew.has_jumped(self.now) && !skew.has_fresh_sample(self.now))
    }

    /// Defers a write until peer clocks have been sampled or the sampling times out.
    pub(super) fn defer_for_clock_sample(
        &mut self,
        session: SessionId,
        call: CallId,
        write: MembershipRequest,
    ) {
        self.skew.waiting.push((session, call, write));
        if !self.skew.missing.is_empty() {
            return;
        }
        let peers = self.expected_responders().into_iter().collect();
        self.skew.missing = self.sample_clocks(peers);
        if self.skew.missing.is_empty() {
            return self.on_clocks();
        }
        let timeout = (self.config.timing.detection / 5).max(Duration::from_secs(1));
        self.timers.arm(Timer::Clocks, self.now.mono + timeout);
    }

    /// Returns whether the write `call` is deferred until peer clocks have been sampled.
    pub fn has_put_off(&self, call: CallId) -> bool {
        self.skew.waiting.iter().any(|(_, it, _)| *it == call)
    }

    /// Resamples peer clocks after a join failed on skew, since they may be corrected before a
    /// retry.
    pub(super) fn resample_clocks(&mut self) {
        let peers = self.alive().collect();
        self.sample_clocks(peers);
    }

    /// Requests clock readings from a few of `peers` and returns the chosen ones.
    fn sample_clocks(&mut self, mut peers: Vec<PeerId>) -> BTreeSet<PeerId> {
        let first = self.rng.below(peers.len().max(1));
        peers.rotate_left(first);
        peers.truncate(SAMPLE_SIZE);
        // Drop the other readings, which are stale and would dominate the median.
        self.skew.offsets.retain(|peer, _| peers.contains(peer));
        for peer in &peers {
            self.dial_for_clock(*peer);
        }
        peers.into_iter().collect()
    }

    /// Forgets a clock-sampling dial that failed.
    pub(super) fn no_clock_at(&mut self, target: &Target<A>) {
        self.skew.dialled.remove(target);
    }

    /// Opens an extra link to `peer`, whose `Hello` carries a fresh clock reading.
    fn dial_for_clock(&mut self, peer: PeerId) {
        let Some(addr) = self.swim.peer(peer).map(|it| it.addr.clone()) else { return };
        let target = Target::Peer(addr);
        self.skew.dialled.insert(target.clone());
        if self.dials.dialling.insert(target.clone()) {
            self.emit(Output::Dial(target));
        }
    }

    /// Handles a clock reading from a new link. Closes the link if it was opened only for that.
    pub(super) fn on_clock_reading(
        &mut self,
        link: LinkId,
        dialled: Option<&Target<A>>,
        peer: PeerId,
    ) {
        let is_done = dialled.is_some_and(|target| self.skew.dialled.remove(target));
        if is_done && self.links.to(peer) != Some(link) {
            self.close(link);
        }
        if self.skew.missing.remove(&peer) && self.skew.missing.is_empty() {
            self.on_clocks();
        }
    }

    /// Finishes sampling and retries the deferred writes against the available readings.
    pub(super) fn on_clocks(&mut self) {
        self.timers.disarm(Timer::Clocks);
        self.skew.missing.clear();
        self.skew.last_sample = Some((self.now.mono, offset(self.now.mono, self.now.wall)));
        for (session, call, write) in mem::take(&mut self.skew.waiting) {
            self.on_request(session, call, write);
        }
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
}
