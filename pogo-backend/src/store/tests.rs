//! Tests the events of a snapshot and the progress of a join.

use bytes::Bytes;
use pogo_core::{
    id::{BootId, Incarnation, MemberId, MemberName},
    membership::{Event, OwnedUpdate},
    record::{Key, Record, Stage, Stamp, Version},
};

use super::{FeedRecord, Segment, SnapshotRecords, encode, latest_values};

/// Returns a record in the format of a checkpoint, in the form in which a feed delivers it under `key`.
fn delivered(key: &str) -> (Key, FeedRecord) {
    let value = encode(&(1_u8, "kind", 1_u64, None::<BootId>, "state", true));
    let version = Version::of(1, BootId::from_random(1), Some(&value));
    let record = Record { stamp: Stamp { version, stage: Stage::Live }, value: Some(value.into()) };
    (Key::new(key), FeedRecord::of(&Key::new(key), record))
}

fn update(key: &str, value: Option<&'static str>) -> OwnedUpdate {
    OwnedUpdate { key: Key::new(key), value: value.map(Bytes::from) }
}

fn segment(updates: Vec<OwnedUpdate>, has_more: bool) -> Segment {
    Segment { is_repeat: false, has_more, updates }
}

fn member(name: &str) -> MemberId {
    let name = MemberName::new(name).unwrap();
    MemberId { name, incarnation: Incarnation::new(1), boot: BootId::from_random(1) }
}

#[test]
fn events_keep_the_order_of_records_and_summaries() {
    let records = ["state/a", "state/b", "state/c", "spec/a", "fork/0/a", "state/d"].map(delivered);
    let describe = |event: &Event| {
        if let Event::Shared(records) = event {
            format!("records {:?}", records.iter().map(|it| it.0.as_str()).collect::<Vec<_>>())
        } else if let Event::Summaries(all) = event {
            format!("summaries {:?}", all.iter().map(|it| it.0.as_str()).collect::<Vec<_>>())
        } else {
            panic!("{event:?}")
        }
    };
    assert_eq!(
        FeedRecord::events(records, 2).iter().map(describe).collect::<Vec<_>>(),
        [
            r#"summaries ["state/a", "state/b"]"#,
            r#"summaries ["state/c"]"#,
            r#"records ["spec/a", "fork/0/a"]"#,
            r#"summaries ["state/d"]"#,
        ]
    );
}

#[test]
fn snapshot_has_the_complete_batches_of_live_members_and_leaves_the_rest_to_the_feed() {
    let mut records = SnapshotRecords::default();
    let [live, replaced] = ["a", "b"].map(member);
    for MemberId { name, .. } in [&live, &replaced] {
        let first = vec![update("kept", Some("1")), update("removed", Some("1"))];
        records.add_segment(name, segment(first, false));
        records.add_segment(name, segment(vec![update("removed", None)], false));
        records.add_segment(name, segment(vec![update("kept", Some("2"))], true));
    }
    records.forget(&replaced.name);
    assert_eq!(
        records.take_events([&live, &replaced].into_iter()),
        [Event::Owned(live.clone(), vec![update("kept", Some("1"))])]
    );
    let mut rest = |id: &MemberId| records.reports.read(&id.name, segment(Vec::new(), false));
    assert_eq!(rest(&live), Some(vec![update("kept", Some("2"))]));
    assert_eq!(rest(&replaced), Some(Vec::new()));
}

#[test]
fn latest_update_of_each_key_is_its_value() {
    let segments = [
        segment(vec![update("a", Some("1")), update("b", Some("1"))], false),
        segment(vec![update("a", Some("2")), update("b", None)], false),
    ];
    let found = latest_values(segments.into_iter(), &["c", "b", "a"].map(Key::new));
    assert_eq!(found, [None, None, Some(Bytes::from("2"))]);
}

#[tokio::test(start_paused = true)]
async fn join_progresses_only_while_pages_arrive() {
    let progress = super::JoinProgress::new();
    assert!(!progress.is_progressing());
    for (seconds, is_progressing) in [(4, true), (4, true), (5, false)] {
        progress.note();
        tokio::time::advance(std::time::Duration::from_secs(seconds)).await;
        assert_eq!(progress.is_progressing(), is_progressing);
    }
}
