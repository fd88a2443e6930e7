//! Decides whether an entity is unhealthy, and how long it stays in memory.
//!
//! Each change of health is sent to all members. Therefore a problem that requests cause lasts for [`QUIET`] after its
//! latest sign, whatever succeeds in between. Its reason has no count, and quotes no request, state or panic.

use std::{mem, time::Duration};

use pogo_runtime::internal::{
    entity_metrics::{LARGE_STATE_BYTES, LARGE_STATE_REASON},
    sharding::is_hosted,
};
use tokio::time::Instant;

use super::Runner;
use crate::{Cause, table::Handler, watch::waiters::RENEWAL};

/// How long the child of a missing entity waits for another request before it finishes.
const VACANT_TIMEOUT: Duration = Duration::from_millis(100);
/// The shortest idle timeout of a receiver. A sender needs the run whose generation it has learned.
const RECEIVER_TIMEOUT: Duration = Duration::from_secs(15);
/// The time without a sign of a problem after which that has ended.
const QUIET: Duration = Duration::from_secs(60);
/// The number of failures in a series that makes the entity unhealthy.
const REPEATED: u32 = 5;
/// How long a full inbox is ordinary backpressure. Senders that are running confirm their results sooner.
const INBOX_DELAY: Duration = Duration::from_secs(5);

pub(super) struct Condition {
    /// Why the alarm handler last failed.
    pub(super) alarm_problem: Option<String>,
    /// Oldest first. There is at most one for each handler and cause.
    series: Vec<Series>,
    size: Size,
    /// When the inbox first refused a message, unless it has had room since.
    inbox_full_since: Option<Instant>,
    published_timeout: Duration,
    published_problem: Option<String>,
}

/// Failures with the same cause, each less than [`QUIET`] after the previous one.
struct Series {
    /// `None` if the cause does not depend on the handler.
    handler: Option<&'static str>,
    cause: Cause,
    failures: u32,
    ends: Instant,
    /// `None` until the series is long enough to be a problem.
    reason: Option<String>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Size {
    Normal,
    Large,
    /// The state counts as large until this time.
    Shrunk(Instant),
}

impl Condition {
    pub(super) const fn new() -> Self {
        Self {
            alarm_problem: None,
            series: Vec::new(),
            size: Size::Normal,
            inbox_full_since: None,
            published_timeout: Duration::MAX,
            published_problem: None,
        }
    }

    /// Notes a request or message that was not applied.
    pub(super) fn note_failure(&mut self, handler: Option<&Handler>, cause: Cause) {
        // A refused write counts once, however many turns it covers.
        if let Some(handler) = handler.filter(|_| cause != Cause::StoreRefused) {
            self.extend_series((cause != Cause::KeysFull).then_some(handler.name), cause);
        }
    }

    /// Notes a message that must wait for room in the inbox.
    pub(super) fn note_inbox_is_full(&mut self) {
        if self.inbox_full_since.get_or_insert_with(Instant::now).elapsed() >= INBOX_DELAY {
            self.extend_series(None, Cause::Busy);
        }
    }

    pub(super) const fn note_inbox_has_room(&mut self) {
        self.inbox_full_since = None;
    }

    fn extend_series(&mut self, handler: Option<&'static str>, cause: Cause) {
        let Some(explanation) = explain(cause) else { return };

        let now = Instant::now();
        let ends = now + QUIET;
        self.series.retain(|series| series.ends > now);

        let is_same = |series: &Series| series.handler == handler && series.cause == cause;
        if !self.series.iter().any(is_same) {
            self.series.push(Series { handler, cause, failures: 0, ends, reason: None });
        }
        let Some(series) = self.series.iter_mut().find(|series| is_same(series)) else { return };
        series.ends = ends;
        series.failures = series.failures.saturating_add(1);

        // The first such refusal already proves that the entity is out of keys.
        if series.failures >= REPEATED || cause == Cause::KeysFull {
            series.reason.get_or_insert_with(|| match handler {
                Some(name) => format!("its handler {name:?} keeps failing: {explanation}"),
                None => explanation.to_owned(),
            });
        }
    }

    /// Ends the problems that have expired. A healthy entity reads no clock here.
    fn update(&mut self, state_bytes: usize) {
        if !self.series.is_empty() {
            let now = Instant::now();
            self.series.retain(|series| series.ends > now);
        }

        self.size = match self.size {
            _ if state_bytes > LARGE_STATE_BYTES => Size::Large,
            Size::Large => Size::Shrunk(Instant::now() + QUIET),
            Size::Shrunk(ends) if ends > Instant::now() => self.size,
            Size::Shrunk(_) | Size::Normal => Size::Normal,
        };
    }

