//! Fixed plans whose results are exact. They check the behaviour that no promise covers.
//!
//! The tests are visible to the table of mutants, which runs them too.

#![expect(clippy::wildcard_enum_match_arm, reason = "a test looks for the facts that it names")]

pub(crate) mod drains;
pub(crate) mod duplicates;
mod proofs;
pub(crate) mod restarts;
pub(crate) mod starts;
pub(crate) mod states;

use std::{collections::BTreeSet, fs, path::Path, time::Duration};

use pogo_core::time::Timestamp;
use pogo_sim::{
    observed_state::Picture,
    trace_event::{Fact, Started},
    world::Outcome,
};

use crate::faults::{at, run, three, times};

const SECOND: Duration = Duration::from_secs(1);

pub(crate) fn saved_plan(name: &str) -> String {
    let file = Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("corpus/{name}.plan"));
    fs::read_to_string(file).unwrap()
}

fn run_saved(name: &str) -> Outcome {
    run(&saved_plan(name))
}

/// Returns the ids `c0,c1,...`.
fn ids(count: usize) -> String {
    (0..count).map(|number| format!("c{number}")).collect::<Vec<_>>().join(",")
}

/// Returns the events before the harness starts children of its own.
fn events(outcome: &Outcome) -> impl Iterator<Item = &(Timestamp, Fact)> {
    outcome.trace.iter().take_while(|(_, fact)| *fact != Fact::Phase("serve"))
}

fn starts(outcome: &Outcome) -> impl Iterator<Item = (Timestamp, &Started)> {
    events(outcome).filter_map(|(time, fact)| match fact {
        Fact::Started(start) => Some((*time, start)),
        _ => None,
    })
}

/// Calls `check` with each event, and with the cluster just before it.
fn replay(outcome: &Outcome, mut check: impl FnMut(Timestamp, &Fact, &Picture)) {
    let mut picture = Picture::default();
    for (time, fact) in events(outcome) {
        check(*time, fact, &picture);
        picture.apply(*time, fact);
    }
}

/// Returns the children that `member` has started before `time`.
fn started_on<'a>(outcome: &'a Outcome, member: &str, time: Timestamp) -> BTreeSet<&'a str> {
    let earlier = starts(outcome).filter(|(at, start)| *at < time && start.host.as_str() == member);
    earlier.map(|(_, start)| start.child.as_str()).collect()
}
