//! Member metadata records (R28).

use super::*;

#[test]
fn only_members_of_older_releases_lack_features() {
    let mut solo = TestNode::new();
    solo.event(membership::Event::MemberUp(info("b", MemberStatus::Active)));
    assert!(
        solo.node.members.all_support(Feature::LongAllowLists),
        "the records of b are still in transit"
    );
    solo.upgrade("b");
    solo.agree("b");
    solo.join("old");
    let lacking: Vec<_> = solo.node.members.lacking(Feature::LongAllowLists).collect();
    assert_eq!(lacking, [&member_id("old").name]);
}

#[test]
fn additions_of_later_releases_are_read_and_other_formats_are_reported() {
    let mut solo = TestNode::new();
    solo.join("b");
    let other = r#"{"format":2,"features":7}"#;
    solo.owned("b", &OwnedKey::Metadata, Some(other.into()));
    assert!(solo.events.iter().any(
        |it| matches!(it, Event::GarbageDropped { reason, .. } if reason.contains("format 2"))
    ));
    let later = r#"{"format":1,"features":["long-allow-lists","x"],"http":"http://b","y":1}"#;
    solo.owned("b", &OwnedKey::Metadata, Some(later.into()));
    let member = solo.node.inspect().members().pop().unwrap();
    assert!(member.supports(Feature::LongAllowLists));
    assert_eq!(member.http.as_deref(), Some("http://b"));
}

#[test]
fn met_minimum_is_inherited_and_passed_on() {
    use membership::Role::{Client, Voter};
    for (role, met, is_inherited) in [(Voter, 3, true), (Voter, 2, false), (Client, 3, false)] {
        let config = Config { min_members: 3.try_into().unwrap(), ..Config::default() };
        let mut solo = TestNode::with(&config);
        solo.start(spec(&TestNode::child_of("a"))).unwrap();
        let mut peer = info("b", MemberStatus::Active);
        Arc::make_mut(&mut peer.metadata).set_role(role);
        solo.event(membership::Event::MemberUp(peer));
        solo.agree("b");
        assert!(solo.started.is_empty());

        let record = json!({"format": 1, "met-minimum": met}).to_string();
        solo.owned("b", &OwnedKey::Metadata, Some(record.into()));
        assert!(solo.started.is_empty(), "b may see the owner, which this member does not");

        solo.agree("b");
        assert_eq!(solo.started.len(), usize::from(is_inherited));
        let own = solo.published[&OwnedKey::Metadata.to_key()].as_ref().unwrap();
        assert_eq!(wire::MetadataRecord::read(own).unwrap().met_minimum.is_some(), is_inherited);
    }
}