    /// Returns when the next problem ends, unless it recurs.
    pub(super) fn next_expiry(&self) -> Option<Instant> {
        let shrunk = if let Size::Shrunk(ends) = self.size { Some(ends) } else { None };
        let problems = self.series.iter().filter(|series| series.reason.is_some());
        problems.map(|series| series.ends).chain(shrunk).min()
    }

    fn repeated_failure(&self) -> Option<&str> {
        self.series.iter().find_map(|series| series.reason.as_deref())
    }
}

/// Describes a cause that lies with the entity or its store. Others, such as a rolling update, are not its problem.
const fn explain(cause: Cause) -> Option<&'static str> {
    Some(match cause {
        Cause::Panicked => "it panics; the member's log has the message",
        Cause::TimedOut => "it exceeds `HANDLER_TIMEOUT`",
        Cause::TooLarge => "the state, a reply or a message would exceed its size limit",
        Cause::InvalidValue => "an argument, a reply or the state does not convert to or from JSON",
        Cause::OutboxFull => "the outbox is full",
        Cause::CheckpointFull => "the state does not fit beside the keys, tickets and messages",
        Cause::KeysFull => {
            "it is out of keys, and refuses keyed writes: shorten `KEY_LIFETIME`, raise `MAX_KEYS`, or make \
             the state and the replies smaller"
        }
        Cause::StoreRefused => {
            "the backend keeps refusing its writes; the store may be full or deny access"
        }
        Cause::Busy => {
            "its inbox is full of results that paused or stopped senders have not confirmed"
        }
        Cause::UnknownField => {
            "it would lose a field that another release has stored; the caller's error names it"
        }
        Cause::Other
        | Cause::Unavailable
        | Cause::Interrupted
        | Cause::Paused
        | Cause::Cancelled
        | Cause::Crashed
        | Cause::UnknownHandler
        | Cause::InvalidRequest => return None,
    })
}

impl Runner<'_> {
    /// Updates the idle timeout and the health.
    pub(super) fn publish_condition(&mut self) {
        for _ in 0..mem::take(&mut self.commits.refused_writes) {
            self.condition.extend_series(None, Cause::StoreRefused);
        }
        self.condition.update(self.commits.draft.state_bytes());

        let timeout = self.idle_timeout();
        if timeout != self.condition.published_timeout {
            self.condition.published_timeout = timeout;
            self.child.stop_when_idle(timeout);
        }

        let problem = self.problem();
        if problem != self.condition.published_problem.as_deref() {
            match problem {
                Some(reason) => self.child.set_unhealthy(reason),
                None => self.child.set_healthy(),
            }

            // Failed alarms and deliveries are logged with each retry.
            if let Some(reason) = problem.filter(|_| self.retried_problem().is_none()) {
                self.kind.warnings().unhealthy(self.child.id(), reason, self.now());
            }
            self.condition.published_problem = problem.map(str::to_owned);
        }
    }

    /// Returns the most urgent problem.
    fn problem(&self) -> Option<&str> {
        let size = (self.condition.size != Size::Normal).then_some(LARGE_STATE_REASON);
        self.retried_problem().or_else(|| self.condition.repeated_failure()).or(size)
    }

    /// Returns the problem of an alarm or a delivery, which lasts until a retry succeeds.
    fn retried_problem(&self) -> Option<&str> {
        let alarm = self.condition.alarm_problem.as_deref().filter(|_| self.commits.is_retrying());
        alarm.or_else(|| self.commits.relay.problem())
    }

    fn idle_timeout(&self) -> Duration {
        // An idle child would deliver nothing, and would not be listed as unhealthy. A large state does not count,
        // because it would stay in memory for good.
        if self.commits.is_retrying()
            || !self.commits.draft.outbox.is_empty()
            || self.condition.repeated_failure().is_some()
        {
            return Duration::MAX;
        }

        let is_watched = self.commits.waiters.as_ref().is_some_and(|waiters| waiters.is_watched());
        // No event announces a new row, so only a run can report the creation to a watch.
        let awaits_creation = is_watched && is_hosted(self.child);
        let timeout = if self.commits.draft.is_vacant(|| self.now()) && !awaits_creation {
            VACANT_TIMEOUT
        } else if is_watched {
            // The entity must stay in memory until the watching member renews its request (R40).
            self.settings.idle_timeout.max(RENEWAL * 2)
        } else {
            self.settings.idle_timeout
        };

        if self.senders.is_some() { timeout.max(RECEIVER_TIMEOUT) } else { timeout }
    }
}
