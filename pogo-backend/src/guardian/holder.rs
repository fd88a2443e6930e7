//! The member's end of the protocol.
//!
//! A member has at most one stream. It opens the next only when the store has confirmed a counter above all that it has pinged.
//! No guardian can expel it in between, so it then extends the hold by itself.
//!
//! A member that can send but not receive must not defeat its guardian, or its singletons would wait for the lease. If the
//! guardian is silent, the member therefore first *probes* the store, and raises its counter only after an answer.

use std::time::Duration;

use pogo_core::{mutant::is_mutated, node::lease_margin, time::Timestamp};

use super::Ping;

const PINGS_PER_FAILOVER: u32 = 8;
/// A member without a guardian keeps its hold short for this many lease periods, because a longer one could not be shortened
/// again. After a store error, its peers need one lease period to become guardians.
const UNGUARDED_LEASES: u32 = 2;

/// A request to raise the session's counter in the store.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Write {
    /// The new counter. It is 0 in a probe, which changes nothing.
    pub counter: u64,
    sent: Timestamp,
}

impl Write {
    const fn probe(now: Timestamp) -> Self {
        Self { counter: 0, sent: now }
    }

    const fn is_probe(self) -> bool {
        self.counter == 0
    }
}

/// What a member must send. Either request may be lost.
#[derive(Debug, Default)]
pub struct Requests {
    /// A ping for the current stream.
    pub ping: Option<Ping>,
    /// A write for the store.
    pub write: Option<Write>,
}

/// The hold of one session. Call [`poll`](Self::poll) after each other input, and at [`next_poll`](Self::next_poll).
#[derive(Debug)]
pub struct Holder {
    failover: Duration,
    ttl: Duration,
    /// The highest counter that has been sent to the store.
    written: u64,
    /// The highest counter that the store has confirmed.
    confirmed: u64,
    /// The highest counter that has been sent to a guardian, or 0.
    pinged: u64,
    deadline: Timestamp,
    /// The time from which the latest renewal counts.
    renewed_at: Timestamp,
    /// When a guardian was last able to expel this member, or when the session began.
    guarded_at: Timestamp,
    written_at: Option<Timestamp>,
    /// When the latest write or probe that the store has answered was sent.
    store_answered_at: Option<Timestamp>,
    next_tick: Timestamp,
    stream: Option<Stream>,
}

#[derive(Debug)]
struct Stream {
    /// When the stream was opened, or the latest answered ping was sent.
    answered_at: Timestamp,
    /// When the latest ping was sent, unless it has been answered.
    unanswered: Option<Timestamp>,
    /// Whether the guardian is being replaced. Its answers count until then, because the store may be unavailable.
    is_retiring: bool,
}

impl Holder {
    /// Begins the hold of a session that has no strict runs yet.
    pub fn new(now: Timestamp, failover: Duration, ttl: Duration) -> Self {
        let mut holder = Self {
            failover,
            ttl,
            written: 0,
            confirmed: 0,
            pinged: 0,
            deadline: now,
            renewed_at: now,
            guarded_at: now,
            written_at: None,
            store_answered_at: None,
            next_tick: now,
            stream: None,
        };
        holder.extend(now);
        holder
    }

    /// Returns the value for [`HoldDeadline`](pogo_core::membership::holds::HoldDeadline).
    pub const fn deadline(&self) -> Timestamp {
        self.deadline
    }

    /// Returns whether the stream is still needed. If not, close it.
    pub const fn has_stream(&self) -> bool {
        self.stream.is_some()
    }

    /// Returns whether a stream should be opened. This stays true until [`on_opened`](Self::on_opened).
    pub fn needs_guardian(&self) -> bool {
        let is_early = is_mutated("stream begins before its counter is stored");
        self.stream.is_none() && (self.has_defeated_guardians() || is_early)
    }

    /// Returns when to call [`poll`](Self::poll), or `None` while only the lease applies.
    pub fn next_poll(&self) -> Option<Timestamp> {
        let is_idle = self.deadline == Timestamp::MAX && self.needs_guardian();
        (!is_idle).then_some(self.next_tick)
    }

    /// Begins a stream. `lease` is the current [`lease_deadline`](pogo_core::membership::Presence::lease_deadline).
    pub fn on_opened(&mut self, now: Timestamp, lease: Timestamp) {
        if !self.needs_guardian() {
            return;
        }

        // Strict runs may already rely on the whole lease.
        if self.deadline == Timestamp::MAX {
            let is_short = is_mutated("first hold ignores the lease");
            self.deadline = if is_short { now } else { lease.earlier_by(lease_margin(self.ttl)) };
            self.renewed_at = now;
        }

        self.stream = Some(Stream { answered_at: now, unanswered: None, is_retiring: false });
        self.next_tick = now;
    }

