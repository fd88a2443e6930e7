//! Model checking of a handover with two members, one child, and at most one crash or termination.
//!
//! The search uses real nodes and the in-memory backend. It explores the interleavings of requests,
//! responses, events and child steps that keep each channel in order. Time advances only if nothing
//! else can happen. Visited states are skipped.

mod model;

use std::collections::BTreeSet;

use pogo_core::spec::Exclusivity;
use pogo_test_support::by_tier;

use self::model::{Fault, Model, Step};

/// The state limit at which a search is considered not to terminate.
const MOST: usize = 2_000_000;

/// Injects each fault in every state, and returns the number of states visited.
///
/// After the fault, the search follows at most `branches` of the possible steps from each state.
fn search(exclusivity: Exclusivity, faults: &[Fault], branches: usize) -> usize {
    let first = Model::handing_over(exclusivity, faults);
    let mut seen = BTreeSet::from([first.fingerprint()]);
    let mut open = vec![(first, Vec::new())];
    let mut rests = 0_usize;
    while let Some((model, path)) = open.pop() {
        let mut steps = model.steps();
        if path.iter().any(|step| matches!(step, Step::Fault(_))) {
            steps.truncate(branches);
        }
        if steps.is_empty() {
            let rest = model.clone().rest();
            assert!(rest.is_ok(), "{}\nafter {path:#?}", rest.unwrap_err());
            rests += 1;
            continue;
        }
        for step in steps {
            let mut next = model.clone();
            let mut way = path.clone();
            way.push(step);
            let taken = next.take(step);
            assert!(taken.is_ok(), "{}\nafter {way:#?}", taken.unwrap_err());
            if seen.insert(next.fingerprint()) {
                assert!(seen.len() < MOST, "the search exceeded its state limit");
                open.push((next, way));
            }
        }
    }
    assert!(rests > 0, "no path reached a steady state");
    seen.len()
}

#[test]
fn strict_handover_never_duplicates_or_loses_the_child_at_any_crash_point() {
    let states = search(Exclusivity::Strict, &[Fault::Crash(0), Fault::Crash(1)], usize::MAX);
    println!("{states} states");
    assert!(states > 1_000, "{states} states");
}

#[test]
fn available_handover_never_duplicates_or_loses_the_child_at_any_crash_point() {
    let faults = [Fault::Crash(0), Fault::Crash(1), Fault::Terminate(0)];
    let states = search(Exclusivity::Available, &faults, usize::MAX);
    println!("{states} states");
    assert!(states > 1_000, "{states} states");
}

#[test]
fn child_that_is_terminated_during_its_handover_ends_everywhere() {
    let states = search(Exclusivity::Strict, &[Fault::Terminate(0)], by_tier(1, usize::MAX));
    println!("{states} states");
    assert!(states > 1_000, "{states} states");
}
