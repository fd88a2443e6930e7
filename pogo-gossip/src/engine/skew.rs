//! Wall clocks of other peers, as far as this one knows: a clock that is ahead must not stamp
//! records (R2).
//!
//! Peers say what their clocks show when they meet. By the time that this one's clock has jumped
//! theirs may have done so, too, as on machines that slept together. So a few of them are met
//! anew before it is judged, and writes wait until they have said what their clocks show now.

use std::{
    collections::{BTreeMap, BTreeSet},
    mem,
    time::Duration,
};

use pogo_core::{
    membership::{MembershipError, Put},
    node::MembershipRequest,
    time::{Now, Timestamp, WallTime},
};

use super::{CallId, Engine, LinkId, Output, SessionId, Target, agenda::Timer};
use crate::peer::{Address, PeerId};

/// How far a clock may be ahead of the others'.
const LIMIT: Duration = Duration::from_secs(60);
/// How many peers are asked what their clocks show.
const ASKED: usize = 5;
/// So long a clock that was found ahead is not judged anew.
const JUDGED: Duration = Duration::from_secs(1);

/// What is known of wall clocks.
#[derive(Debug)]
pub(super) struct Skew<A> {
    /// For each peer, what its clock showed when this one's monotonic clock was at zero, in
    /// milliseconds.
    zeros: BTreeMap<PeerId, i128>,
    /// The same of this peer's own clock when it was last found right.
    mine: i128,
    /// Peers that are asked what their clocks show and have not said so.
    missing: BTreeSet<PeerId>,
    /// Dials that are to bring nothing but that.
    dialled: BTreeSet<Target<A>>,
    /// Writes that wait for it.
    waiting: Vec<(SessionId, CallId, Vec<Put>)>,
    /// When others said what this peer's clock is judged by, and what it was then; `None` once it
    /// was found right.
    judged: Option<(Timestamp, i128)>,
}

impl<A: Address> Skew<A> {
    pub(super) fn new(now: Now) -> Self {
        Self {
            zeros: BTreeMap::new(),
            mine: zero(now.mono, now.wall),
            missing: BTreeSet::new(),
            dialled: BTreeSet::new(),
            waiting: Vec::new(),
            judged: None,
        }
    }

    /// Takes what a peer says of its clock.
    pub(super) fn learn(&mut self, now: Timestamp, peer: PeerId, wall: WallTime) {
        self.zeros.insert(peer, zero(now, wall));
    }

    pub(super) fn forget(&mut self, peer: PeerId) {
        self.zeros.remove(&peer);
    }

    /// Refuses where this peer's clock is too far ahead of that of the median peer.
    pub(super) fn check(&self, now: Now) -> Result<(), MembershipError> {
        let mut zeros: Vec<i128> = self.zeros.values().copied().collect();
        zeros.sort_unstable();
        let Some(&median) = zeros.get(zeros.len() / 2) else { return Ok(()) };
        let mine = zero(now.mono, now.wall);
        if is_beyond(mine, median) {
            let ahead_ms = u64::try_from(mine - median).unwrap_or(u64::MAX);
            return Err(MembershipError::ClockAhead { ahead_ms });
        }
        Ok(())
    }

    /// Refuses where this peer's clock has jumped ahead since it was last found right, and is ahead
    /// of the others' now. Where it has not, it is the other who is behind.
    pub(super) fn check_jump(&mut self, now: Now) -> Result<(), MembershipError> {
        let mine = zero(now.mono, now.wall);
        if self.has_jumped(now) {
            self.check(now)?;
            self.mine = mine;
        }
        // Whoever steps back and then ahead again has jumped, and is judged anew.
        self.mine = self.mine.min(mine);
        self.judged = None;
        Ok(())
    }

    fn has_jumped(&self, now: Now) -> bool {
        is_beyond(zero(now.mono, now.wall), self.mine)
    }

    /// Whether the others have just said what they think of this peer's clock as it is.
    fn is_judged(&self, now: Now) -> bool {
        self.judged.is_some_and(|(at, then)| {
            now.mono.since(at) < JUDGED && !is_beyond(zero(now.mono, now.wall), then)
        })
    }
}

