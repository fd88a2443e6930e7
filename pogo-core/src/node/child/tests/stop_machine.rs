//! The gate, busy guards and claims.

use super::*;

fn may_stop(it: &mut Fixture) -> bool {
    it.with(|view| stop::pass_gate(view, Move::Requested(PEER)))
}

fn grant(it: &mut Fixture, token: u64) -> Option<stop::ClaimChange> {
    let token = FencingToken::new(token);
    it.with(|view| stop::apply_claim_outcome(view, ClaimOutcome::Held { token }))
}

#[test]
fn busy_guard_delays_a_move_until_it_is_dropped() {
    let (mut it, run) = Fixture::running();
    it.with(|view| stop::on_guard_request(view, run, 1));
    assert!(matches!(it.outputs()[..], [Output::BusyGranted { number: 1, .. }]));
    assert!(!may_stop(&mut it));
    it.with(|view| stop::on_guard_dropped(view, run));
    assert!(may_stop(&mut it));
}

#[test]
fn move_waits_for_open_requests() {
    let (mut it, _) = Fixture::running();
    it.config.await_requests = true;
    assert!(!may_stop(&mut it));
    let [&Output::AwaitRequests { number, .. }] = it.outputs()[..] else { panic!("no wait") };
    for (number, are_open, stops) in
        [(number + 1, false, false), (number, true, false), (number, false, true)]
    {
        it.with(|view| stop::on_requests(view, number, are_open));
        assert_eq!(may_stop(&mut it), stops);
    }
}

#[test]
fn guard_requested_during_an_imminent_stop_is_granted_if_the_stop_is_withdrawn() {
    let (mut it, run) = Fixture::running();
    it.config.await_requests = true;
    assert!(!may_stop(&mut it));
    it.with(|view| stop::on_guard_request(view, run, 7));
    assert!(it.outputs().is_empty());
    it.with(stop::close_gate);
    assert!(matches!(
        it.outputs()[..],
        [Output::ResumeRequests { .. }, Output::BusyGranted { number: 7, .. }]
    ));
}

#[test]
fn claim_is_not_requested_or_granted_while_it_is_being_released() {
    let mut it = Fixture::new(ME);
    it.config.exclusivity = Exclusivity::Strict;
    assert_eq!(grant(&mut it, 1), Some(stop::ClaimChange::Granted));
    assert_eq!(grant(&mut it, 2), Some(stop::ClaimChange::NewToken));
    it.with(stop::release_unused_claim);
    assert!(it.has(|it| matches!(it, Effect::ReleaseClaim)));
    it.with(run::prepare);
    assert!(!it.has(|it| matches!(it, Effect::AcquireClaim)));
    assert_eq!(grant(&mut it, 2), None);
    it.with(stop::finish_claim_release);
    assert!(it.has(|it| matches!(it, Effect::AcquireClaim)));
}
