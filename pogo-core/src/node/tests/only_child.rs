//! The conditions under which the only child of a kind tries another member (R31).

use super::*;
use crate::{membership::Health, spec::Restart};

const SECOND: Duration = Duration::from_secs(1);

/// Returns a node on a store, with the peers `b`, `c` and `d`, and the id of a child that it owns.
fn cluster() -> (TestNode, String) {
    let mut solo = TestNode::new();
    solo.node.session.capabilities.as_mut().unwrap().lease_ttl = Some(10 * SECOND);
    for peer in ["b", "c", "d"] {
        solo.join(peer);
        solo.publish_metadata(peer);
    }
    solo.advance(SECOND);

    let names = ["a", "b", "c", "d"].map(|name| member_id(name).name);
    let candidates = names.each_ref().map(|name| crate::placement::Candidate::new(name, 1));
    let is_own = |child: &String| {
        let key = crate::placement::ChildKey::new(child);
        crate::placement::owner(key, &candidates).unwrap().name() == &names[0]
    };

    let child = (0..100).map(|number| format!("c{number}")).find(is_own).unwrap();
    (solo, child)
}

fn rejects(solo: &TestNode, child: &str) -> bool {
    solo.node.rejections.contains_key(&id(child))
}

/// Ends each run at once. Returns the second at which the node rejects the child, if it does so in time.
fn exit_for(solo: &mut TestNode, child: &str, seconds: u32, reason: &ExitReason) -> Option<u32> {
    (0..seconds).find(|_| {
        if solo.status(child) == Some(Status::Starting) {
            solo.ready(child);
            solo.exit(child, reason.clone());
        }
        solo.advance(SECOND);
        rejects(solo, child)
    })
}

fn fail_for(solo: &mut TestNode, child: &str, seconds: u32) -> Option<u32> {
    exit_for(solo, child, seconds, &ExitReason::Failed("no".to_owned()))
}

#[test]
fn errors_and_panics_move_the_child_after_twenty_seconds_but_normal_exits_do_not() {
    for (reason, moves) in [
        (ExitReason::Failed("no".to_owned()), true),
        (ExitReason::Panicked("no".to_owned()), true),
        (ExitReason::Normal, false),
    ] {
        let (mut solo, child) = cluster();
        solo.start(spec(&child)).unwrap();

        let second = exit_for(&mut solo, &child, 60, &reason);
        assert_eq!(second.map(|second| second >= 20), moves.then_some(true), "{reason}");
    }
}

#[test]
fn child_stays_if_it_is_transient_or_has_a_sibling() {
    let (mut solo, child) = cluster();
    solo.start(spec(&child).restart(Restart::Transient)).unwrap();
    assert_eq!(fail_for(&mut solo, &child, 60), None);

    let (mut solo, child) = cluster();
    solo.start(spec(&child)).unwrap();
    solo.start(spec("sibling")).unwrap();
    assert_eq!(fail_for(&mut solo, &child, 60), None);

    solo.terminate("sibling");
    assert!(fail_for(&mut solo, &child, 35).is_some());
}

#[test]
fn child_stays_while_two_members_reject_it() {
    let (mut solo, child) = cluster();
    solo.start(spec(&child)).unwrap();
    let key = OwnedKey::Rejection(id(&child));
    for peer in ["b", "c"] {
        solo.owned(peer, &key, Some(to_packed(&"no").unwrap()));
    }
    assert_eq!(fail_for(&mut solo, &child, 60), None);

    solo.owned("c", &key, None);
    assert!(fail_for(&mut solo, &child, 35).is_some());
}

#[test]
fn child_with_handed_over_state_tries_another_member_too() {
    let (mut solo, child) = cluster();
    solo.running(&child);
    solo.request(Request::Restart(id(&child)));
    solo.leaves(&child, b"state");
    assert!(solo.started.last().unwrap().inherited.is_some());

    assert!(fail_for(&mut solo, &child, 60).is_some());
    assert!(checkpoints::stored_state(&solo, &child).is_some());
}

#[test]
fn failures_count_only_while_the_store_works() {
    let (mut solo, child) = cluster();
    solo.start(spec(&child)).unwrap();
    solo.event(membership::Event::Health(Health::Degraded { reason: "down".to_owned() }));
    assert_eq!(fail_for(&mut solo, &child, 60), None);

    // The next failure immediately follows the recovery.
    while solo.status(&child) != Some(Status::Starting) {
        solo.advance(SECOND);
    }
    solo.event(membership::Event::Health(Health::Healthy));
    assert!(fail_for(&mut solo, &child, 60).unwrap() >= 20);
}

#[test]
fn child_restarts_here_if_no_member_requests_it() {
    let (mut solo, child) = cluster();
    solo.start(spec(&child)).unwrap();
    fail_for(&mut solo, &child, 60).unwrap();
    let starts = solo.started.len();

    solo.advance(25 * SECOND);
    assert!(rejects(&solo, &child));
    assert_eq!(solo.started.len(), starts);

    solo.advance(6 * SECOND);
    assert!(!rejects(&solo, &child));
    assert_eq!(solo.started.len(), starts + 1);
}

#[test]
fn peers_do_not_remember_a_tentative_rejection() {
    let (mut first, child) = cluster();
    first.start(spec(&child)).unwrap();
    fail_for(&mut first, &child, 60).unwrap();
    let key = OwnedKey::Rejection(id(&child));

    for (reason, is_remembered) in
        [(first.published[&key.to_key()].clone(), false), (to_packed(&"no").ok(), true)]
    {
        let (mut peer, _) = cluster();
        peer.running(&child);
        peer.owned("b", &key, reason);
        peer.down("b", DownReason::Left);
        assert_eq!(!peer.node.rollout.former_rejections.is_empty(), is_remembered);
    }
}
