//! Logs the problems of this member's children through `tracing`, with a rate limit.

use std::{collections::BTreeMap, time::Duration};

use pogo_core::{
    id::{ChildId, MemberName, RunId},
    invisible::Escaped,
    node::{ChildInfo, Event, ExitReason, Inspect, Status},
    spec::ChildSpec,
    time::Timestamp,
};

use super::returning_children::ReturningChildren;
use crate::{
    LOG,
    messages::{
        advice::explain_failure,
        problem::{Problem, Topic},
    },
};

/// Maximum number of problems of one topic that are logged individually per [`WINDOW`].
const BURST: u64 = 10;
/// The rate-limit window. Suppressed problems are summarized when it ends.
const WINDOW: Duration = Duration::from_secs(1);
/// A quarantined child counts as recovered after running for this long.
const RECOVERED: Duration = Duration::from_secs(60);

/// Counts and logs the problems of one member. Dropping it logs the pending summaries.
#[derive(Debug, Default)]
pub(crate) struct ProblemLog {
    limiters: BTreeMap<Topic, Limiter>,
    /// Runs that were asked to stop. The value is `true` if the run did not become ready in time.
    stopping: BTreeMap<RunId, bool>,
    /// Local children whose quarantine was logged, with the start time of their latest run.
    quarantined: BTreeMap<ChildId, Timestamp>,
    returning: ReturningChildren,
    has_logged_idle_state: bool,
}

#[derive(Debug, Default)]
struct Limiter {
    total: u64,
    window_ends: Timestamp,
    logged: u64,
    /// The latest suppressed problem. Its count includes the earlier ones of this window.
    suppressed: Option<Problem>,
}

impl ProblemLog {
    /// Records the problem that `event` describes, if any.
    pub(crate) fn note(
        &mut self,
        now: Timestamp,
        me: &MemberName,
        event: &Event,
        node: Inspect<'_>,
    ) {
        self.note_idle_state(me, node);

        let (topic, child, reason) = if let Event::HandoverLost { id, reason } = event {
            (Topic::StateLost, id, Some(reason.clone()))
        } else if let Event::StopUndone { id, reason } = event {
            (Topic::StopUndone, id, Some(reason.clone()))
        } else if let Event::InitialDiffers { id } = event {
            let reason = "the child exists with another spec; to update children in a deploy, use `Builder::declare`";
            (Topic::InitialDiffers, id, Some(reason.to_owned()))
        } else if let Event::Rejected { id, reason } = event {
            (Topic::Rejected, id, Some(reason.clone()))
        } else if let Event::RunExited { id, run, reason, completed } = event {
            if self.quarantined.get(id).is_some_and(|started| now.since(*started) > RECOVERED) {
                self.quarantined.remove(id);
            }

            let has_returned =
                *reason == ExitReason::Normal && !completed && !self.stopping.contains_key(run);
            if self.returning.on_exited(now, id, has_returned) {
                let explain = |spec: &ChildSpec| explain_failure(&spec.kind, &reason.to_string());
                (Topic::KeepsReturning, id, node.spec(id).map(explain))
            } else {
                (Topic::RunFailed, id, self.failure(*run, reason))
            }
        } else if let Event::Child(child) = event {
            if child.member.as_ref().is_some_and(|holder| holder != me) {
                self.returning.forget(&child.id);
            }
            (Topic::Quarantined, &child.id, self.new_quarantine(now, me, child))
        } else {
            return self.track(now, event, node);
        };

        if let Some(reason) = reason {
            let child = child.clone();
            let member = me.clone();
            self.record(now, Problem { topic, child, member, reason, count: 1 });
        }
    }

    /// Logs once that this member has discarded the state of an idle child.
    fn note_idle_state(&mut self, member: &MemberName, node: Inspect<'_>) {
        if let Some(budget) = node.exceeded_idle_state_budget()
            && !std::mem::replace(&mut self.has_logged_idle_state, true)
        {
            tracing::warn!(
                target: LOG, member = %Escaped(member), budget,
                "the state of idle children exceeds `idle_state_budget`, so this member keeps only the newest; \
                 if the store loses data, the others need a snapshot"
            );
        }
    }

