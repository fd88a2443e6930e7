//! Backoff and quarantine, and how they move with a child (R11).

use super::*;
use crate::time::Timestamp;

const MINUTE: Duration = Duration::from_secs(60);

fn counting() -> TestNode {
    TestNode::with(&Config { restart: RestartPolicy::counting(5, MINUTE), ..Config::default() })
}

/// Fails every attempt immediately until `end`.
fn fail_until(solo: &mut TestNode, child: &str, reason: &ExitReason, end: Timestamp) {
    while solo.now.mono < end {
        let begun = solo.started.len();
        solo.exit(child, reason.clone());
        while solo.started.len() == begun && solo.now.mono < end {
            solo.advance(Duration::from_millis(50));
        }
    }
}

fn no() -> ExitReason {
    ExitReason::Failed("no".into())
}

fn reported(solo: &TestNode, child: &str) -> Report {
    let value = solo.published.get(&OwnedKey::Report(id(child)).to_key()).unwrap();
    Report::unpack(value.as_ref().unwrap()).unwrap()
}

#[test]
fn child_that_exceeds_the_restart_limit_is_quarantined_with_its_last_error() {
    let mut solo = counting();
    solo.start(spec("x")).unwrap();
    for _ in 0..6 {
        solo.exit("x", no());
        solo.advance(Duration::from_secs(5));
    }
    assert_eq!(solo.status("x"), Some(Status::Quarantined { last: "failed: no".into() }));
    assert_eq!(solo.started.len(), 6);
    solo.request(Request::Restart(id("x")));
    assert_eq!(solo.started.len(), 7, "a requested restart ends the quarantine");
}

#[test]
fn quarantined_child_is_retried_slowly() {
    let mut solo = counting();
    solo.start(spec("x")).unwrap();
    for _ in 0..6 {
        solo.exit("x", no());
        solo.advance(Duration::from_secs(5));
    }
    solo.advance(Duration::from_secs(100));
    assert_eq!(solo.started.len(), 6);
    solo.advance(MINUTE);
    assert_eq!(solo.started.len(), 7);
}

/// An early quarantine would turn a short outage of a dependency into a long one.
#[test]
fn restart_delay_is_bounded_by_the_length_of_the_outage() {
    for away in [1, 5, 20, 60, 500] {
        let mut solo = TestNode::new();
        solo.start(spec("x")).unwrap();
        let back = solo.now.mono + Duration::from_secs(away);
        fail_until(&mut solo, "x", &no(), back);
        let before = solo.started.len();
        solo.advance(Duration::from_secs(away.clamp(2, 30)));
        assert!(solo.started.len() > before, "away for {away} s: {:?}", solo.status("x"));
        assert!(before < 40, "{before} attempts in {away} s");
    }
}

#[test]
fn child_that_fails_for_ten_minutes_is_quarantined_until_it_is_healthy() {
    let mut solo = TestNode::new();
    solo.start(spec("x")).unwrap();
    fail_until(&mut solo, "x", &no(), Timestamp::ZERO + MINUTE * 9);
    assert!(matches!(solo.status("x"), Some(Status::Starting | Status::Backoff { .. })));
    fail_until(&mut solo, "x", &no(), Timestamp::ZERO + MINUTE * 11);
    assert_eq!(solo.status("x"), Some(Status::Quarantined { last: "failed: no".into() }));
    // Attempts are two to two and a half minutes apart.
    let before = solo.started.len();
    fail_until(&mut solo, "x", &no(), Timestamp::ZERO + MINUTE * 31);
    assert!((8..=10).contains(&(solo.started.len() - before)), "{}", solo.started.len() - before);
    solo.request(Request::Restart(id("x")));
    solo.ready("x");
    solo.advance(MINUTE);
    solo.exit("x", no());
    assert!(matches!(solo.status("x"), Some(Status::Backoff { .. })));
}

#[test]
fn minute_of_health_clears_failures() {
    for mut solo in [counting(), TestNode::new()] {
        solo.start(spec("x")).unwrap();
        for _ in 0..15 {
            solo.ready("x");
            solo.advance(Duration::from_secs(61));
            solo.exit("x", ExitReason::Failed("now and then".into()));
            solo.advance(Duration::from_millis(100));
        }
        assert_eq!(solo.started.len(), 16);
    }
}

