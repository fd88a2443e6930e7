//! Idle and paused children, declared sets and the retention, on every backend.

use super::*;

/// Runs the operations after three members have booted, once per backend.
fn on_each_backend(settings: &str, ops: &str) -> [Outcome; 3] {
    ["hub", "gossip", "store"].map(|backend| run(&format!("{}{ops}", three(backend, settings))))
}

fn running(outcome: &Outcome) -> String {
    outcome.running.keys().map(ToString::to_string).collect()
}

fn has_reached(outcome: &Outcome, state: &str) -> bool {
    outcome.coverage.states().any(|it| it == (state, Ok(1)))
}

#[test]
fn alarms_keep_their_guarantees_through_idle_periods_pauses_and_faults() {
    let ops = "4000 start m0 a,b\n5000 alarm a 300ms\n5000 alarm b 1000ms\n5000 idle a 400ms\n\
        7000 pause-child m0 b\n8000 crash m1 silent\n10000 boot m1\n11000 resume-child m0 b\n\
        25000 heal";
    for outcome in on_each_backend("", ops) {
        assert_eq!(running(&outcome), "ab");
    }
}

#[test]
fn idle_children_store_their_state_and_wake_up_despite_faults() {
    let ops = "4000 start m0 a,b,c\n5000 idle a 50ms\n5000 idle b 200ms\n5000 checkpoint b 500ms\n\
        8000 crash m1 silent\n10000 boot m1\n12000 cut m2\n16000 heal\n20000 heal";
    for mode in ["available", "quorum:2"] {
        for outcome in on_each_backend(&format!("set mode={mode}\n"), ops) {
            assert!(has_reached(&outcome, "idle child stored its state"));
            assert_eq!(running(&outcome), "abc");
        }
    }
}

#[test]
fn only_a_resume_starts_a_paused_child() {
    let ops = "4000 start m0 a,b,c\n5000 pause-child m1 a\n5000 pause-child m1 b\n6000 idle a 100ms\n\
        7000 restart m2 a\n8000 replace m0 a value=1\n9000 crash m1 noticed\n12000 resume-child m2 b";
    for outcome in on_each_backend("", ops) {
        assert_eq!(running(&outcome), "bc");
    }
}

#[test]
fn replacements_leave_nothing_paused_if_they_overlap_or_their_member_crashes() {
    let ops = "4000 start m0 a,b stop=500ms\n5000 checkpoint a 200ms\n6000 set-state m0 a\n6000 set-state m1 a\n\
        10000 set-state m2 b\n10200 crash m2 silent\n15000 heal";
    for outcome in on_each_backend("", ops) {
        assert_eq!(running(&outcome), "ab");
    }
}

#[test]
fn older_list_does_not_undo_a_newer_one() {
    let ops = "4000 apply m0 1 a,b\n6000 cut m2\n7000 apply m0 2 b,c value=2\n8000 apply m2 1 a,b\n\
        9000 heal\n20000 apply m1 1 a,b\n22000 heal";
    for outcome in on_each_backend("", ops) {
        assert!(has_reached(&outcome, "list superseded"));
        assert_eq!(running(&outcome), "bc");
    }
}

#[test]
fn stopped_child_is_collected_after_the_retention_and_a_paused_one_is_not() {
    let ops =
        "4000 start m0 a,b\n5000 terminate m1 a\n5000 pause-child m1 b\n40000 resume-child m2 b";
    for (retention, is_collected) in [(10_000, true), (600_000, false)] {
        for outcome in on_each_backend(&format!("set retention={retention}ms\n"), ops) {
            assert_eq!(has_reached(&outcome, "ended child collected"), is_collected);
            assert_eq!(running(&outcome), "b");
        }
    }
}