    fn track(&mut self, now: Timestamp, event: &Event, node: Inspect<'_>) {
        if let Event::RunStopping { id, run, .. } = event {
            *self.stopping.entry(*run).or_default() |= node.has_start_timed_out(id);
        } else if let Event::CrashSuspects(suspects) = event {
            tracing::warn!(target: LOG, "{}", Escaped(suspects));
        } else if let Event::ChildGone { id } = event {
            self.quarantined.remove(id);
            self.returning.forget(id);
        } else if let Event::RunStarted { id, .. } = event {
            self.returning.on_started(now, id);
            if let Some(started) = self.quarantined.get_mut(id) {
                *started = now;
            }
        }
    }

    /// Returns the reason if an exit is a failure. An abort after a stop request is not one.
    fn failure(&mut self, run: RunId, reason: &ExitReason) -> Option<String> {
        match (self.stopping.remove(&run), reason) {
            (Some(true), _) => Some(ExitReason::StartTimeout.to_string()),
            (_, ExitReason::Normal) | (Some(false), ExitReason::Aborted) => None,
            _ => Some(reason.to_string()),
        }
    }

    /// Returns the reason if a local child has entered quarantine. A failed retry does not count.
    fn new_quarantine(
        &mut self,
        now: Timestamp,
        me: &MemberName,
        child: &ChildInfo,
    ) -> Option<String> {
        if child.member.as_ref() != Some(me) {
            self.quarantined.remove(&child.id);
            return None;
        }

        let Status::Quarantined { last } = &child.status else { return None };
        let is_new = self.quarantined.insert(child.id.clone(), now).is_none();
        is_new.then(|| explain_failure(&child.kind, last))
    }

    /// Counts a problem, and logs it or adds it to the next summary.
    pub(crate) fn record(&mut self, now: Timestamp, mut problem: Problem) {
        self.flush(now);

        let limiter = self.limiters.entry(problem.topic).or_default();
        limiter.total += problem.count;

        if limiter.window_ends <= now {
            limiter.window_ends = now + WINDOW;
            limiter.logged = 0;
        }

        if limiter.logged < BURST {
            limiter.logged += 1;
            problem.log();
        } else {
            problem.count += limiter.suppressed.as_ref().map_or(0, |earlier| earlier.count);
            limiter.suppressed = Some(problem);
        }
    }

    /// Returns the number of occurrences so far, including suppressed ones.
    pub(crate) fn total(&self, topic: Topic) -> u64 {
        self.limiters.get(&topic).map_or(0, |limiter| limiter.total)
    }

    /// Returns when the next summary is due.
    pub(crate) fn next_flush(&self) -> Option<Timestamp> {
        let suppressing = self.limiters.values().filter(|limiter| limiter.suppressed.is_some());
        suppressing.map(|limiter| limiter.window_ends).min()
    }

    /// Logs the summaries that are due.
    pub(crate) fn flush(&mut self, now: Timestamp) {
        let ended = self.limiters.values_mut().filter(|limiter| limiter.window_ends <= now);
        for problem in ended.filter_map(|limiter| limiter.suppressed.take()) {
            problem.log_as_summary();
        }
    }
}

impl Drop for ProblemLog {
    fn drop(&mut self) {
        self.flush(Timestamp::MAX);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn problem(topic: Topic, count: u64) -> Problem {
        let child = ChildId::new("c").unwrap();
        let member = MemberName::new("m").unwrap();
        Problem { topic, child, member, reason: String::new(), count }
    }

    #[test]
    fn burst_is_summarized_per_topic_and_counted_in_full() {
        let mut log = ProblemLog::default();
        let start = Timestamp::ZERO;
        let suppressed =
            |log: &ProblemLog, topic| log.limiters[&topic].suppressed.as_ref().map(|it| it.count);
        for _ in 0..BURST + 5 {
            log.record(start, problem(Topic::CastsDropped, 2));
        }
        log.record(start, problem(Topic::StateLost, 1));
        assert_eq!(suppressed(&log, Topic::CastsDropped), Some(10));
        assert_eq!(suppressed(&log, Topic::StateLost), None);
        assert_eq!(log.next_flush(), Some(start + WINDOW));
        log.record(start + WINDOW, problem(Topic::CastsDropped, 1));
        assert_eq!((log.next_flush(), log.total(Topic::CastsDropped)), (None, 2 * BURST + 11));
    }
}
