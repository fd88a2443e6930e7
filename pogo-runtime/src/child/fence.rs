//! Self-fencing: prevents a strict or quorum run from executing once another member may have started it (R16, R17).
//!
//! The rules are in `design/algorithm/exclusivity.md`.
//!
//! Every poll of such a child or of its tasks checks the deadline first. After the deadline
//! the future is dropped instead, even if the process was paused and the child was never asked to
//! stop. Only the lease of the session in which a strict run started counts.

use std::{
    fmt,
    pin::Pin,
    ptr,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    task::{Context, Poll},
    time::Duration,
};

use pogo_core::{
    membership::{Capabilities, Presence, holds::Holds},
    node::lease_margin,
    time::{Clock, Timestamp},
};

/// Time allowed for an aborted run to exit.
pub(crate) const KILL: Duration = Duration::from_millis(100);

/// A source of the time at which a lease expires.
pub(crate) trait Lease: Send + Sync {
    fn deadline(&self) -> Option<Timestamp>;

    /// Returns a number that is the same for all values that stand for one lease, as long as any of them exists.
    fn id(&self) -> usize {
        ptr::from_ref(self).addr()
    }
}

/// The hold of a session that has `failover` on a store (R50).
#[derive(Debug, Clone)]
pub(crate) struct Hold(Option<Arc<dyn Holds>>);

impl Hold {
    /// Returns `None` if only the lease applies to this backend.
    pub(crate) fn of(presence: &dyn Presence, backend: &Capabilities) -> Option<Self> {
        (backend.failover.is_some() && backend.lease_ttl.is_some()).then(|| Self(presence.holds()))
    }

    /// Returns the time by which strict runs must have ended. If a wrapper of the backend hides the hold, a guardian may
    /// still expel this member, so none may run.
    pub(crate) fn deadline(&self) -> Timestamp {
        self.0.as_ref().map_or(Timestamp::ZERO, |holds| holds.deadline().get())
    }
}

/// The lease of a backend session, shortened to its hold.
struct SessionLease {
    presence: Arc<dyn Presence>,
    hold: Option<Hold>,
    margin: Duration,
}

impl Lease for SessionLease {
    fn deadline(&self) -> Option<Timestamp> {
        // A hold begins at the lease's deadline, so a lease that is read after the hold could exceed a new hold.
        let lease = self.presence.lease_deadline()?;
        let Some(hold) = &self.hold else { return Some(lease) };

        // The fence subtracts the lease's margin, but the hold's deadline already has one of its own.
        Some(lease.min(hold.deadline() + self.margin))
    }

    fn id(&self) -> usize {
        Arc::as_ptr(&self.presence).addr()
    }
}

/// A lease that is renewed explicitly, for a quorum or a manually driven node.
#[derive(Debug, Default)]
pub(crate) struct ManualLease(AtomicU64);

impl ManualLease {
    pub(crate) fn renew(&self, until: Timestamp) {
        self.0.fetch_max(until.as_nanos(), Ordering::AcqRel);
    }
}

impl Lease for ManualLease {
    fn deadline(&self) -> Option<Timestamp> {
        Some(Timestamp::from_nanos(self.0.load(Ordering::Acquire)))
    }
}

/// The deadline until which a run may be polled. Cloning it is cheap.
#[derive(Clone)]
pub(crate) struct Fence(Arc<Inner>);

/// The distance between the expiry of the lease and the deadline of the run.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Offset {
    /// A strict run must have ended this long before the expiry.
    Margin(Duration),
    /// A quorum run has this long after the expiry to stop.
    Grace(Duration),
}

struct Inner {
    /// The lease. If there is none, the run is never polled.
    lease: Option<Arc<dyn Lease>>,
    clock: Arc<dyn Clock>,
    offset: Offset,
    /// Whether renewals no longer count.
    is_closed: AtomicBool,
    /// The latest known expiry in nanoseconds. It is cached because a session that has ended
    /// reports none.
    last: AtomicU64,
}

