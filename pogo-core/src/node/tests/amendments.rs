//! Another list under an equal revision (R33).

use super::*;
use crate::{
    id::SetName,
    node::features::sets::{Manifest, amendment::Verdict},
};

const OURS: ListId = ListId { revision: 1, digest: 7 };

fn set() -> SetName {
    "s".parse().unwrap()
}

/// Returns a node that proposes another list than the caller `b` has stored.
fn proposing(has_restarted: bool) -> TestNode {
    let manifest = Manifest::new(1, &[spec("x")], &[]);
    let put = manifest.to_put(&set(), None);
    let mut events =
        [membership::Event::Synced, membership::Event::Shared(vec![(put.key, put.record)])];
    if has_restarted {
        events.reverse();
    }
    let mut solo = TestNode::joining(&Config::default());
    solo.event(membership::Event::Reset { rolled_back: false });
    for event in events {
        solo.event(event);
    }
    let mut peer = TestNode::new();
    peer.request(Request::List(ListRequest::Applied(set(), manifest.id())));
    solo.join("b");
    solo.owned("b", &OwnedKey::Metadata, peer.published[&OwnedKey::Metadata.to_key()].clone());
    solo.request(Request::List(ListRequest::Propose(set(), OURS)));
    solo
}

fn verdict(solo: &TestNode) -> Verdict {
    solo.node.inspect().verdict(&set(), OURS)
}

#[test]
fn list_waits_for_other_callers() {
    let mut solo = proposing(true);
    assert_eq!(verdict(&solo), Verdict::Wait(vec![member_id("b").name]));
    // This copies the node's own record, with its proposal.
    solo.publish_metadata("b");
    assert_eq!(verdict(&solo), Verdict::Apply);
}

#[test]
fn loser_of_a_race_is_refused_until_the_winner_is_known_to_be_gone() {
    let mut solo = proposing(false);
    solo.advance(Duration::from_secs(5));
    assert_eq!(verdict(&solo), Verdict::Refuse);

    let mut solo = proposing(false);
    solo.down("b", DownReason::Left);
    assert_eq!(verdict(&solo), Verdict::Refuse);
    solo.advance(Duration::from_secs(5));
    assert_eq!(verdict(&solo), Verdict::Apply);
}

#[test]
fn conflict_lasts_after_five_minutes_and_ends_with_a_higher_revision() {
    let mut solo = proposing(true);
    assert!(!solo.node.inspect().list_conflicts()[0].is_lasting);
    solo.advance(Duration::from_secs(300));
    assert!(solo.node.inspect().list_conflicts()[0].is_lasting);
    let put = Manifest::new(2, &[], &[]).to_put(&set(), None);
    solo.event(membership::Event::Shared(vec![(put.key, put.record)]));
    assert_eq!(solo.node.inspect().list_conflicts(), []);
}
