//! Compares this member's declared list with those of its peers (R36).

use super::*;
use crate::{
    id::SetName,
    node::features::sets::{self, Manifest, agreement::Agreement},
};

const OURS: u64 = 1;

fn set() -> SetName {
    "s".parse().unwrap()
}

fn manifest(child: &str) -> Manifest {
    Manifest::new(4, &[spec(child)], &[])
}

fn declare(solo: &mut TestNode, name: &str, digest: u64) {
    let mut record = solo.node.own_metadata();
    record.lists.insert(set(), digest);
    solo.owned(name, &OwnedKey::Metadata, Some(wire::to_json(&record).unwrap()));
}

fn agreement(solo: &TestNode, child: &str) -> Option<Agreement> {
    let Node { sets, children, members, boot, .. } = &solo.node;
    sets::Stored { sets, children, members }.agreement(*boot, &set(), OURS, &manifest(child))
}

#[test]
fn lowest_name_among_the_dissenters_is_first() {
    for (peer, is_first) in [("A", false), ("zz", true)] {
        let mut solo = TestNode::new();
        solo.join(peer);
        declare(&mut solo, peer, OURS);
        assert_eq!(agreement(&solo, "x").unwrap().dissenters, []);
        declare(&mut solo, peer, OURS + 1);
        let dissenters = vec![peer.parse().unwrap()];
        assert_eq!(agreement(&solo, "x"), Some(Agreement { dissenters, is_first, stored: None }));
    }
}

#[test]
fn list_is_not_compared_until_every_member_has_published_its_own() {
    let mut solo = TestNode::new();
    solo.event(membership::Event::MemberUp(info("zz", MemberStatus::Active)));
    assert_eq!(agreement(&solo, "x"), None);
}

#[test]
fn stored_list_is_compared_by_its_entries() {
    let mut solo = TestNode::new();
    sets::merge(&mut solo.node.sets, set(), manifest("x").to_put(&set(), None).record).unwrap();
    let stored = ["x", "y"].map(|child| agreement(&solo, child).unwrap().stored);
    assert_eq!(stored, [Some((4, true)), Some((4, false))]);
}
