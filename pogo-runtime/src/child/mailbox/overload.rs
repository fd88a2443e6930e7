//! Load shedding: decides which queued calls a run cannot answer in time (R29).
//!
//! A FIFO queue that grows for long enough always serves the call that is about to time out. The run then works at full
//! speed, but its replies come too late.
//!
//! The decision is made when the run reads, so nothing is refused while it starts, moves or waits.

use std::time::Duration;

use tokio::time::Instant;

/// The fewest intervals from which the pace is estimated.
const MIN_INTERVALS: u32 = 4;
/// At this many intervals, their weight is halved, so that the estimate follows a change.
const MAX_INTERVALS: u32 = 128;
/// Limits the share of a fast run's time that scanning its queue takes.
const SCAN_INTERVAL: Duration = Duration::from_millis(1);

/// When a call was queued, and when it times out.
#[derive(Debug, Clone, Copy)]
pub(super) struct Timing {
    pub(super) queued: Instant,
    pub(super) deadline: Instant,
}

impl Timing {
    fn timeout(self) -> Duration {
        self.deadline - self.queued
    }

    /// Returns the part of the timeout that the commit and the reply may need.
    fn reserve(self) -> Duration {
        self.timeout() / 10
    }
}

/// What is known about a run since it last found its mailbox empty.
#[derive(Debug, Default)]
pub(super) struct Load {
    pace: Pace,
    /// The longest timeout for which the queue has been too long, or `None` if the run is not overloaded.
    exhausted: Option<Duration>,
    last_scan: Option<Instant>,
}

impl Load {
    /// Records that the run has read a request.
    pub(super) fn on_read(&mut self, now: Instant) {
        self.pace.record(now);
    }

    /// Returns the filter to apply to the queue if the run is overloaded. `queue` has `None` for each cast.
    pub(super) fn examine(
        &mut self,
        now: Instant,
        queue: impl DoubleEndedIterator<Item = Option<Timing>> + ExactSizeIterator + Clone,
    ) -> Option<Admission> {
        let pace = self.pace.estimate()?;
        self.exhausted = self.exhausted.max(exhausted_timeout(now, pace, queue));
        let exhausted = self.exhausted?;

        if self.last_scan.is_some_and(|last_scan| now - last_scan < SCAN_INTERVAL) {
            return None;
        }
        self.last_scan = Some(now);

        // Calls with the same timeout arrive with slightly different parts of it left.
        Some(Admission { pace, longest_timeout: exhausted * 5 / 4, reply_at: now + pace })
    }
}

/// Returns the timeout of the oldest call if that is about to expire, and the newest call will fare no better.
///
/// Neither is enough alone. The oldest may have waited for a commit, and the requests before the newest may be cheaper than
/// the estimate.
fn exhausted_timeout(
    now: Instant,
    pace: Duration,
    queue: impl DoubleEndedIterator<Item = Option<Timing>> + ExactSizeIterator + Clone,
) -> Option<Duration> {
    let is_about_to_expire = |call: &Timing| now + pace + call.reserve() > call.deadline;
    let oldest = queue.clone().next()?.filter(is_about_to_expire)?;

    let (ahead, newest) = queue.enumerate().rev().find_map(|(at, call)| Some((at, call?)))?;
    let needed = pace * u32::try_from(ahead + 1).ok()?;
    let will_time_out = now + needed > newest.deadline;
    // A queue can stay just short enough for ever, if the mailbox is full or each caller waits for its last reply.
    let leaves_no_reserve = needed + newest.reserve() > newest.timeout();
    (will_time_out || leaves_no_reserve).then(|| oldest.timeout())
}

/// Selects the calls that an overloaded run retains.
#[derive(Debug)]
pub(super) struct Admission {
    pace: Duration,
    /// Calls with a longer timeout are retained, so that an impatient caller causes no refusals for others.
    longest_timeout: Duration,
    /// When the next retained request would be answered.
    reply_at: Instant,
}

impl Admission {
    /// Returns whether to retain the next request of the queue. A cast has no caller to refuse, so it is always retained.
    pub(super) fn admits(&mut self, call: Option<Timing>) -> bool {
        let is_admitted = call.is_none_or(|call| {
            self.reply_at <= call.deadline || call.timeout() > self.longest_timeout
        });
        if is_admitted {
            // The surcharge leaves the last call a third of its time, for its commit and for an error in the estimate.
            self.reply_at += self.pace * 3 / 2;
        }
        is_admitted
    }
}

/// The mean interval between two reads.
#[derive(Debug, Default)]
struct Pace {
    last_read: Option<Instant>,
    /// The number of intervals, including the longest.
    intervals: u32,
    /// The sum of all intervals but the longest, which may be a stall that says nothing about the next request.
    sum: Duration,
    longest: Duration,
}

impl Pace {
    fn record(&mut self, now: Instant) {
        let Some(previous) = self.last_read.replace(now) else { return };
        if self.intervals == MAX_INTERVALS {
            self.intervals /= 2;
            self.sum /= 2;
            self.longest /= 2;
        }

        let interval = now - previous;
        self.intervals += 1;
        self.sum += interval.min(self.longest);
        self.longest = interval.max(self.longest);
    }

    fn estimate(&self) -> Option<Duration> {
        (self.intervals >= MIN_INTERVALS).then(|| self.sum / (self.intervals - 1))
    }
}