impl Fence {
    pub(crate) fn new(
        presence: Option<Arc<dyn Presence>>,
        hold: Option<Hold>,
        clock: Arc<dyn Clock>,
        ttl: Duration,
    ) -> Self {
        let margin = lease_margin(ttl);
        let lease = presence.map(|presence| SessionLease { presence, hold, margin });
        Self::over(lease.map(|lease| Arc::new(lease) as Arc<dyn Lease>), clock, ttl)
    }

    pub(crate) fn over(
        lease: Option<Arc<dyn Lease>>,
        clock: Arc<dyn Clock>,
        ttl: Duration,
    ) -> Self {
        Self::around(lease, clock, Offset::Margin(lease_margin(ttl)))
    }

    /// Returns the fence of a quorum run, which has `grace` to stop after its quorum has expired.
    pub(crate) fn of_quorum(
        quorum: Arc<ManualLease>,
        clock: Arc<dyn Clock>,
        grace: Duration,
    ) -> Self {
        Self::around(Some(quorum), clock, Offset::Grace(grace))
    }

    fn around(lease: Option<Arc<dyn Lease>>, clock: Arc<dyn Clock>, offset: Offset) -> Self {
        let is_closed = AtomicBool::new(false);
        let fence =
            Self(Arc::new(Inner { lease, clock, offset, is_closed, last: AtomicU64::new(0) }));
        // Cache the expiry now, in case the session ends before the first poll.
        fence.deadline();
        fence
    }

    /// Returns the time from which the run is no longer polled. Each lease renewal extends it.
    pub(crate) fn deadline(&self) -> Timestamp {
        let lease = self.0.lease.as_ref().and_then(|lease| lease.deadline());
        let lease = lease.filter(|_| !self.0.is_closed.load(Ordering::Acquire));
        let reported = lease.map_or(0, Timestamp::as_nanos);
        let known = self.0.last.fetch_max(reported, Ordering::AcqRel).max(reported);

        match self.0.offset {
            Offset::Margin(margin) => Timestamp::from_nanos(known).earlier_by(margin),
            Offset::Grace(grace) => Timestamp::from_nanos(known) + grace,
        }
    }

    pub(crate) fn is_of_lease(&self) -> bool {
        matches!(self.0.offset, Offset::Margin(_))
    }

    /// Returns whether this deadline is still ahead, and follows the same renewals as that of `other`.
    pub(super) fn expires_with(&self, other: &Self) -> bool {
        let source =
            |fence: &Self| (fence.0.lease.as_ref().map(|lease| lease.id()), fence.0.offset);
        source(self) == source(other) && !self.is_past()
    }

    /// Keeps a later renewal from reviving a run whose deadline has passed.
    pub(crate) fn close_if_past(&self) {
        if self.is_past() {
            self.0.is_closed.store(true, Ordering::Release);
        }
    }

    /// Returns how long the run may continue without another renewal.
    pub(crate) fn valid_for(&self) -> Duration {
        self.deadline().since(self.0.clock.now().mono)
    }

    pub(crate) fn is_past(&self) -> bool {
        self.valid_for().is_zero()
    }

    /// Returns the time since the deadline, or zero if that is still ahead.
    pub(crate) fn overdue_by(&self) -> Duration {
        self.0.clock.now().mono.since(self.deadline())
    }
}

impl fmt::Debug for Fence {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Fence").field("deadline", &self.deadline()).finish_non_exhaustive()
    }
}

/// A future that resolves to `None` instead of polling its inner future once the deadline has
/// passed.
#[derive(Debug)]
pub(super) struct Fenced<'a, F> {
    fence: Option<&'a Fence>,
    future: F,
}

impl<'a, F> Fenced<'a, F> {
    pub(super) const fn new(fence: Option<&'a Fence>, future: F) -> Self {
        Self { fence, future }
    }
}

impl<F: Future + Unpin> Future for Fenced<'_, F> {
    type Output = Option<F::Output>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        if self.fence.is_some_and(Fence::is_past) {
            return Poll::Ready(None);
        }
        Pin::new(&mut self.future).poll(cx).map(Some)
    }
}

#[cfg(test)]
mod tests {
    use std::{sync::atomic::AtomicU32, task::Waker};

    use super::*;
    use crate::primitives::manual_clock::ManualClock;

    fn seconds(seconds: u64) -> u64 {
        seconds * 1_000_000_000
    }

