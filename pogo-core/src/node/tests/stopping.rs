//! Only an explicit start revives a stopped child (R2, R20).

use super::{requests::without_cas, *};

fn write(solo: &mut TestNode, mode: StartMode, version: &str) {
    let specs = vec![ChildSpec { id: id("x"), ..spec(version) }.label("v", version)];
    solo.request(Request::Start { specs, mode, all_or_nothing: false });
}

fn stored(solo: &TestNode) -> Record {
    solo.store[&Key::new("spec/x")].clone()
}

/// Delivers the last record that `from` wrote.
fn deliver(from: &TestNode, to: &mut TestNode) {
    to.event(membership::Event::Shared(vec![(Key::new("spec/x"), stored(from))]));
}

fn heal(left: &mut TestNode, right: &mut TestNode) {
    deliver(left, right);
    deliver(right, left);
    assert_eq!(left.node.inspect().record(&id("x")), right.node.inspect().record(&id("x")));
}

fn wanted(solo: &TestNode) -> Option<String> {
    solo.node.inspect().wanted(&id("x")).map(|spec| spec.labels["v"].clone())
}

/// Returns both sides of a partition. Both know the child, and the right side's clock is later.
fn partitioned(mode: StartMode) -> (TestNode, TestNode) {
    let mut left = without_cas();
    let mut right = without_cas();
    write(&mut left, mode, "first");
    deliver(&left, &mut right);
    right.advance(Duration::from_secs(10));
    (left, right)
}

#[test]
fn stop_wins_against_any_number_of_later_replaces_and_restarts() {
    for (replaces, restarts) in [(1, 0), (0, 1), (50, 50)] {
        let (mut left, mut right) = partitioned(StartMode::Start);
        left.terminate("x");
        for version in 0..replaces {
            write(&mut right, StartMode::Replace, &version.to_string());
        }
        for _ in 0..restarts {
            right.request(Request::Restart(id("x")));
        }
        heal(&mut left, &mut right);
        assert_eq!(wanted(&left), None);
    }
}

#[test]
fn later_explicit_start_wins_against_a_stop() {
    let (mut left, mut right) = partitioned(StartMode::Start);
    left.terminate("x");
    write(&mut right, StartMode::StartOrReplace, "deployed");
    heal(&mut left, &mut right);
    assert_eq!(wanted(&left).unwrap(), "deployed");
}

#[test]
fn latest_replace_wins_against_earlier_replaces_and_starts_and_keeps_running() {
    for mode in [StartMode::Replace, StartMode::StartOrReplace] {
        let (mut left, mut right) = partitioned(StartMode::Start);
        write(&mut left, mode, "early");
        write(&mut left, StartMode::Replace, "also early");
        write(&mut right, StartMode::Replace, "late");
        right.exit("x", ExitReason::Normal);
        right.ready("x");
        heal(&mut left, &mut right);
        assert_eq!(wanted(&left).unwrap(), "late");
        assert_eq!(right.status("x"), Some(Status::Running));
    }
}

#[test]
fn start_that_follows_a_replace_wins_despite_a_slow_clock() {
    let (mut left, mut right) = partitioned(StartMode::Start);
    write(&mut right, StartMode::Replace, "replaced");
    deliver(&right, &mut left);
    left.terminate("x");
    write(&mut left, StartMode::Start, "again");
    heal(&mut left, &mut right);
    assert_eq!(wanted(&right).unwrap(), "again");
}

#[test]
fn member_that_starts_in_isolation_does_not_revive_an_initial_child() {
    let mut left = without_cas();
    let mut right = without_cas();
    write(&mut left, StartMode::Initial, "first");
    left.terminate("x");
    right.advance(Duration::from_secs(10));
    write(&mut right, StartMode::Initial, "first");
    heal(&mut left, &mut right);
    assert_eq!(wanted(&left), None);
}

#[test]
fn only_an_initial_child_leaves_a_permanent_tombstone() {
    for mode in [StartMode::Initial, StartMode::Start] {
        let (_, mut right) = partitioned(mode);
        write(&mut right, StartMode::Replace, "replaced");
        right.terminate("x");
        assert_eq!(stored(&right).is_permanent(), mode == StartMode::Initial);
        write(&mut right, StartMode::Start, "again");
        assert_eq!(wanted(&right).unwrap(), "again");
    }
}

#[test]
fn member_makes_an_ordinary_tombstone_of_its_initial_child_permanent() {
    for is_listed_first in [true, false] {
        let (mut left, mut right) = partitioned(StartMode::Start);
        left.terminate("x");
        if !is_listed_first {
            deliver(&left, &mut right);
        }
        write(&mut right, StartMode::Initial, "first");
        deliver(&left, &mut right);
        assert!(stored(&right).is_permanent());
        assert_eq!(stored(&right).stamp.version, stored(&left).stamp.version);
    }
}