    /// Records the answer to the current stream's ping that was returned at `sent`. Returns the age of the hold that it renews.
    pub fn on_answer(
        &mut self,
        now: Timestamp,
        sent: Timestamp,
        can_expel: bool,
    ) -> Option<Duration> {
        let stream = self.stream.as_mut()?;
        stream.answered_at = stream.answered_at.max(sent);
        stream.unanswered = stream.unanswered.filter(|latest| *latest > sent);
        stream.is_retiring |= !can_expel;

        if can_expel {
            self.guarded_at = now;
        }
        self.renew(now, sent)
    }

    /// Records that the current stream has broken. Its guardian may still expel this member.
    pub const fn on_closed(&mut self, now: Timestamp) {
        self.stream = None;
        self.next_tick = now;
    }

    /// Records that the store has confirmed `write`. Returns the age of the hold that it renews.
    pub fn on_confirmed(&mut self, now: Timestamp, write: Write) -> Option<Duration> {
        let was_probing = !self.may_defeat_guardian();
        self.store_answered_at = self.store_answered_at.max(Some(write.sent));
        if write.is_probe() {
            // The hold is running out, so the write must not wait for the next tick.
            if was_probing && self.may_defeat_guardian() {
                self.next_tick = now;
            }
            return None;
        }

        self.confirmed = self.confirmed.max(write.counter);

        let is_retiring = self.stream.as_ref().is_some_and(|stream| stream.is_retiring);
        if is_retiring && self.has_defeated_guardians() {
            self.stream = None;
        }
        self.renew(now, write.sent)
    }

    /// Returns the requests that are due. They must not be sent before `now`.
    pub fn poll(&mut self, now: Timestamp) -> Requests {
        if now < self.next_tick {
            return Requests::default();
        }
        self.next_tick = now + self.failover / PINGS_PER_FAILOVER;

        let Some(stream) = &mut self.stream else {
            return Requests { ping: None, write: self.poll_without_stream(now) };
        };

        stream.is_retiring |= now.since(stream.answered_at) >= self.failover;
        let is_retiring = stream.is_retiring;
        let is_unanswered = stream.unanswered.replace(now).is_some();
        let write = if is_unanswered && !self.may_defeat_guardian() {
            Some(Write::probe(now))
        } else {
            (is_retiring || is_unanswered).then(|| self.raise(now))
        };

        // A retiring guardian must not learn the counter that is to defeat it.
        if !is_retiring {
            self.pinged = self.written;
        }
        Requests { ping: Some(Ping { counter: self.pinged, wait: self.wait(now) }), write }
    }

    fn poll_without_stream(&mut self, now: Timestamp) -> Option<Write> {
        let has_never_pinged = self.pinged == 0;
        if has_never_pinged || self.has_defeated_guardians() || is_mutated("lone member is safe") {
            self.extend(now);
            if now.since(self.guarded_at) >= self.ttl.saturating_mul(UNGUARDED_LEASES) {
                self.deadline = Timestamp::MAX;
            }
        }

        // The hold does not depend on the first write, and a store without counters refuses it for good.
        let is_paused =
            has_never_pinged && self.written_at.is_some_and(|at| now.since(at) < self.failover);
        (!self.has_defeated_guardians() && !is_paused).then(|| self.raise(now))
    }

    /// Returns whether the store has answered a request that was sent after the guardian's last answered ping.
    fn may_defeat_guardian(&self) -> bool {
        self.stream.as_ref().is_none_or(|stream| self.store_answered_at > Some(stream.answered_at))
    }

    /// Returns whether the store would refuse the request of every guardian so far.
    fn has_defeated_guardians(&self) -> bool {
        if is_mutated("unconfirmed counter defeats a guardian") {
            return self.written > self.pinged;
        }
        self.confirmed > self.pinged
            || (is_mutated("new stream keeps the counter") && self.confirmed > 0)
    }

    const fn raise(&mut self, now: Timestamp) -> Write {
        self.written += 1;
        self.written_at = Some(now);
        Write { counter: self.written, sent: now }
    }

    /// Returns a wait that covers both the hold in hand and the one that an answer grants.
    fn wait(&self, now: Timestamp) -> Duration {
        if is_mutated("ping does not cover the hold") {
            return self.failover;
        }

        // The margin is a tenth of the whole wait, and so a ninth of the rest.
        let rest = self.deadline.since(now);
        self.failover.max(rest + lease_margin(rest + rest / 9))
    }

    fn renew(&mut self, now: Timestamp, sent: Timestamp) -> Option<Duration> {
        let age = (sent > self.renewed_at).then(|| now.since(self.renewed_at));
        self.extend(if is_mutated("hold counts from the reply") { now } else { sent });
        age
    }

    fn extend(&mut self, from: Timestamp) {
        let has_margin = !is_mutated("hold has no margin");
        let margin = if has_margin { lease_margin(self.failover) } else { Duration::ZERO };

        self.renewed_at = self.renewed_at.max(from);
        self.deadline = self.deadline.max(from + self.failover.saturating_sub(margin));
    }
}
