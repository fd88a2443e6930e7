//! Replays plans that once violated an invariant, through a bug in Pogo or in the simulator.
//!
//! Every file in `corpus/` is run, and begins with a comment. One in the past tense describes the bug, and one in the
//! present tense describes a situation that must pass. Plans are stored as text, because a seed produces a different plan whenever its
//! generator changes.

mod allowances;

use std::{
    assert_matches, fs,
    path::{Path, PathBuf},
    sync::Mutex,
    thread,
};

use pogo_sim::{
    plan::Plan,
    trace_event::Fact,
    world::{Outcome, run_plan},
};

const SOLE_CORDONED_MEMBER: &str = "store-sole-cordoned-member-starts-nothing.plan";
/// The only plans in which no child may start, because no member is eligible.
const START_NOTHING: [&str; 2] = [SOLE_CORDONED_MEMBER, "gossip-voters-change-pending-reason.plan"];

fn corpus() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("corpus")
}

fn run(file: &Path) -> Outcome {
    let text = fs::read_to_string(file).unwrap();
    assert!(text.starts_with("# "), "{} does not begin with a description", file.display());
    let plan: Plan = text.parse().unwrap_or_else(|error| panic!("{}: {error}", file.display()));
    run_plan(&plan)
}

/// Returns why a corpus plan fails, if it does.
fn failure_of(file: &Path) -> Option<String> {
    let outcome = run(file);
    let may_be_empty = START_NOTHING.iter().any(|name| file.ends_with(name));
    let is_empty = outcome.stats.starts == 0 && !may_be_empty;
    let violation = outcome.violation.map(|(at, violation)| format!("{violation} at {at:?}"));
    let failure = violation.or_else(|| is_empty.then(|| "no child started".to_owned()))?;
    Some(format!("{}: {failure}", file.display()))
}

/// Returns the number of starts in a corpus plan.
fn starts_of(name: &str) -> u64 {
    run(&corpus().join(name)).stats.starts
}

#[test]
fn corpus_plans_violate_no_invariant() {
    let files: Vec<_> = fs::read_dir(corpus()).unwrap().map(|it| it.unwrap().path()).collect();
    assert!(!files.is_empty());
    let queue = Mutex::new(files);
    let failures = Mutex::new(Vec::new());
    let next = || queue.lock().unwrap().pop();
    thread::scope(|scope| {
        for _ in 0..thread::available_parallelism().unwrap().get() {
            scope.spawn(|| {
                let found: Vec<_> =
                    std::iter::from_fn(next).filter_map(|it| failure_of(&it)).collect();
                failures.lock().unwrap().extend(found);
            });
        }
    });
    let failures = failures.into_inner().unwrap();
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

/// The only member was cordoned while it waited for locks, but still started the children (R23).
#[test]
fn store_sole_cordoned_member_starts_nothing() {
    assert_eq!(starts_of(SOLE_CORDONED_MEMBER), 0);
}

/// The holder's feed lags, but the child does not start twice.
#[test]
fn holder_waits_for_a_cordoned_recipient_that_has_taken_the_child() {
    assert_eq!(starts_of("holder-waits-for-cordoned-recipient.plan"), 6);
}

/// Healthy children were blamed for a poison child's crashes and were retried together with it
/// forever (R11).
#[test]
fn healthy_children_leave_shared_quarantine() {
    let start = "seed 1
        0 boot m0
        0 boot m1
        1000 cordon m1 m1
        2000 start m1 c0,c1,c2,c3,c4,c5,c6,c7 start=20ms stop=5ms
        2000 start m1 poison start=kill:50ms stop=5ms";
    let boots = (1..900).map(|nth| format!("{} boot m0", nth * 3_000));
    let lines: Vec<String> = start.lines().map(|it| it.trim().to_owned()).chain(boots).collect();
    let outcome = run_plan(&lines.join("\n").parse().unwrap());
    assert_eq!(outcome.violation, None);
    let crashes = outcome.trace.iter().filter(|(_, fact)| matches!(fact, Fact::Crashed { .. }));
    assert!(crashes.count() > 10);
    assert_eq!(outcome.running.len(), 8, "{:?}", outcome.running);
    // Three crashes quarantine all children. The fourth clears all but those being retried then.
    let mut deaths = 0;
    let mut tried = std::collections::BTreeSet::new();
    for (_, fact) in &outcome.trace {
        deaths += u32::from(matches!(fact, Fact::Crashed { .. }));
        if let Fact::Started(started) = fact
            && (3..5).contains(&deaths)
        {
            tried.insert(&started.child);
        }
    }
    assert_eq!(tried.len(), 9, "{tried:?}");
}

/// A temporary child was restarted after its start timed out (R5, R10).
#[test]
fn temporary_child_is_not_retried_after_start_timeout() {
    let plan =
        "seed 1\n0 boot m0\n1000 start m0 c0 start=hang stop=5ms restart=temporary\n60000 heal";
    let outcome = run_plan(&plan.parse().unwrap());
    assert_eq!(outcome.violation, None);
    let is_start = |fact: &Fact| matches!(fact, Fact::Started(it) if it.child.as_str() == "c0");
    assert_eq!(outcome.trace.iter().filter(|(_, fact)| is_start(fact)).count(), 1);
}

/// A clock jump expired a release, and the owner duplicated the forwarded child at once.
#[test]
fn store_clock_jump_expires_forwarding() {
    // Three planned children and the two that L7 requests start once each.
    assert_eq!(starts_of("store-clock-jump-expires-forwarding.plan"), 5);
}

/// P2 makes no demands on a child that has been stopped.
#[test]
fn member_that_missed_a_collection_inherits_the_new_state() {
    let outcome = run(&corpus().join("store-member-misses-collection-of-state.plan"));
    let last = outcome
        .trace
        .iter()
        .rfind(|(_, it)| matches!(it, Fact::Started(it) if it.child.as_str() == "c0"));
    assert_matches!(last, Some((_, Fact::Started(it))) if it.host.as_str() == "m1" && it.inherited.is_some());
}

#[test]
fn returning_member_does_not_end_the_wait_for_a_missing_checkpoint() {
    for plan in ["store-old-checkpoint-meets-marker.plan", "store-empty-entry-meets-marker.plan"] {
        let trace = run(&corpus().join(plan)).trace;
        let facts = trace.iter().map(|(_, fact)| fact);
        let mut after_loss = facts.skip_while(|it| !matches!(it, Fact::DataLost { .. }));

        let next = after_loss.find(|it| matches!(it, Fact::Started(_) | Fact::LossAccepted { .. }));
        assert!(matches!(next, Some(Fact::LossAccepted { .. })), "{plan}: {next:?}");
    }
}
