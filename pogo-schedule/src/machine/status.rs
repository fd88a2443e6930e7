//! The status and health that a scheduled child publishes.

use std::time::Duration;

use serde::Serialize;

use super::{Machine, queue::STORE_UNAVAILABLE};
use crate::{
    Outcome,
    record::{rfc3339, shorten},
    state::LastRun,
};

/// The application-defined status of a scheduled child.
#[derive(Debug, PartialEq, Eq, Serialize)]
pub(crate) struct Status {
    schedule: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    next: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    running_since: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    last: Option<LastRun>,
    #[serde(skip_serializing_if = "Option::is_none")]
    blocked: Option<&'static str>,
}

impl Machine<'_> {
    pub(crate) fn status(&self) -> Status {
        let cron = &self.schedule.cron;
        let next = self
            .next_due
            .filter(|due| *due > self.due_until())
            .or_else(|| cron.after(self.due_until()));
        let running = self.execution.and(self.progress.active.as_ref());
        Status {
            schedule: shorten(&self.schedule.expression),
            next: next.map(|due| cron.show(due + self.schedule.offset)),
            running_since: running.and_then(|it| it.run.began).map(rfc3339),
            last: self.last.clone(),
            blocked: self.blocked(),
        }
    }

    /// Returns why the schedule is unhealthy, if it is.
    pub(crate) fn problem(&self) -> Option<String> {
        if let Some(reason) = self.blocked() {
            return Some(format!("the schedule is blocked: {reason}"));
        }
        self.last.as_ref().filter(|last| !last.has_succeeded() && !last.is_customers)?;
        let run = &self.progress.history.last_failure.as_ref()?.run;
        let verb = if run.outcome == Outcome::Interrupted { "was " } else { "" };
        Some(format!("the last run {verb}{}: {}", run.outcome, run.reason.as_deref()?))
    }

    fn blocked(&self) -> Option<&'static str> {
        self.is_stalled().then_some(STORE_UNAVAILABLE).or(self.obstacle)
    }
}

pub(super) fn time_limit_reason(limit: Duration) -> String {
    if limit.subsec_millis() == 0 {
        format!("took longer than {}", humantime::format_duration(limit))
    } else {
        format!("took longer than {}ms", limit.as_millis())
    }
}
