//! One scenario for each waiver, in which a start would otherwise wait.

use super::*;

fn with_exempt_child() -> Voter {
    let mut voter = Voter::with_peers(&[1, 2]);
    voter.notify(Event::VoterFailing { boot: boot(2), only_here: vec![child()] });
    voter.lose(2);
    voter
}

#[test]
fn graceful_leave_needs_no_wait() {
    let mut voter = Voter::with_peers(&[1, 2]);
    voter.remove(2, DownReason::Left);
    assert_eq!(voter.ticks_until_start(), 0);
}

#[test]
fn finished_wait_survives_a_change_of_peers() {
    let mut voter = Voter::with_peers(&[1, 2]);
    voter.lose(2);
    voter.pass(WAIT, &[1]);
    voter.see(3, MemberStatus::Active);
    voter.agree();
    voter.pass(1, &[1, 3]);
    // With four voters, a takeover needs the new view too.
    assert_eq!(voter.takeover.wait_before_move(&child(), voter.facts()), None);
}

#[test]
fn own_child_is_exempt() {
    assert_eq!(with_exempt_child().obstacle(), None);
}

#[test]
fn exemption_ends_if_the_owner_may_have_changed() {
    let mut voter = with_exempt_child();
    voter.cordons += 2;
    assert_eq!(voter.ticks_until_start(), WAIT);

    let mut voter = with_exempt_child();
    voter.child.version = Version::of(1 << 40, boot(1), Some(&bytes::Bytes::from_static(b"new")));
    assert_eq!(voter.ticks_until_start(), WAIT);
}

#[test]
fn joiner_that_a_peer_saw_first_needs_no_wait() {
    let mut voter = Voter::with_peers(&[1]);
    voter.pass(WAIT, &[1]);
    voter.peer_lists(1, &[0, 1, 2]);
    voter.see(2, MemberStatus::Active);
    voter.agree();
    assert_eq!(voter.ticks_until_start(), 0);
}

#[test]
fn complete_cluster_needs_no_wait() {
    assert_eq!(Voter::with_peers(&[1, 2]).obstacle(), None);
}

#[test]
fn newcomer_needs_no_wait_if_its_peers_have_waited() {
    let mut voter = Voter::with_peers(&[1]);
    let mut view = voter.members.view(0);
    view.quorum.awaits_nobody = true;
    voter.read_view(boot(1), view);
    assert_eq!(voter.ticks_until_start(), 0);
    // After a break in the quorum, that view may be outdated.
    voter.pass(2, &[]);
    voter.pass(1, &[1]);
    assert_eq!(voter.ticks_until_start(), WAIT);
}

#[test]
fn growing_quorum_needs_no_wait() {
    let mut voter = Voter::joining(0, START);
    voter.configured_quorum = Some(THREE);
    voter.child.size = THREE;
    voter.notify(Event::QuorumUsed(THREE));
    assert_eq!(voter.meet(&[1, 2]).obstacle(), None);
}

#[test]
fn new_size_does_not_interrupt_a_kept_majority() {
    let mut voter = Voter::with_peers(&[1, 2]);
    let gains = voter.takeover.gains();
    voter.configured_quorum = Some(THREE);
    voter.notify(Event::QuorumUsed(THREE));
    assert!(!voter.takeover.was_interrupted_since(gains));
}

/// Returns a voter that has seen process 2 join on probation.
fn with_childless_peer() -> Voter {
    let mut voter = Voter::with_peers(&[1]);
    voter.pass(WAIT, &[1]);
    voter.see(2, MemberStatus::Joining);
    voter.read_view(boot(2), voter.members.view(1));
    voter.see(2, MemberStatus::Active);
    voter
}

#[test]
fn crash_during_a_join_or_a_probation_needs_no_wait() {
    let mut voter = with_childless_peer();
    voter.lose(2);
    assert_eq!(voter.ticks_until_start(), 0);
    voter.peer_lists(1, &[0, 1, 12]);
    voter.see(12, MemberStatus::Joining);
    voter.lose(12);
    assert_eq!(voter.ticks_until_start(), 0);
}

#[test]
fn voter_may_have_children_after_its_probation_or_a_break_in_the_quorum() {
    let mut voter = with_childless_peer();
    voter.read_view(boot(2), voter.members.view(2));
    voter.lose(2);
    assert_eq!(voter.ticks_until_start(), WAIT);

    let mut voter = with_childless_peer();
    voter.pass(2, &[]);
    voter.pass(2 * WAIT, &[1]);
    voter.lose(2);
    assert_eq!(voter.ticks_until_start(), WAIT);
}
