//! Group commit: each lane has one store request in flight, and the next batch accumulates meanwhile.

use std::{collections::VecDeque, time::Duration};

use super::{Timer, messages::Response};
use crate::{
    membership::MembershipError,
    time::{Deadlines, Timestamp},
};

/// The most rows in one request.
pub(super) const BATCH_ROWS: usize = 256;
/// How long a lane pauses after an error.
const RETRY_DELAY: Duration = Duration::from_millis(100);

/// A sequence of store requests.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Lane {
    Loads,
    Writes,
    /// These are separate from the writes, so that reads continue if the store is full.
    Confirmations,
    Due,
}

/// The queued and the sent items of one lane.
#[derive(Debug)]
pub(super) struct Batches<Queued, Sent = Queued> {
    pub(super) queue: VecDeque<Queued>,
    pub(super) in_flight: Vec<Sent>,
    /// The latest error, and the end of the pause after it.
    failure: Option<(MembershipError, Timestamp)>,
}

impl<Queued, Sent> Batches<Queued, Sent> {
    pub(super) const fn new() -> Self {
        Self { queue: VecDeque::new(), in_flight: Vec::new(), failure: None }
    }

    /// Returns whether a batch can be sent. During a pause, arms a timer for its end.
    pub(super) fn is_ready(&self, now: Timestamp, timers: &mut Deadlines<Timer>) -> bool {
        if self.queue.is_empty() || !self.in_flight.is_empty() {
            return false;
        }

        let Some((_, until)) = self.pause(now) else { return true };
        timers.arm_by(Timer::Flush, *until);
        false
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
