//! The requests that a run has read and not answered, and how long a voluntary stop waits for them (R30).
//!
//! The wait has two parts, so that steady traffic cannot postpone the stop for ever:
//!
//! 1. Until the requests that were read before the wait are answered, the run may read more. An answer can depend on a
//!    later request.
//! 2. Then the run reads no more, and finishes the rest. This part ends early if a queued request has used half of the
//!    time that it had left. The run's grace period then applies, as for any other stop.
//!
//! The handler of an alarm counts as a request of the first part (R35).

use std::collections::VecDeque;

use tokio::time::Instant;

use crate::primitives::short_queue;

#[derive(Debug, Default)]
pub(super) struct InProgress {
    /// The sequence number of each request, and its deadline if its caller is waiting. Sorted by number.
    read: VecDeque<(u64, Option<Instant>)>,
    alarm: Option<AlarmHandler>,
    wait: Option<Wait>,
}

#[derive(Debug)]
struct AlarmHandler {
    /// When a stop no longer waits for the handler.
    until: Instant,
    /// Whether the handler has set or cancelled the alarm. It then ends when the run looks for a request.
    has_changed_alarm: bool,
}

#[derive(Debug)]
struct Wait {
    number: u64,
    /// The sequence number of the last request that was read before the wait.
    last_read: u64,
    /// The end of the second part.
    limit: Option<Instant>,
}

/// The state of a wait.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Progress {
    Over,
    /// A caller is waiting, at most until this time.
    Until(Instant),
}

impl InProgress {
    pub(super) fn is_empty(&self) -> bool {
        self.read.is_empty()
    }

    pub(super) fn len(&self) -> usize {
        self.read.len()
    }

    /// Returns whether a stop is waiting.
    pub(super) const fn is_awaited(&self) -> bool {
        self.wait.is_some()
    }

    pub(super) fn begin(&mut self, request: u64, caller_waits_until: Option<Instant>) {
        short_queue::push(&mut self.read, (request, caller_waits_until));
    }

    /// Records that the caller of a request has stopped waiting. Returns its deadline if the request is in progress.
    pub(super) fn abandon(&mut self, request: u64) -> Option<Instant> {
        let (_, deadline) = self.position(request).and_then(|at| self.read.get_mut(at))?;
        deadline.take()
    }

    pub(super) fn end(&mut self, request: u64) {
        self.position(request).and_then(|at| short_queue::remove(&mut self.read, at));
    }

    pub(super) const fn begin_alarm(&mut self, until: Instant) {
        self.alarm = Some(AlarmHandler { until, has_changed_alarm: false });
    }

    pub(super) const fn on_alarm_changed(&mut self) {
        if let Some(handler) = &mut self.alarm {
            handler.has_changed_alarm = true;
        }
    }

    pub(super) const fn end_alarm(&mut self) {
        self.alarm = None;
    }

    /// Records that the run looks for a request. Returns whether that ends the handler of an alarm.
    pub(super) fn on_read(&mut self) -> bool {
        self.alarm.take_if(|handler| handler.has_changed_alarm).is_some()
    }

    fn position(&self, request: u64) -> Option<usize> {
        self.read.binary_search_by_key(&request, |(number, _)| *number).ok()
    }

    pub(super) fn begin_wait(&mut self, number: u64) {
        let last_read = self.read.back().map_or(0, |(request, _)| *request);
        self.wait = Some(Wait { number, last_read, limit: None });
    }

    /// Ends the wait, and returns whether there was one.
    pub(super) const fn end_wait(&mut self) -> bool {
        self.wait.take().is_some()
    }

    /// Returns whether the run may read another request.
    pub(super) fn allows_read(&self, now: impl FnOnce() -> Instant) -> bool {
        self.wait.as_ref().is_none_or(|wait| self.awaited_until(wait.last_read, now()).is_some())
    }

    /// Returns the state of the wait `number`, or `None` if it has been ended. `queued` has the deadlines of the unread
    /// requests.
    pub(super) fn poll(
        &mut self,
        number: u64,
        now: Instant,
        queued: impl Iterator<Item = Instant>,
    ) -> Option<Progress> {
        let last_read = self.wait.as_ref().filter(|wait| wait.number == number)?.last_read;

        // The first part of the wait covers the requests that were read before the wait began.
        if let Some(until) = self.awaited_until(last_read, now) {
            return Some(Progress::Until(until));
        }

        // The second part covers all other requests that the run has read.
        let Some(until) = self.awaited_until(u64::MAX, now) else { return Some(Progress::Over) };
        let limit = &mut self.wait.as_mut()?.limit;
        let unexpired = queued.filter(|deadline| *deadline > now);
        let halfway_times = unexpired.map(|deadline| now + deadline.duration_since(now) / 2);
        *limit = halfway_times.chain(*limit).min();

        let until = limit.map_or(until, |limit| limit.min(until));
        Some(if until <= now { Progress::Over } else { Progress::Until(until) })
    }

    /// Returns until when a caller waits for a request up to the sequence number `last`, or a stop for the alarm.
    fn awaited_until(&self, last: u64, now: Instant) -> Option<Instant> {
        let requests = self.read.iter().take_while(|(request, _)| *request <= last);
        let alarm = self.alarm.as_ref().map(|handler| handler.until);
        let deadlines = requests.filter_map(|(_, deadline)| *deadline).chain(alarm);
        deadlines.max().filter(|latest| *latest > now)
    }
}

#[cfg(test)]
mod tests {
    use std::{iter, time::Duration};

    use super::*;

    #[test]
    fn steady_traffic_does_not_postpone_the_stop() {
        let mut requests = InProgress::default();
        let now = Instant::now();
        let deadline = now + Duration::from_secs(30);
        requests.begin(1, Some(deadline));
        requests.begin_wait(7);
        assert!(requests.allows_read(|| now));
        requests.begin(2, Some(deadline));
        requests.end(1);
        assert!(!requests.allows_read(|| now));
        assert_eq!(requests.poll(7, now, iter::empty()), Some(Progress::Until(deadline)));
        requests.end(2);
        assert_eq!(requests.poll(7, now, iter::empty()), Some(Progress::Over));
        assert_eq!(requests.poll(6, now, iter::empty()), None);
    }

    #[test]
    fn casts_and_abandoned_calls_delay_no_stop() {
        let mut requests = InProgress::default();
        let now = Instant::now();
        requests.begin(1, None);
        requests.begin(2, Some(now + Duration::from_secs(30)));
        requests.begin_wait(7);
        requests.abandon(2);
        assert_eq!(requests.poll(7, now, iter::empty()), Some(Progress::Over));
        assert!(!requests.is_empty());
    }

    #[test]
    fn overlapping_long_requests_leave_queued_callers_half_of_their_time() {
        let mut requests = InProgress::default();
        let now = Instant::now();
        let at = |seconds| now + Duration::from_secs(seconds);
        requests.begin(1, Some(at(30)));
        requests.begin_wait(7);
        requests.begin(2, Some(at(60)));
        requests.end(1);
        assert_eq!(requests.poll(7, now, iter::once(at(4))), Some(Progress::Until(at(2))));
        assert_eq!(requests.poll(7, at(2), iter::once(at(4))), Some(Progress::Over));
    }
}