/// Fails a child until it is quarantined, releases it to `b`, and returns the release report.
fn released_after(reason: &ExitReason) -> Report {
    let mut solo = TestNode::new();
    let child = TestNode::child_of("b");
    solo.start(spec(&child)).unwrap();
    fail_until(&mut solo, &child, reason, Timestamp::ZERO + MINUTE * 11);
    assert!(matches!(solo.status(&child), Some(Status::Quarantined { .. })));
    solo.join("b");
    solo.want("b", &child);
    let report = reported(&solo, &child);
    assert_eq!(report.released_to(), Some(boot("b")));
    report
}

/// Returns the report of a quarantined child that is released to `a`.
fn released_to_a(reason: &ExitReason) -> Report {
    let phase = ReportPhase::Released { to: boot("a"), lineage: None };
    Report { phase, ..released_after(reason) }
}

/// Creates a node that owns a child for which `b` has published `report`.
fn taker(mut report: Report, config: &Config) -> TestNode {
    let mut solo = TestNode::with(config);
    solo.join("b");
    let child = TestNode::child_of("a");
    let mut donor = TestNode::new();
    donor.start(spec(&child)).unwrap();
    report.version = donor.node.inspect().record(&id(&child)).unwrap().0.version;
    solo.owned("b", &OwnedKey::Report(id(&child)), Some(report.pack().unwrap()));
    solo.event(membership::Event::Shared(donor.store.into_iter().collect()));
    solo
}

#[test]
fn quarantine_moves_with_the_child_and_keeps_its_last_error() {
    let report = released_to_a(&no());
    for restart in [RestartPolicy::default(), RestartPolicy::counting(5, MINUTE)] {
        let solo = taker(report.clone(), &Config { restart, ..Config::default() });
        assert!(solo.started.is_empty());
        let Some(Status::Quarantined { last }) = solo.status(&TestNode::child_of("a")) else {
            panic!()
        };
        assert_eq!(last, "failed: no");
    }
}

#[test]
fn quarantine_of_an_unstartable_child_does_not_move() {
    let report = released_to_a(&ExitReason::Unstartable("not here".into()));
    for restart in [RestartPolicy::default(), RestartPolicy::counting(0, MINUTE)] {
        let solo = taker(report.clone(), &Config { restart, ..Config::default() });
        assert_eq!(solo.started.len(), 1);
    }
}

/// If a drain times out before the release, the next owner must still observe the quarantine.
#[test]
fn quarantine_persists_if_the_holder_leaves_before_the_release() {
    let moving = ReportPhase::Moving { to: MemberName::new("a").unwrap() };
    for phase in [ReportPhase::Quarantined { last: "no".to_owned() }, moving] {
        let report = Report { phase, ..released_after(&no()) };
        let mut solo = taker(report, &Config::default());
        solo.down("b", DownReason::Left);
        solo.advance(Duration::from_secs(1));
        assert!(solo.started.is_empty());
        assert!(matches!(solo.status(&TestNode::child_of("a")), Some(Status::Quarantined { .. })));
    }
}

#[test]
fn quarantine_persists_on_a_third_member_if_the_release_expires() {
    let phase = ReportPhase::Released { to: boot("c"), lineage: None };
    let solo = taker(Report { phase, ..released_after(&no()) }, &Config::default());
    assert!(solo.started.is_empty());
    assert!(matches!(solo.status(&TestNode::child_of("a")), Some(Status::Quarantined { .. })));
}

#[test]
fn quarantine_persists_if_the_recipient_fails() {
    let mut solo = TestNode::new();
    let child = TestNode::child_of("b");
    solo.start(spec(&child)).unwrap();
    fail_until(&mut solo, &child, &no(), Timestamp::ZERO + MINUTE * 11);
    let tried = solo.started.len();
    solo.join("b");
    solo.want("b", &child);
    solo.down("b", DownReason::Failed);
    solo.advance(MINUTE);
    assert_eq!(solo.started.len(), tried);
    solo.advance(MINUTE * 2);
    assert_eq!(solo.started.len(), tried + 1);
}