impl<A: Address> Engine<A> {
    /// Whether others have to say what their clocks show before this peer's can be judged.
    pub(super) fn is_clock_in_doubt(&self) -> bool {
        let skew = &self.skew;
        !skew.missing.is_empty() || (skew.has_jumped(self.now) && !skew.is_judged(self.now))
    }

    /// Puts a write off until some others have said what their clocks show, or had long enough to.
    pub(super) fn ask_clocks(&mut self, session: SessionId, call: CallId, puts: Vec<Put>) {
        self.skew.waiting.push((session, call, puts));
        if !self.skew.missing.is_empty() {
            return;
        }
        let peers = self.askable().into_iter().collect();
        self.skew.missing = self.meet_some_anew(peers);
        if self.skew.missing.is_empty() {
            return self.on_clocks();
        }
        let patience = (self.config.timing.detection / 5).max(Duration::from_secs(1));
        self.agenda.arm(Timer::Clocks, self.now.mono + patience);
    }

    /// Whether a session's write waits until others have said what their clocks show.
    pub fn has_put_off(&self, call: CallId) -> bool {
        self.skew.waiting.iter().any(|(_, it, _)| *it == call)
    }

    /// This peer was refused for its clock: the others' may be set right by its next try, as its own
    /// may be.
    pub(super) fn doubt_clocks(&mut self) {
        let peers = self.alive().collect();
        self.meet_some_anew(peers);
    }

    /// Has a few of these say what their clocks show now; answers whom.
    fn meet_some_anew(&mut self, mut peers: Vec<PeerId>) -> BTreeSet<PeerId> {
        let first = self.rng.below(peers.len().max(1));
        peers.rotate_left(first);
        peers.truncate(ASKED);
        // What the rest said is as old, and would outvote them.
        self.skew.zeros.retain(|peer, _| peers.contains(peer));
        for peer in &peers {
            self.meet_anew(*peer);
        }
        peers.into_iter().collect()
    }

    /// A dial made no link, so no clock is told over one.
    pub(super) fn no_clock_at(&mut self, target: &Target<A>) {
        self.skew.dialled.remove(target);
    }

    /// Makes another link to a peer: the first thing said over it is what its clock shows.
    fn meet_anew(&mut self, peer: PeerId) {
        let Some(addr) = self.swim.peer(peer).map(|it| it.addr.clone()) else { return };
        let target = Target::Peer(addr);
        self.skew.dialled.insert(target.clone());
        if self.dials.dialling.insert(target.clone()) {
            self.emit(Output::Dial(target));
        }
    }

    /// A peer has said over a new link what its clock shows; if it was made for that, it closes.
    pub(super) fn on_clock_told(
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

    /// Others have said what their clocks show, or had long enough to: the writes that wait are
    /// judged by what is known.
    pub(super) fn on_clocks(&mut self) {
        self.agenda.disarm(Timer::Clocks);
        self.skew.missing.clear();
        self.skew.judged = Some((self.now.mono, zero(self.now.mono, self.now.wall)));
        for (session, call, puts) in mem::take(&mut self.skew.waiting) {
            self.on_request(session, call, MembershipRequest::Put(puts));
        }
    }
}

/// Whether a clock is too far ahead of another, or of itself before.
fn is_beyond(clock: i128, other: i128) -> bool {
    clock - other > i128::try_from(LIMIT.as_millis()).unwrap_or(i128::MAX)
}

fn zero(mono: Timestamp, wall: WallTime) -> i128 {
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
    fn clock_ahead_of_most_others_is_refused_and_one_behind_is_not() {
        let mut skew = Skew::<SocketAddr>::new(now(0, 1));
        assert!(skew.check(now(0, 999_999_999)).is_ok(), "nobody to be ahead of");
        let at = now(5_000, 1_000_000);
        for (number, wall) in [(1, 1_000_000), (2, 1_000_500), (3, 900_000_000)] {
            skew.learn(at.mono, peer(number), WallTime::from_millis(wall));
        }
        assert!(skew.check(at).is_ok());
        assert!(skew.check(now(5_000, 1_000)).is_ok(), "an hour behind");
        assert!(skew.check(now(65_000, 1_060_000)).is_ok(), "a minute later");
        let Err(MembershipError::ClockAhead { ahead_ms }) = skew.check(now(6_000, 1_100_000))
        else {
            panic!("99 s ahead");
        };
        assert_eq!(ahead_ms, 98_500);
    }
}
