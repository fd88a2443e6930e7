//! The waiver for a voter whose death is proved.

use super::{mixed_timings::among_five, *};
use crate::membership::PROOF_SETTLING_TIME;

/// Proves the death of `process`, and lets the proof settle. These peers then answer the probe.
fn prove(voter: &mut Voter, process: usize, answering: &[usize]) {
    voter.notify(Event::DeathProved(boot(process)));
    voter.now = voter.now + PROOF_SETTLING_TIME;
    voter.probe(&[]);
    voter.probe(answering);
}

fn after_kill() -> Voter {
    let mut voter = Voter::with_peers(&[1, 2]);
    voter.lose(2);
    voter
}

#[test]
fn proof_ends_the_wait_once_it_has_settled() {
    let mut voter = after_kill();
    voter.notify(Event::DeathProved(boot(2)));
    voter.probe(&[1]);
    assert!(voter.obstacle().is_some());

    prove(&mut voter, 2, &[1]);
    assert_eq!(voter.obstacle(), None);
}

#[test]
fn proof_needs_a_later_answer_of_every_voter() {
    // The peer's view may be from an earlier loss, after which it has readmitted the voter and taken a child from it.
    let mut voter = after_kill();
    prove(&mut voter, 2, &[]);
    assert!(voter.obstacle().is_some());

    voter.probe(&[1]);
    assert_eq!(voter.obstacle(), None);
}

#[test]
fn proof_waits_for_the_only_voter_that_may_have_read_a_release() {
    let mut voter = among_five();
    prove(&mut voter, 4, &[1, 2, 3]);
    assert!(voter.obstacle().is_some());

    voter.peer_lists(3, &[0, 1, 2, 3]);
    assert_eq!(voter.obstacle(), None);
}

#[test]
fn proof_does_not_cover_an_earlier_process_with_the_same_name() {
    let mut voter = after_kill();
    voter.see(12, MemberStatus::Active);
    voter.agree();
    voter.lose(12);

    prove(&mut voter, 12, &[1]);
    assert!(matches!(voter.obstacle(), Some(Obstacle::TakeoverWait { .. })));
}
