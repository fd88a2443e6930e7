//! The search for a child that crashes its members some time after its start (R11).

use super::*;

/// Returns a cordoned node that knows the children `x` and `y`.
fn observer() -> TestNode {
    let mut solo = TestNode::new();
    solo.request(Request::Cordon(MemberName::new("a").unwrap()));
    solo.start(spec("x")).unwrap();
    solo.start(spec("y")).unwrap();
    solo
}

/// Lets a new member crash after it has run `children` for so many seconds.
fn crash(solo: &mut TestNode, name: &str, children: &[&str], seconds: u64) {
    solo.join(name);
    for child in children {
        solo.report(name, child, ReportPhase::Running);
    }
    solo.advance(Duration::from_secs(seconds));
    solo.down(name, DownReason::Failed);
}

fn suspects(solo: &TestNode) -> Option<String> {
    solo.node.inspect().crash_suspects().map(|it| it.to_string())
}

fn uncordon(solo: &mut TestNode) {
    solo.request(Request::Uncordon(MemberName::new("a").unwrap()));
}

#[test]
fn third_crash_names_the_common_children_until_they_have_run_for_long_enough() {
    let mut solo = observer();
    crash(&mut solo, "b", &["x", "y"], 600);
    crash(&mut solo, "c", &["x", "y"], 30);
    assert_eq!(suspects(&solo), None);
    crash(&mut solo, "d", &["x"], 30);
    let named = r#"3 successive member crashes have these children in common: "x""#;
    assert_eq!(suspects(&solo).as_deref(), Some(named));
    assert!(solo.events.iter().any(|it| matches!(it, Event::CrashSuspects(_))));

    uncordon(&mut solo);
    solo.ready("x");
    solo.advance(Duration::from_secs(89));
    assert!(suspects(&solo).is_some());
    solo.advance(Duration::from_secs(1));
    assert_eq!(suspects(&solo), None);
}

#[test]
fn crash_without_the_child_or_after_a_long_run_ends_the_series() {
    for (children, seconds) in [(["y"], 30), (["x"], 91)] {
        let mut solo = observer();
        crash(&mut solo, "b", &["x"], 30);
        crash(&mut solo, "c", &["x"], 30);
        crash(&mut solo, "d", &children, seconds);
        crash(&mut solo, "e", &["x"], 30);
        assert_eq!(suspects(&solo), None);
    }
}

#[test]
fn suspects_start_in_turns_and_a_returning_member_ends_the_wait() {
    let mut solo = observer();
    for name in ["b", "c", "d", "e"] {
        crash(&mut solo, name, &["x", "y"], 10);
    }
    uncordon(&mut solo);
    assert_eq!(solo.status("x"), Some(Status::Starting));
    assert!(matches!(solo.status("y"), Some(Status::Backoff { last }) if last.contains("turns")));
    solo.event(membership::Event::MemberUp(info("e", MemberStatus::Joining)));
    assert_eq!(solo.status("y"), Some(Status::Starting));
}

#[test]
fn first_turn_begins_after_four_seconds_but_its_trial_outlasts_the_longest_run() {
    let mut solo = observer();
    for name in ["b", "c", "d", "e"] {
        crash(&mut solo, name, &["x", "y"], 30);
    }
    uncordon(&mut solo);
    solo.ready("x");
    solo.advance(Duration::from_secs(4));
    solo.ready("y");
    solo.advance(Duration::from_secs(45));
    assert!(suspects(&solo).unwrap().ends_with(r#": "y""#));
    solo.advance(Duration::from_secs(1));
    assert_eq!(suspects(&solo), None);
}

#[test]
fn move_does_not_restart_the_wait_for_a_turn() {
    let mut solo = observer();
    for name in ["b", "c", "d", "e", "f"] {
        crash(&mut solo, name, &["x", "y"], 30);
    }
    solo.join("g");
    solo.report("g", "y", ReportPhase::Backoff { last: String::new() });
    solo.advance(Duration::from_secs(10));
    solo.report("g", "y", ReportPhase::Released { to: boot("a"), lineage: None });
    solo.advance(Duration::from_secs(5));
    assert!(matches!(solo.status("y"), Some(Status::Backoff { .. })));
    solo.advance(Duration::from_secs(2));
    assert_eq!(solo.status("y"), Some(Status::Starting));
}

#[test]
fn last_suspect_is_quarantined_until_it_is_restarted() {
    let mut solo = observer();
    for name in ["b", "c", "d", "e", "f", "g"] {
        crash(&mut solo, name, &["x"], 10);
    }
    uncordon(&mut solo);
    assert!(matches!(solo.status("x"), Some(Status::Quarantined { .. })));
    solo.request(Request::Restart(id("x")));
    assert_eq!(solo.status("x"), Some(Status::Starting));
}
