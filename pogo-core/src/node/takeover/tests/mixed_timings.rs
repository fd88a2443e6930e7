//! Voters with different windows and limits, and views that arrive late or not at all.

use super::*;

/// Returns voter 0 with the peers 1 and 2, of which the second has published `timing`.
fn beside(timing: BackendTiming) -> Voter {
    let mut voter = Voter::with_peers(&[1, 2]);
    voter.read_timing(2, timing_record(timing));
    voter.agree();
    voter
}

/// Returns voter 0 of five, whose child needs three. Voter 4 is lost, and only voter 3 still lists it.
pub(super) fn among_five() -> Voter {
    let mut voter = Voter::joining(0, START);
    voter.child.size = THREE;
    voter.notify(Event::QuorumUsed(THREE));
    voter.notify(Event::QuorumUnused(TWO));

    let mut voter = voter.meet(&[1, 2, 3, 4]);
    voter.remove(4, DownReason::Failed);
    voter.peer_lists(1, &[0, 1, 2, 3]);
    voter.peer_lists(2, &[0, 1, 2, 3]);
    voter
}

#[test]
fn successor_waits_for_the_window_of_the_lost_voter() {
    let mut voter = beside(SLOW);
    voter.lose(2);
    assert_eq!(voter.ticks_until_start(), WAIT + 2);
}

#[test]
fn successor_waits_only_for_the_grace_limit_of_the_lost_voter() {
    let mut voter = beside(FAST);
    voter.lose(2);
    assert_eq!(voter.ticks_until_start(), WAIT - 1);
}

#[test]
fn voter_without_a_record_may_have_the_window_of_the_preset() {
    let mut voter = Voter::joining_with(FAST, 0, START).meet(&[1, 2]);
    voter.lose(2);
    assert_eq!(voter.ticks_until_start(), WAIT + 2);
}

#[test]
fn newcomer_learns_the_window_of_a_voter_that_it_never_saw() {
    let mut witness = beside(SLOW);
    witness.lose(2);

    let mut newcomer = Voter::joining(1, START).meet(&[0]);
    let mut view = newcomer.members.view(0);
    witness.takeover.complete_view(&mut view);
    newcomer.read_view(boot(0), ViewRecord::unpack(&view.pack().unwrap()).unwrap());

    newcomer.pass(WAIT + 1, &[0]);
    assert!(matches!(newcomer.obstacle(), Some(Obstacle::TakeoverWait { .. })));
    newcomer.pass(1, &[0]);
    assert_eq!(newcomer.obstacle(), None);
}

#[test]
fn recipient_follows_the_shortest_timeout_of_any_voter() {
    let mut voter = beside(USUAL);
    let read_at = voter.now;
    let is_valid = |voter: &Voter| {
        voter.takeover.is_release_valid(&voter.child, read_at, 20 * TICK, voter.facts())
    };

    assert!(is_valid(&voter));
    voter.pass(1, &[1, 2]);
    assert!(!is_valid(&voter));
}

#[test]
fn wait_restarts_if_the_witnesses_take_turns() {
    let mut voter = among_five();
    voter.pass(1, &[1, 2, 3]);
    voter.peer_lists(3, &[0, 1, 2, 3]);
    voter.peer_lists(2, &[0, 1, 2, 3, 4]);

    voter.pass(WAIT - 1, &[1, 2, 3]);
    assert!(matches!(voter.obstacle(), Some(Obstacle::TakeoverWait { .. })));
    voter.pass(1, &[1, 2, 3]);
    assert_eq!(voter.obstacle(), None);
}

#[test]
fn wait_ends_only_after_each_witness_has_answered() {
    let mut voter = among_five();
    // Voter 2 may have readmitted the lost voter. Voter 3 completes the quorum, but is no witness.
    voter.pass(WAIT, &[1, 3]);
    assert_eq!(voter.obstacle(), Some(Obstacle::ViewsUnconfirmed));

    voter.pass(1, &[1, 2, 3]);
    assert_eq!(voter.obstacle(), None);
}

#[test]
fn silent_witness_delays_nothing_if_enough_others_answer() {
    let mut voter = among_five();
    voter.peer_lists(3, &[0, 1, 2, 3]);
    voter.pass(WAIT, &[1, 3]);
    assert_eq!(voter.obstacle(), None);
}

#[test]
fn wait_restarts_after_a_return_that_no_view_has_shown() {
    let mut voter = beside(USUAL);
    voter.lose(2);
    voter.pass(WAIT - 1, &[1]);

    let mut view = voter.members.view(0);
    view.quorum.losses.readmissions = 1;
    voter.read_view(boot(1), view);
    assert_eq!(voter.ticks_until_start(), WAIT);
}

#[test]
fn member_that_answers_a_returning_voter_is_no_witness() {
    let mut voter = beside(USUAL);
    voter.lose(2);
    voter.see(2, MemberStatus::Joining);
    voter.pass(WAIT, &[1]);
    assert_eq!(voter.obstacle(), Some(Obstacle::LossUnconfirmed { member: member(2).name }));
}
