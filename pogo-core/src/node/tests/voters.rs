//! Non-voters, and the takeover waits that a quorum child can skip (R17).

use super::{
    lease_validity::{quorum, reading_snapshot, solo},
    *,
};
use crate::{membership::Role, node::wire::QuorumView};

const MOMENT: Duration = Duration::from_millis(300);
const TAKEOVER_WAIT: Duration = Duration::from_secs(2);
const PEERS: [&str; 2] = ["b", "c"];

fn arrive(solo: &mut TestNode, name: &str, role: Role, status: MemberStatus) {
    let mut info = info(name, status);
    Arc::make_mut(&mut info.metadata).set_role(role);
    solo.event(membership::Event::MemberUp(info));
}

/// Publishes that the peer `name` has this node's view.
fn agree(solo: &mut TestNode, name: &str, awaits_nobody: bool) {
    let mut view = solo.node.members.view(0);
    view.quorum = QuorumView { awaits_nobody, ..view.quorum };
    solo.owned(name, &OwnedKey::View, Some(view.pack().unwrap()));
}

fn meet_peers(solo: &mut TestNode, have_waited: bool) {
    for name in PEERS {
        arrive(solo, name, Role::Voter, MemberStatus::Active);
    }
    for name in PEERS {
        solo.publish_metadata(name);
        agree(solo, name, have_waited);
    }
}

fn three_voters() -> TestNode {
    let mut solo = solo(false);
    meet_peers(&mut solo, false);
    solo
}

/// Creates 30 quorum children, and returns the ids of those that this node starts.
fn start_children(solo: &mut TestNode, answering: &[&str]) -> Vec<ChildId> {
    for number in 0..30 {
        solo.start(quorum(&format!("c{number}"), 2)).unwrap();
    }
    solo.hear_for(MOMENT, answering);
    solo.started.iter().map(|it| it.child.clone()).collect()
}

#[test]
fn non_voters_neither_own_nor_delay_quorum_children() {
    let expected = start_children(&mut three_voters(), &PEERS);
    assert!(!expected.is_empty());
    for role in [Role::NonVoter, Role::Client] {
        let mut solo = three_voters();
        for name in ["d", "e", "f"] {
            arrive(&mut solo, name, role, MemberStatus::Active);
        }
        arrive(&mut solo, "g", role, MemberStatus::Joining);
        solo.down("e", DownReason::Failed);
        solo.down("f", DownReason::Failed);
        assert_eq!(start_children(&mut solo, &PEERS), expected);
    }
}

#[test]
fn answers_of_non_voters_give_no_quorum() {
    let mut solo = three_voters();
    arrive(&mut solo, "d", Role::NonVoter, MemberStatus::Active);
    let started = start_children(&mut solo, &PEERS);
    solo.hear_for(TAKEOVER_WAIT, &["d"]);
    assert_eq!(solo.stopped.len(), started.len());
}

#[test]
fn quorum_is_regained_while_no_child_waits_for_it() {
    let mut solo = three_voters();
    for child in start_children(&mut solo, &PEERS) {
        solo.ready(child.as_str());
        solo.input(Input::ChildSuspends { child: child.clone(), run: solo.run_of(child.as_str()) });
        solo.leaves(child.as_str(), b"1");
    }
    solo.hear_for(TAKEOVER_WAIT, &[]);
    assert!(solo.node.takeover.missing_quorum(solo.now.mono).is_some());
    solo.hear_for(TAKEOVER_WAIT, &PEERS);
    assert_eq!(solo.node.takeover.missing_quorum(solo.now.mono), None);
}

/// Returns a node whose own children are idle, just after the voter `c` has failed, with the ids of those children.
fn after_crash() -> (TestNode, Vec<ChildId>) {
    let mut solo = three_voters();
    let own = start_children(&mut solo, &PEERS);
    for child in &own {
        solo.ready(child.as_str());
        solo.input(Input::ChildSuspends { child: child.clone(), run: solo.run_of(child.as_str()) });
        solo.leaves(child.as_str(), b"1");
    }
    solo.started.clear();
    solo.down("c", DownReason::Failed);
    (solo, own)
}

fn wake(solo: &mut TestNode, children: &[ChildId]) {
    for child in children {
        solo.request(Request::Wake { id: child.clone(), spec: None });
    }
}

#[test]
fn crash_delays_only_what_the_lost_voter_may_have_run() {
    let (mut solo, own) = after_crash();
    wake(&mut solo, &own);
    agree(&mut solo, "b", false);
    solo.hear_for(MOMENT, &["b"]);
    assert_eq!(solo.started.iter().map(|it| it.child.clone()).collect::<Vec<_>>(), own);
    solo.hear_for(TAKEOVER_WAIT, &["b"]);
    assert!(solo.started.len() > own.len());
}

#[test]
fn cordon_or_break_in_the_quorum_ends_the_exemption() {
    for is_cordon in [true, false] {
        let (mut solo, own) = after_crash();
        if is_cordon {
            solo.request(Request::Cordon(member_id("a").name));
            solo.request(Request::Uncordon(member_id("a").name));
        } else {
            solo.advance(TAKEOVER_WAIT);
        }
        agree(&mut solo, "b", false);
        wake(&mut solo, &own);
        solo.hear_for(MOMENT, &["b"]);
        assert!(solo.started.is_empty());
    }
}

#[test]
fn newcomer_waits_for_an_old_crash_only_if_its_peers_still_do() {
    for have_waited in [true, false] {
        let mut solo = reading_snapshot(false);
        arrive(&mut solo, "b", Role::Voter, MemberStatus::Active);
        solo.event(membership::Event::StrangerLost);
        solo.event(membership::Event::Synced);
        meet_peers(&mut solo, have_waited);
        assert_eq!(start_children(&mut solo, &PEERS).is_empty(), !have_waited);
    }
}

#[test]
fn failed_non_voter_counts_only_for_children_that_it_can_run() {
    let mut solo = three_voters();
    arrive(&mut solo, "d", Role::NonVoter, MemberStatus::Active);
    arrive(&mut solo, "e", Role::Client, MemberStatus::Active);
    for name in ["c", "d", "e"] {
        solo.publish_metadata(name);
        solo.down(name, DownReason::Failed);
    }

    let of_other_kind = ChildSpec { kind: Kind::new("other").unwrap(), ..spec("x") };
    for (spec, expected) in
        [(spec("x"), &["c", "d"][..]), (quorum("x", 2), &["c"]), (of_other_kind, &["c"])]
    {
        let absent = solo.node.absent_members(Some(&spec));
        assert_eq!(absent.into_iter().map(MemberName::as_str).collect::<Vec<_>>(), expected);
    }
}
