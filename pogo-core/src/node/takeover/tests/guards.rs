//! One scenario for each guard. `decision::tests` has those that are a variant of [`Obstacle`].

use super::*;

fn change_grace(voter: &mut Voter, next: Duration) {
    let change = GraceChange { current: Some(voter.child.grace), next: Some(next), recorded: None };
    voter.notify(Event::SpecChanging(&child().id, change));
    voter.child.grace = next;
}

fn is_release_valid(voter: &Voter, read_at: Timestamp) -> bool {
    voter.takeover.is_release_valid(&voter.child, read_at, 20 * TICK, voter.facts())
}

#[test]
fn run_stops_one_window_after_the_last_answer() {
    let mut voter = Voter::with_peers(&[1, 2]);
    voter.notify(Event::RunStarted(Requirement::Quorum { size: TWO }));
    voter.pass(1, &[]);
    assert!(!voter.must_stop);
    voter.pass(1, &[]);
    assert!(voter.must_stop);
}

#[test]
fn instance_does_not_restart_after_a_break_in_the_quorum() {
    let mut voter = Voter::with_peers(&[1, 2]);
    let gains = voter.takeover.gains();
    voter.pass(WAIT, &[1]);
    assert!(!voter.takeover.was_interrupted_since(gains));
    voter.pass(WAIT, &[]);
    voter.pass(1, &[1]);
    assert!(voter.takeover.was_interrupted_since(gains));
}

#[test]
fn forgotten_voter_has_no_quorum() {
    let mut voter = Voter::with_peers(&[1, 2]);
    voter.forget(0);
    assert_eq!(voter.obstacle(), Some(Obstacle::NoQuorum { size: TWO }));
}

#[test]
fn longer_grace_period_needs_a_later_answer() {
    let mut voter = Voter::with_peers(&[1, 2]);
    change_grace(&mut voter, 10 * TICK);
    assert_eq!(voter.obstacle(), Some(Obstacle::NoQuorum { size: TWO }));
    assert_eq!(voter.ticks_until_start(), 1);
}

#[test]
fn wait_covers_the_grace_period_of_a_replaced_version() {
    let mut voter = Voter::with_peers(&[1, 2]);
    voter.lose(2);
    change_grace(&mut voter, Duration::ZERO);
    assert_eq!(voter.ticks_until_start(), WAIT);
}

#[test]
fn half_of_four_voters_takes_nothing_over() {
    let mut voter = Voter::with_peers(&[1, 2, 3]);
    voter.lose(2);
    voter.lose(3);
    voter.pass(WAIT, &[1]);
    assert_eq!(voter.obstacle(), Some(Obstacle::QuorumTooSmall { voters: 4, size: TWO }));
    voter.forget(3);
    assert_eq!(voter.ticks_until_start(), WAIT);
}

#[test]
fn wait_restarts_if_a_peer_lists_the_lost_voter_again() {
    let mut voter = Voter::with_peers(&[1, 2]);
    voter.lose(2);
    assert_eq!(voter.ticks_until_start(), WAIT);
    voter.peer_lists(1, &[0, 1, 2]);
    assert_eq!(voter.obstacle(), Some(Obstacle::LossUnconfirmed { member: member(2).name }));
    voter.agree();
    assert_eq!(voter.ticks_until_start(), WAIT);
}

#[test]
fn returning_voter_is_awaited_until_it_has_reported() {
    let mut voter = Voter::with_peers(&[1, 2]);
    voter.remove(2, DownReason::Failed);
    voter.see(2, MemberStatus::Joining);
    assert_eq!(voter.obstacle(), Some(Obstacle::LossUnconfirmed { member: member(2).name }));
    voter.see(2, MemberStatus::Active);
    voter.agree();
    assert_eq!(voter.ticks_until_start(), 0);
}

#[test]
fn forgetting_a_voter_restarts_the_wait() {
    let mut voter = Voter::with_peers(&[1, 2]);
    voter.lose(2);
    voter.pass(WAIT - 1, &[1]);
    voter.forget(3);
    assert_eq!(voter.ticks_until_start(), WAIT);
}

#[test]
fn first_quorum_waits_for_unknown_voters() {
    let mut voter = Voter::with_peers(&[1]);
    assert_eq!(voter.ticks_until_start(), WAIT);
}

#[test]
fn regained_quorum_waits_for_unknown_voters() {
    let mut voter = Voter::with_peers(&[1]);
    voter.pass(WAIT, &[1]);
    voter.pass(2, &[]);
    voter.pass(1, &[1]);
    assert_eq!(voter.ticks_until_start(), WAIT);
}

#[test]
fn complete_cluster_waits_if_a_voter_may_have_been_replaced() {
    let mut voter = Voter::joining(0, START);
    voter.notify(Event::UnidentifiedLoss);
    let mut voter = voter.meet(&[1, 2]);
    assert_eq!(voter.ticks_until_start(), WAIT);
}

#[test]
fn release_is_invalid_after_a_break_in_the_quorum() {
    let mut voter = Voter::with_peers(&[1, 2]);
    let read_at = voter.now;
    voter.pass(2, &[]);
    voter.pass(1, &[1, 2]);
    assert!(!is_release_valid(&voter, read_at));
    assert!(is_release_valid(&voter, voter.now));
}

#[test]
fn release_is_invalid_after_half_of_its_timeout() {
    let mut voter = Voter::with_peers(&[1, 2]);
    let read_at = voter.now;
    voter.pass(9, &[1, 2]);
    assert!(is_release_valid(&voter, read_at));
    voter.pass(1, &[1, 2]);
    assert!(!is_release_valid(&voter, read_at));
}

#[test]
fn release_is_invalid_during_a_takeover_wait() {
    let mut voter = Voter::with_peers(&[1, 2]);
    voter.lose(2);
    assert!(!is_release_valid(&voter, voter.now));
    voter.pass(WAIT, &[1]);
    assert!(is_release_valid(&voter, voter.now));
}
