//! The deadlines of runs on a member with `failover` (R17, R50).

use std::num::NonZeroU32;

use super::*;
use crate::{id::FencingToken, spec::Exclusivity};

const FAILOVER: Duration = Duration::from_secs(2);
const WINDOW: Duration = Duration::from_secs(1);
const GRACE: Shutdown = Shutdown::Grace(Duration::from_secs(5));
/// A fifth of `FAILOVER`.
const LIMIT: Option<Shutdown> = Some(Shutdown::Grace(Duration::from_millis(400)));

fn joined(change: impl FnOnce(&mut Capabilities)) -> TestNode {
    let mut told = capabilities();
    told.failover = Some(FAILOVER);
    change(&mut told);

    let mut solo = TestNode::joining(&Config::default());
    solo.input(Input::Joined { me: member_id("a"), capabilities: told });
    solo.event(membership::Event::Reset { rolled_back: false });
    solo.event(membership::Event::MemberUp(info("a", MemberStatus::Joining)));
    solo.event(membership::Event::Synced);
    solo
}

/// Returns the only voter of three that may run children, with the quorum child `x` running.
fn holder() -> TestNode {
    let mut solo = joined(|told| {
        told.contacts = true;
        told.quorum_records = true;
    });
    for name in ["b", "c"] {
        let metadata = Arc::new(MemberMetadata { weight: 0, ..metadata() });
        let peer = MemberInfo { metadata, ..info(name, MemberStatus::Active) };
        solo.event(membership::Event::MemberUp(peer));
    }
    solo.agree("b");
    solo.agree("c");
    solo.hear_for(WINDOW, &["b", "c"]);

    let size = NonZeroU32::new(2).unwrap();
    solo.start(spec("x").exclusivity(Exclusivity::Quorum { size }).shutdown(GRACE)).unwrap();
    solo.hear_for(WINDOW, &["b", "c"]);
    solo.ready("x");
    solo
}

/// Returns a holder that has asked `x` to stop for a new spec.
fn replacing() -> TestNode {
    let mut solo = holder();
    solo.request(Request::Restart(id("x")));
    assert_eq!((solo.stopped.len(), solo.shutdown), (1, Some(GRACE)));
    solo
}

#[test]
fn loss_of_quorum_limits_the_grace_period() {
    let mut solo = holder();
    solo.hear_for(WINDOW, &[]);
    assert_eq!((solo.stopped.len(), solo.shutdown), (1, LIMIT));
}

#[test]
fn planned_stop_keeps_its_grace_period_and_its_last_checkpoint() {
    let mut solo = replacing();
    solo.hear_for(WINDOW * 4, &["b"]);
    solo.keeps("x", 1, b"last");

    assert_eq!(solo.stopped.len(), 1);
    assert_eq!(solo.checkpoint_results, [(1, None)]);
}

#[test]
fn break_in_the_quorum_shortens_a_planned_stop_for_good() {
    let mut solo = replacing();
    solo.hear_for(WINDOW * 2, &[]);
    assert_eq!((solo.stopped.len(), solo.shutdown), (2, LIMIT));

    solo.hear_for(WINDOW, &["b", "c"]);
    solo.keeps("x", 1, b"late");
    assert!(!solo.checkpoint_results.contains(&(1, None)), "{:?}", solo.checkpoint_results);
}

#[test]
fn strict_run_stops_before_its_hold_ends() {
    let mut solo = joined(|told| told.lease_ttl = Some(Duration::from_secs(10)));
    solo.claims = Some(ClaimOutcome::Held { token: FencingToken::new(7) });
    solo.renew();
    solo.input(Input::Hold(solo.now.mono + FAILOVER));
    solo.start(spec("x").exclusivity(Exclusivity::Strict).shutdown(GRACE)).unwrap();
    solo.advance(Duration::ZERO);
    solo.ready("x");

    // The stop budget is 500 ms.
    solo.advance(Duration::from_millis(1_499));
    assert!(solo.stopped.is_empty());
    solo.advance(Duration::from_millis(1));
    assert_eq!((solo.stopped.len(), solo.shutdown), (1, LIMIT));
}