    #[test]
    fn child_is_not_polled_past_the_deadline_of_its_session() {
        let manual_clock = Arc::<ManualClock>::default();
        manual_clock.lease.store(seconds(10), Ordering::SeqCst);
        let presence = Arc::<ManualClock>::clone(&manual_clock);
        let clock = Arc::<ManualClock>::clone(&manual_clock);
        let fence = Fence::new(Some(presence), None, clock, Duration::from_secs(10));
        assert_eq!(fence.valid_for(), Duration::from_secs(9));
        let polls = AtomicU32::new(0);
        let child = std::future::poll_fn(|_context| {
            polls.fetch_add(1, Ordering::SeqCst);
            Poll::<()>::Pending
        });
        let mut child = Fenced::new(Some(&fence), child);
        let mut poll = || Pin::new(&mut child).poll(&mut Context::from_waker(Waker::noop()));
        assert!(poll().is_pending());
        manual_clock.now.store(seconds(9) - 1, Ordering::SeqCst);
        assert!(poll().is_pending());
        manual_clock.now.store(seconds(9), Ordering::SeqCst);
        assert_eq!(poll(), Poll::Ready(None));
        assert_eq!(polls.load(Ordering::SeqCst), 2);
        // A renewal extends the deadline.
        manual_clock.lease.store(seconds(12), Ordering::SeqCst);
        assert!(poll().is_pending());
    }

    #[test]
    fn fence_keeps_its_last_deadline_after_the_session_ends() {
        let manual_clock = Arc::<ManualClock>::default();
        manual_clock.lease.store(seconds(10), Ordering::SeqCst);
        let presence = Arc::<ManualClock>::clone(&manual_clock);
        let clock = Arc::<ManualClock>::clone(&manual_clock);
        let fence = Fence::new(Some(presence), None, clock, Duration::from_secs(10));
        manual_clock.lease.store(0, Ordering::SeqCst);
        manual_clock.now.store(seconds(4), Ordering::SeqCst);
        assert_eq!(fence.valid_for(), Duration::from_secs(5));
        manual_clock.now.store(seconds(9), Ordering::SeqCst);
        assert!(fence.is_past());
    }

    #[test]
    fn quorum_that_is_regained_after_the_grace_period_revives_no_run() {
        let clock = Arc::<ManualClock>::default();
        let quorum = Arc::<ManualLease>::default();
        quorum.renew(Timestamp::from_nanos(seconds(10)));
        let fences = [1, 5].map(|grace| {
            Fence::of_quorum(
                Arc::clone(&quorum),
                Arc::<ManualClock>::clone(&clock),
                Duration::from_secs(grace),
            )
        });
        clock.now.store(seconds(12), Ordering::SeqCst);
        fences.iter().for_each(Fence::close_if_past);
        quorum.renew(Timestamp::from_nanos(seconds(20)));
        assert_eq!(fences.map(|it| it.valid_for().as_secs()), [0, 13]);
    }

    #[test]
    fn strict_child_is_never_polled_if_a_wrapper_hides_its_hold() {
        let session = Arc::<ManualClock>::default();
        session.lease.store(seconds(10), Ordering::SeqCst);
        let ttl = Duration::from_secs(10);
        let mut backend = Capabilities::least(ttl, ttl);
        backend.lease_ttl = Some(ttl);

        for (failover, is_past) in [(None, false), (Some(Duration::from_secs(2)), true)] {
            backend.failover = failover;
            let hold = Hold::of(&*session, &backend);
            let presence = Arc::<ManualClock>::clone(&session);
            let clock = Arc::<ManualClock>::clone(&session);
            assert_eq!(Fence::new(Some(presence), hold, clock, ttl).is_past(), is_past);
        }
    }

    #[test]
    fn strict_child_without_a_session_is_never_polled() {
        let fence = Fence::new(None, None, Arc::<ManualClock>::default(), Duration::from_secs(10));
        let mut child = Fenced::new(Some(&fence), std::future::ready(()));
        let polled = Pin::new(&mut child).poll(&mut Context::from_waker(Waker::noop()));
        assert_eq!(polled, Poll::Ready(None));
    }
}
