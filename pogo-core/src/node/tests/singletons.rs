//! The resolution of `Exclusivity::Singleton` (R25).

use std::num::NonZeroU32;

use super::*;
use crate::spec::Exclusivity::{self, Singleton, Strict};

pub(super) fn quorum(size: u32) -> Exclusivity {
    Exclusivity::Quorum { size: size.try_into().unwrap() }
}

/// Returns a node whose backend reports these capabilities. A quorum of 0 means none.
pub(super) fn on_backend(claims: Guarantee, size: u32, config: &Config) -> TestNode {
    let mut solo = TestNode::joining(config);
    let capabilities =
        Capabilities { claims, contacts: true, quorum: size.try_into().ok(), ..capabilities() };
    solo.input(Input::Joined { me: member_id("a"), capabilities });
    solo.event(membership::Event::Reset { rolled_back: false });
    solo.event(membership::Event::Synced);
    solo
}

fn mode_of(solo: &TestNode) -> Option<Exclusivity> {
    let stored = solo.node.inspect().spec(&id("x")).unwrap();
    assert_eq!(stored.exclusivity, Some(Singleton));
    stored.resolved_exclusivity()
}

#[test]
fn mode_follows_from_the_capabilities() {
    for (claims, size, accept_best_effort_claims, expected) in [
        (Guarantee::Linearizable, 0, false, Ok(Strict)),
        (Guarantee::BestEffort, 0, true, Ok(Strict)),
        (Guarantee::None, 2, false, Ok(quorum(2))),
        (Guarantee::BestEffort, 0, false, Err("accept_best_effort_claims")),
        (Guarantee::None, 0, true, Err("quorum=N")),
    ] {
        let mut solo =
            on_backend(claims, size, &Config { accept_best_effort_claims, ..Config::default() });
        let result = solo.start(spec("x").exclusivity(Singleton));
        match expected {
            Ok(mode) => assert_eq!(mode_of(&solo), Some(mode)),
            Err(parameter) => {
                assert!(result.unwrap_err().to_string().contains(parameter));
                assert_eq!(solo.status("x"), None);
            }
        }
    }
}

#[test]
fn default_is_written_into_the_spec_and_a_repeated_start_changes_nothing() {
    let mut solo = TestNode::with(&Config { exclusivity: Singleton, ..Config::default() });
    solo.start(spec("x")).unwrap();
    assert_eq!(mode_of(&solo), Some(Strict));
    assert!(matches!(solo.start(spec("x")), Ok(Started::AlreadyPresent(_))));
}

#[test]
fn only_a_switch_changes_the_mode_of_a_live_child() {
    let mut solo = on_backend(Guarantee::None, 2, &Config::default());
    solo.start(spec("x").exclusivity(Singleton)).unwrap();
    solo.request(Request::Pause(id("x")));
    solo.request(Request::SwitchMode(id("x"), quorum(3)));
    let specs = vec![with_other_args(spec("x")).exclusivity(Singleton)];
    solo.request(Request::Start { specs, mode: StartMode::Replace, all_or_nothing: false });
    assert_eq!(mode_of(&solo), Some(quorum(3)));
    assert_eq!(solo.status("x"), Some(Status::Paused));
}

#[test]
fn resolved_mode_does_not_match_the_setting() {
    let mut solo = TestNode::new();
    solo.start(spec("x").exclusivity(Strict)).unwrap();
    assert!(matches!(
        solo.start(spec("x").exclusivity(Singleton)),
        Err(StartChildError::Conflict { .. })
    ));
}

#[test]
fn change_of_the_usable_voters_emits_the_new_pending_reason() {
    let mut solo = TestNode::joining(&Config::default());
    let capabilities = Capabilities {
        contacts: true,
        quorum: Some(NonZeroU32::MIN),
        quorum_records: true,
        ..capabilities()
    };
    solo.input(Input::Joined { me: member_id("a"), capabilities });
    solo.event(membership::Event::Reset { rolled_back: false });
    solo.event(membership::Event::Synced);
    let kind = Kind::new("other").unwrap();
    solo.start(ChildSpec { kind, ..spec("x") }.exclusivity(quorum(1))).unwrap();

    for usable in [0, 1, 0] {
        let mut health = membership::QuorumHealth::new(NonZeroU32::MIN);
        health.usable = usable;
        solo.events.clear();
        solo.event(membership::Event::Quorum(Some(Arc::new(health))));

        let listed = solo.node.inspect().child(&id("x")).unwrap();
        let lacks_quorum =
            matches!(listed.status, Status::Pending { why: PendingReason::NoQuorum { .. } });
        assert_eq!(lacks_quorum, usable == 0, "{listed:?}");
        assert!(solo.events.contains(&Event::Child(listed)));
    }
}

#[test]
fn pending_reason_says_that_only_non_voters_have_the_kind() {
    let mut solo = on_backend(Guarantee::None, 1, &Config::default());
    let kind = Kind::new("other").unwrap();
    solo.start(ChildSpec { kind: kind.clone(), ..spec("x") }.exclusivity(Singleton)).unwrap();
    let reason =
        |solo: &TestNode| solo.node.inspect().child(&id("x")).unwrap().wait_reason().unwrap();
    assert!(reason(&solo).contains("`pogo retire other`"));

    let mut peer = info("b", MemberStatus::Active);
    let metadata = Arc::make_mut(&mut peer.metadata);
    metadata.kinds.insert(kind);
    metadata.set_role(membership::Role::NonVoter);
    solo.event(membership::Event::MemberUp(peer));
    assert!(reason(&solo).contains("only non-voters have its kind"));

    // The advice would be wrong while the voters start.
    for (usable, candidate, is_advised) in [(0, "c", false), (1, "b", false), (1, "c", true)] {
        let mut health = membership::QuorumHealth::new(NonZeroU32::MIN);
        health.usable = usable;
        health.candidates.insert(member_id(candidate).name, String::new());

        solo.node.session.quorum = Some(Arc::new(health));
        assert_eq!(reason(&solo).contains("only non-voters"), is_advised);
    }
}
