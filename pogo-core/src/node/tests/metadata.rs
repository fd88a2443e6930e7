//! Member metadata records (R28).

use super::*;

#[test]
fn member_announces_every_feature_that_0_8_0_checks() {
    let solo = TestNode::new();
    let published = solo.published[&OwnedKey::Metadata.to_key()].as_ref().unwrap();
    let features = wire::MetadataRecord::read(published).unwrap().features;

    assert_eq!(features.iter().filter(|name| **name != "singleton-workers").count(), 25);
    assert_eq!(solo.node.inspect().members()[0].features, features);
}

mod unsupported_members {
    use membership::Role;

    use super::*;

    fn unsupported(solo: &TestNode) -> Option<Vec<String>> {
        let names = solo.node.inspect().unsupported_members()?;
        Some(names.iter().map(ToString::to_string).collect())
    }

    fn join_without_costs(solo: &mut TestNode, name: &str) {
        let mut record = solo.node.own_metadata();
        assert!(record.features.remove("costs"));

        solo.join(name);
        solo.owned(name, &OwnedKey::Metadata, wire::to_json(&record).ok());
    }

    #[test]
    fn member_without_costs_or_without_a_record_is_unsupported_while_it_is_live() {
        let mut solo = TestNode::new();
        join_without_costs(&mut solo, "b");
        solo.join("c");
        assert_eq!(unsupported(&solo).unwrap(), ["b", "c"]);

        solo.down("b", DownReason::Failed);
        solo.down("c", DownReason::Left);
        assert_eq!(unsupported(&solo).unwrap(), [""; 0]);
    }

    #[test]
    fn current_member_is_never_unsupported() {
        for role in [Role::Voter, Role::NonVoter, Role::Client] {
            let mut solo = TestNode::new();
            let mut peer = info("b", MemberStatus::Active);
            Arc::make_mut(&mut peer.metadata).set_role(role);
            solo.event(membership::Event::MemberUp(peer));
            assert_eq!(unsupported(&solo).unwrap(), [""; 0], "its records are in transit");

            solo.publish_metadata("b");
            solo.agree("b");
            solo.owned("b", &OwnedKey::Metadata, None);
            assert_eq!(unsupported(&solo).unwrap(), [""; 0], "it is rejoining");
        }
    }

    #[test]
    fn undecodable_record_proves_nothing() {
        for record in [r#"{"format":1,"features":["al"#, r#"{"format":2}"#] {
            let mut solo = TestNode::new();
            solo.join("b");
            solo.owned("b", &OwnedKey::Metadata, Some(record.into()));
            assert_eq!(unsupported(&solo).unwrap(), [""; 0], "{record}");
        }
    }

    #[test]
    fn incomplete_snapshot_proves_nothing() {
        let mut solo = TestNode::joining(&Config::default());
        for name in ["b", "c"] {
            solo.event(membership::Event::Reset { rolled_back: false });
            solo.join(name);
            assert_eq!(unsupported(&solo), None);

            solo.publish_metadata(name);
            solo.event(membership::Event::Synced);
            assert_eq!(unsupported(&solo).unwrap(), [""; 0]);
        }
    }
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
    assert!(member.features.contains("long-allow-lists"));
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
