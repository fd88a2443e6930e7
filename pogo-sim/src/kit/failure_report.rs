//! Formats the events that preceded a test kit failure.

use std::{fmt::Write as _, thread, time::Duration};

use pogo_core::{id::ChildId, time::Timestamp};

use super::KitError;
use crate::trace_event::Fact;

/// The maximum number of events to print.
const MAX_EVENTS: usize = 20;

/// Formats the error, the seed, the child's recent events and a command that reruns the test.
pub(super) fn report(seed: u64, error: &KitError, trace: &[(Timestamp, Fact)]) -> String {
    let child = match error {
        KitError::Broken { violation, .. } => violation.child.as_ref(),
        KitError::NotRunning(child) => Some(child),
        _ => None,
    };
    let about = |fact: &Fact| fact.child().is_none_or(|it| Some(it) == child);
    let mut lines: Vec<String> = trace
        .iter()
        .rev()
        .filter(|(_, fact)| about(fact))
        .filter_map(|(at, fact)| Some(format!("{:>9.3} s  {}", seconds(*at), line(fact)?)))
        .take(MAX_EVENTS)
        .collect();
    lines.reverse();
    let mut report = format!("{error}\nwith seed {seed}");
    if let Some(child) = child {
        // Formatting into a string does not fail.
        let _written = write!(report, "; recent events of {child} and the members:");
    }
    for line in lines {
        report.push_str("\n  ");
        report.push_str(&line);
    }
    // The test harness names each thread after its test.
    if let Some(test) = thread::current().name().filter(|it| *it != "main") {
        let _written = write!(report, "\nto reproduce: cargo test {test} -- --exact --nocapture");
    }
    report
}

/// Formats `calls` and all events in the order of time. With a child, omits the events of other children.
pub(super) fn full_trace(
    child: Option<&ChildId>,
    trace: &[(Timestamp, Fact)],
    calls: Vec<(Duration, String)>,
) -> String {
    let events = trace.iter().filter(|(_, it)| it.child().zip(child).is_none_or(|(a, b)| a == b));
    let events = events.map(|(at, fact)| (at.since(Timestamp::ZERO), format!("{fact:?}")));
    let mut lines: Vec<_> = events.chain(calls).collect();
    lines.sort_by_key(|(at, _)| *at);
    let lines = lines.iter().map(|(at, line)| format!("{:>9.3} s  {line}", at.as_secs_f64()));
    lines.collect::<Vec<_>>().join("\n")
}

/// Returns the child's most recent exit reason in the trace.
pub(super) fn last_error<'a>(child: &ChildId, trace: &'a [(Timestamp, Fact)]) -> Option<&'a str> {
    trace.iter().rev().find_map(|(_, fact)| match fact {
        Fact::Exited { child: it, how, .. } if it == child => Some(how.as_str()),
        _ => None,
    })
}

fn seconds(at: Timestamp) -> f64 {
    at.since(Timestamp::ZERO).as_secs_f64()
}

fn line(fact: &Fact) -> Option<String> {
    Some(match fact {
        Fact::Started(it) => format!("{} starts the child", it.host),
        Fact::Ready { host, .. } => format!("the child is ready on {host}"),
        Fact::StopAsked { host, reason, .. } => format!("{host} asks the child to stop: {reason}"),
        Fact::Exited { host, how, .. } => format!("the child exits on {host}: {how}"),
        Fact::HandoverLost { host, .. } => format!("{host} reports a loss of state"),
        Fact::Stuck { host, .. } => format!("the aborted child is stuck on {host}"),
        Fact::Booted { host, .. } => format!("{host} starts"),
        Fact::Crashed { host, .. } => format!("{host} is killed"),
        Fact::Leaving { host, .. } => format!("{host} begins to leave"),
        Fact::Stopped { host } => format!("{host} has left"),
        Fact::Evicted { host } => format!("{host} is declared failed"),
        Fact::Paused { host } => format!("{host} is paused"),
        Fact::Resumed { host } => format!("{host} resumes"),
        Fact::Cut(_) => "the network is partitioned".to_owned(),
        Fact::Healed => "the partition heals".to_owned(),
        _ => return None,
    })
}
