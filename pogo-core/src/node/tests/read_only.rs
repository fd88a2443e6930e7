//! Starts while the store serves reads but rejects writes (R11).

use super::*;
use crate::{id::FencingToken, spec::Exclusivity};

#[test]
fn only_available_children_start_without_a_report_and_publish_it_later() {
    let mut solo = TestNode::new();
    solo.claims = Some(ClaimOutcome::Held { token: FencingToken::new(7) });
    let started =
        |solo: &TestNode| solo.started.iter().map(|it| it.child.to_string()).collect::<Vec<_>>();
    solo.answers_publish = false;
    solo.start(spec("available")).unwrap();
    solo.start(spec("strict").exclusivity(Exclusivity::Strict)).unwrap();
    let full = membership::MembershipError::Unavailable { backend: "solo", reason: "full".into() };
    solo.input(Input::Answer(solo.unanswered.unwrap(), Answer::Failed(full)));
    assert!(solo.started.is_empty());

    solo.event(membership::Event::ReadOnly(true));
    assert_eq!(started(&solo), ["available"]);
    solo.ready("available");

    // The reports do not wait for the retry timer.
    solo.answers_publish = true;
    solo.event(membership::Event::ReadOnly(false));
    assert_eq!(solo.published("available"), Some(ReportPhase::Running));
    assert_eq!(started(&solo), ["available", "strict"]);

    solo.answers_publish = false;
    solo.start(spec("later")).unwrap();
    assert_eq!(solo.started.len(), 2, "a writable store must have the report first");
}
