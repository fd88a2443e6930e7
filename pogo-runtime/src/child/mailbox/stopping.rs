//! Prepares the mailbox for a stop: waits for the requests and alarms in progress, and returns unread requests (R30).

use std::{sync::Arc, time::Duration};

use pogo_core::node::{ALARM_OVERDUE, StopReason};
use tokio::time::{Instant, timeout_at};

use super::{Mailbox, Queue, Returned, envelope::Envelope, in_progress::Progress};
use crate::{
    child::run::Run,
    messages::{notice::Notice, problem::Topic},
};

impl Mailbox {
    /// Records that the run must stop within `grace`. A terminated run accepts no more requests, because its state is
    /// being deleted. Neither does a run that only finishes its backlog, which may be terminated meanwhile.
    pub(crate) fn begin_stop(&self, grace: Duration, reason: &StopReason) -> Returned {
        let mut queue = self.lock();
        queue.stopping.get_or_insert_default().limit(Instant::now(), grace);
        queue.is_closed |= *reason == StopReason::Terminated || queue.closes_at_stop;

        // The successor has time for a slow call, and the grace period may not.
        let mut calls = Returned::default();
        if queue.in_progress.end_wait() && matches!(reason, StopReason::Moving { .. }) {
            calls = queue.retain(Envelope::is_cast);
        }

        drop(queue);
        self.wake_all();
        calls
    }

    /// Makes the run finish its requests before a voluntary stop, and notifies the driver of the progress.
    pub(crate) fn await_requests(&self, run: &Arc<Run>, number: u64) {
        self.lock().in_progress.begin_wait(number);
        let are_open = matches!(self.progress(number), Some(Progress::Until(_)));
        run.notify(Notice::Requests { run: run.start.run, number, are_open });
        if !are_open {
            return;
        }

        let waiting = Arc::clone(run);
        run.runtime.spawn(async move {
            loop {
                // Created before the check, so that a concurrent change is not missed.
                let progressed = waiting.mailbox.progressed.notified();
                match waiting.mailbox.progress(number) {
                    None => return,
                    Some(Progress::Over) => break,
                    Some(Progress::Until(until)) => drop(timeout_at(until, progressed).await),
                }
            }
            waiting.notify(Notice::Requests { run: waiting.start.run, number, are_open: false });
        });
    }

    /// Counts the handler of an alarm as a request in progress. Returns `false` if the run is about to stop.
    pub(crate) fn begin_alarm(&self) -> bool {
        let mut queue = self.lock();
        let may_begin = !queue.is_closed
            && queue.stopping.is_none()
            && queue.in_progress.allows_read(Instant::now);
        if may_begin {
            queue.in_progress.begin_alarm(Instant::now() + ALARM_OVERDUE);
        }
        may_begin
    }

    pub(crate) fn on_alarm_changed(&self) {
        self.lock().in_progress.on_alarm_changed();
    }

    pub(crate) fn end_alarm(&self) {
        let mut queue = self.lock();
        queue.in_progress.end_alarm();
        self.unlock(queue);
    }

    fn progress(&self, number: u64) -> Option<Progress> {
        let Queue { waiting, in_progress, .. } = &mut *self.lock();
        let deadlines = waiting.iter().map(|(_, envelope)| envelope.deadline);
        in_progress.poll(number, Instant::now(), deadlines)
    }

    /// Lets the run read requests again, because it does not stop after all.
    pub(crate) fn resume(&self) {
        self.lock().in_progress.end_wait();
        self.wake_all();
    }

    fn wake_all(&self) {
        self.arrived.notify_waiters();
        // A reader that is about to wait gets this permit.
        self.arrived.notify_one();
        self.progressed.notify_waiters();
    }

    /// Rejects all queued and future requests, so that their callers retry with the child's next
    /// run. Queued casts have no caller any more, and are reported as dropped.
    pub(crate) fn close(&self, run: &Run) {
        let unread = {
            let mut queue = self.lock();
            queue.is_closed = true;
            queue.bytes = 0;
            queue.in_progress.end_wait();
            std::mem::take(&mut queue.waiting)
        };
        self.progressed.notify_waiters();

        let casts = unread.iter().filter(|(_, envelope)| envelope.is_cast()).count();
        if casts > 0 {
            let reason = if run.control().stop.is_some() {
                "the child stopped before it read them; use `next_request` and allow enough grace time"
            } else {
                "the run ended before it read them"
            };
            run.report(Topic::CastsDropped, casts as u64, reason.to_owned());
        }

        Returned(unread).send_back();
    }
}
