//! What happened before a test of the kit failed, for who reads its output.

use std::{fmt::Write as _, thread};

use pogo_core::{id::ChildId, time::Timestamp};

use super::KitError;
use crate::fact::Fact;

/// How much of it is told.
const LINES: usize = 20;

/// The seed, what happened to the child and around it, and the command that runs the test again.
pub(super) fn story(seed: u64, error: &KitError, trace: &[(Timestamp, Fact)]) -> String {
    let child = match error {
        KitError::Broken { violation, .. } => violation.child.as_ref(),
        KitError::NotRunning(child) => Some(child),
        KitError::Refused(_)
        | KitError::NoAnswer(_)
        | KitError::Down(_)
        | KitError::Call(_)
        | KitError::Name(_)
        | KitError::Spec(_)
        | KitError::Runtime(_) => None,
    };
    let about = |fact: &Fact| fact.child().is_none_or(|it| Some(it) == child);
    let mut lines: Vec<String> = trace
        .iter()
        .rev()
        .filter(|(_, fact)| about(fact))
        .filter_map(|(at, fact)| Some(format!("{:>9.3} s  {}", seconds(*at), line(fact)?)))
        .take(LINES)
        .collect();
    lines.reverse();
    let mut story = format!("{error}\nwith seed {seed}");
    if let Some(child) = child {
        // Formatting into a string does not fail.
        let _written = write!(story, "; the last of {child} and its members:");
    }
    for line in lines {
        story.push_str("\n  ");
        story.push_str(&line);
    }
    // The test harness calls a test's thread after it.
    if let Some(test) = thread::current().name().filter(|it| *it != "main") {
        let _written = write!(story, "\nthe same again: cargo test {test} -- --exact --nocapture");
    }
    story
}

/// What the last run of a child ended with, its own error for example.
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
        Fact::Started(it) => format!("{} starts it, run {:?}", it.host, it.run),
        Fact::Ready { host, .. } => format!("it is ready on {host}"),
        Fact::StopAsked { host, reason, .. } => format!("{host} tells it to stop: {reason}"),
        Fact::Exited { host, how, .. } => format!("it ends on {host}: {how}"),
        Fact::Stuck { host, .. } => format!("it does not end on {host}"),
        Fact::Booted { host, .. } => format!("{host} starts"),
        Fact::Crashed { host, .. } => format!("{host} is killed"),
        Fact::Leaving { host, .. } => format!("{host} is to leave"),
        Fact::Stopped { host } => format!("{host} has left"),
        Fact::Evicted { host } => format!("{host} is held to be dead"),
        Fact::Paused { host } => format!("{host} stands still"),
        Fact::Resumed { host } => format!("{host} goes on"),
        Fact::Cut(_) => "the cluster is divided".to_owned(),
        Fact::Healed => "the division is over".to_owned(),
        _ => return None,
    })
}
