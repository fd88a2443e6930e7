//! Group commit: each lane has one store request in flight, and the next batch accumulates meanwhile.

use std::{collections::VecDeque, time::Duration};

use pogo_backend::store::{BatchLimit, BatchSize};
use pogo_core::{
    membership::MembershipError,
    time::{Deadlines, Timestamp},
};

use super::{Timer, messages::Response};

/// The most rows in one request.
pub(super) const BATCH_ROWS: usize = 256;
/// The largest batch of commits, unless a single row is larger.
const MAX_COMMITS: BatchSize = BatchSize { items: BATCH_ROWS, bytes: 1 << 20 };
/// How long a lane pauses after an error, and a commit after it has found its row locked.
const RETRY_DELAY: Duration = Duration::from_millis(100);

/// A sequence of store requests.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Lane {
    Loads,
    Writes,
    /// The writes of large rows, for which other writes must not wait.
    BulkWrites,
    /// These are separate from the writes, so that reads continue if the store is full.
    Confirmations,
    Due,
}

/// The queued and the sent items of one lane.
#[derive(Debug)]
pub(super) struct Batches<Queued, Sent = Queued> {
    pub(super) queue: VecDeque<Queued>,
    pub(super) in_flight: Vec<Sent>,
    /// The items that return to the queue later, in the order of their times.
    postponed: VecDeque<(Timestamp, Queued)>,
    /// Bounds the commits. The store bounds the loads, because only it knows their sizes.
    pub(super) limit: BatchLimit,
    /// When the commits in flight were sent, and their size.
    pub(super) sent: (Timestamp, BatchSize),
    /// The latest error, and the end of the pause after it.
    failure: Option<(MembershipError, Timestamp)>,
}

impl<Queued, Sent> Batches<Queued, Sent> {
    pub(super) const fn new() -> Self {
        Self {
            queue: VecDeque::new(),
            in_flight: Vec::new(),
            postponed: VecDeque::new(),
            limit: BatchLimit::up_to(MAX_COMMITS),
            sent: (Timestamp::ZERO, BatchSize::items(0)),
            failure: None,
        }
    }

    /// Returns whether a batch can be sent. During a pause, arms a timer for its end.
    pub(super) fn is_ready(&mut self, now: Timestamp, timers: &mut Deadlines<Timer>) -> bool {
        let due = self.postponed.partition_point(|(until, _)| *until <= now);
        self.queue.extend(self.postponed.drain(..due).map(|(_, item)| item));
        if let Some((until, _)) = self.postponed.front() {
            timers.arm_by(Timer::Flush, *until);
        }

        if self.queue.is_empty() || !self.in_flight.is_empty() {
            return false;
        }

        let Some((_, until)) = self.pause(now) else { return true };
        timers.arm_by(Timer::Flush, *until);
        false
    }

    /// Queues an item after a delay, during which the others continue.
    pub(super) fn postpone(&mut self, now: Timestamp, item: Queued) {
        self.postponed.push_back((now + RETRY_DELAY, item));
    }

    pub(super) fn pause(&self, now: Timestamp) -> Option<&(MembershipError, Timestamp)> {
        self.failure.as_ref().filter(|(_, until)| *until > now)
    }

    /// Begins a pause after a response without the expected results, and returns its error.
    pub(super) fn fail(&mut self, now: Timestamp, response: Response) -> MembershipError {
        let error = response.err().unwrap_or_else(|| MembershipError::Ambiguous {
            backend: "the store",
            reason: "the response does not match its request".to_owned(),
        });
        self.failure = Some((error.clone(), now + RETRY_DELAY));
        error
    }
}
