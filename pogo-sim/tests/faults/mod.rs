//! Tests the effect of each plan operation with fixed plans, all of which satisfy the invariants.

#![expect(clippy::wildcard_enum_match_arm, reason = "a test looks for the facts that it names")]

mod balancing;
mod children;
mod infrastructure;
mod life_cycle;
mod links;
mod processes;
mod stores;
mod unfit_members;
mod voters;

use std::time::Duration;

use pogo_core::{id::MemberName, time::Timestamp};
use pogo_sim::{
    plan::Plan,
    trace_event::Fact,
    world::{Outcome, run_plan},
};

/// Runs a plan and asserts that it violates no invariant.
pub(crate) fn run(text: &str) -> Outcome {
    let plan: Plan = text.parse().unwrap();
    let outcome = run_plan(&plan);
    assert_eq!(outcome.violation, None, "{text}");
    outcome
}

fn name(text: &str) -> MemberName {
    MemberName::new(text).unwrap()
}

pub(crate) fn at(millis: u64) -> Timestamp {
    Timestamp::ZERO + Duration::from_millis(millis)
}

/// Returns the times of the events that match a predicate.
pub(crate) fn times(outcome: &Outcome, is_it: impl Fn(&Fact) -> bool) -> Vec<Timestamp> {
    outcome.trace.iter().filter(|(_, fact)| is_it(fact)).map(|(at, _)| *at).collect()
}

/// Returns the times at which `reader` learned that a member was gone.
fn losses(outcome: &Outcome, reader: &str) -> Vec<Timestamp> {
    let reader = name(reader);
    times(outcome, |fact| matches!(fact, Fact::Sees { host, status: None, .. } if *host == reader))
}

/// Returns the time and member of every child start.
fn starts(outcome: &Outcome) -> Vec<(Timestamp, String)> {
    let started = outcome.trace.iter().filter_map(|(at, fact)| match fact {
        Fact::Started(started) => Some((*at, started.host.to_string())),
        _ => None,
    });
    started.collect()
}

/// Returns a plan prefix that applies the settings and boots the members.
fn members(names: &[&str], backend: &str, settings: &str) -> String {
    let boots = names.join("\n0 boot ");
    let fixed = "set detection=1000ms\nset clock-skew=0ms\n";
    format!("seed 5\nset backend={backend}\n{fixed}{settings}0 boot {boots}\n")
}

pub(crate) fn three(backend: &str, settings: &str) -> String {
    members(&["m0", "m1", "m2"], backend, settings)
}
