//! What members do after a store has lost a checkpoint (R9, R15).

use super::{
    checkpoints::{inherited_after, losses, stored_state},
    *,
};
use crate::{id::FencingToken, node::wire::state_key, spec::Exclusivity};

const DETECTION: Duration = Duration::from_secs(1);

/// Delivers a snapshot of the store after a rollback, in which this node is the only member.
pub(super) fn roll_back(solo: &mut TestNode) {
    solo.event(membership::Event::Reset { rolled_back: true });
    solo.event(membership::Event::MemberUp(info("a", MemberStatus::Active)));
    solo.event(membership::Event::Shared(solo.store.clone().into_iter().collect()));
    solo.event(membership::Event::Synced);
}

pub(super) fn node(config: &Config) -> TestNode {
    let mut solo = TestNode::with(config);
    solo.enforces_cas = true;
    solo.claims = Some(ClaimOutcome::Held { token: FencingToken::new(1) });
    solo
}

pub(super) fn strict() -> Config {
    Config { exclusivity: Exclusivity::Strict, ..Config::default() }
}

/// Returns a node that has seen the member `b` run a child and write two checkpoints, with those two records.
pub(super) fn witness(config: &Config) -> (TestNode, String, [Record; 2]) {
    let mut holder = node(config);
    let child = TestNode::child_of("b");
    holder.running(&child);
    let records = [b"1", b"2"].map(|state| {
        holder.keeps(&child, 1, state);
        holder.store[&state_key(&id(&child))].clone()
    });
    let mut solo = node(config);
    solo.join("b");
    solo.store = holder.store;
    solo.event(membership::Event::Shared(solo.store.clone().into_iter().collect()));
    solo.report("b", &child, ReportPhase::Running);
    (solo, child, records)
}

pub(super) fn write(solo: &mut TestNode, child: &str, record: &Record) {
    solo.store.insert(state_key(&id(child)), record.clone());
    solo.event(membership::Event::Shared(vec![(state_key(&id(child)), record.clone())]));
}

/// Writes `record` as another member does that has a copy of it: with a stamp above the stored one.
pub(super) fn write_back(solo: &mut TestNode, child: &str, mut record: Record) {
    record.stamp.version.hlc = solo.store[&state_key(&id(child))].stamp.version.hlc + 1;
    write(solo, child, &record);
}

pub(super) fn waits_for(solo: &TestNode, child: &str) -> Option<String> {
    solo.node.inspect().child(&id(child)).unwrap().waits_for
}

#[test]
fn checkpoint_of_a_strict_child_is_written_back_after_its_run_has_ended() {
    for is_wiped in [true, false] {
        let mut solo = node(&strict());
        solo.running("x");
        solo.keeps("x", 1, b"1");
        let backup = if is_wiped { BTreeMap::new() } else { solo.store.clone() };
        solo.keeps("x", 2, b"2");
        solo.event(membership::Event::Evicted);
        solo.exit("x", ExitReason::Normal);
        solo.store = backup;
        solo.input(Input::Joined { me: member_id("a"), capabilities: capabilities() });
        roll_back(&mut solo);
        assert_eq!(stored_state(&solo, "x").unwrap(), "2");
        assert_eq!(
            (solo.started.len(), solo.started[1].inherited.as_deref()),
            (2, Some(&b"2"[..]))
        );
        assert_eq!(losses(&solo), 0);
    }
}

#[test]
fn member_waits_for_a_late_holder_to_write_its_checkpoint_back() {
    let (mut solo, child, [_, latest]) = witness(&Config::default());
    solo.store.clear();
    roll_back(&mut solo);
    solo.advance(DETECTION / 2);
    assert!(solo.started.is_empty());
    write(&mut solo, &child, &latest);
    solo.advance(DETECTION);
    assert_eq!(solo.started[0].inherited.as_deref(), Some(&b"2"[..]));
    assert_eq!((losses(&solo), solo.without_state.len()), (0, 0));
}

#[test]
fn strict_child_waits_until_an_operator_accepts_an_older_checkpoint() {
    let (mut solo, child, [older, _]) = witness(&strict());
    solo.store.insert(state_key(&id(&child)), older.clone());
    roll_back(&mut solo);
    solo.advance(DETECTION * 60);
    assert!(solo.started.is_empty());
    assert!(waits_for(&solo, &child).unwrap().contains("missing"));

    let query = solo.node.inspect().rollback_query(&id(&child)).unwrap();
    let accepted = query.found(vec![Some(older)]).accept_rollback().unwrap();
    write(&mut solo, &child, &accepted.record);
    assert_eq!(solo.started[0].inherited.as_deref(), Some(&b"1"[..]));
}

#[test]
fn available_child_inherits_an_older_checkpoint_if_the_holder_does_not_return() {
    let (mut solo, child, [older, _]) = witness(&Config::default());
    solo.store.insert(state_key(&id(&child)), older);
    roll_back(&mut solo);
    solo.advance(DETECTION);
    assert_eq!(solo.started[0].inherited.as_deref(), Some(&b"1"[..]));
    assert_eq!((losses(&solo), solo.without_state.len()), (1, 1));
}

#[test]
fn missing_checkpoint_is_awaited_according_to_the_mode_and_the_kind() {
    let with = |mut config: Config, setting| {
        config.missing_state.insert(Kind::new("k").unwrap(), setting);
        config
    };
    let cases = [
        (Config::default(), false),
        (strict(), true),
        (with(Config::default(), MissingState::Wait), true),
        (with(strict(), MissingState::StartEmpty), false),
    ];
    for (config, waits) in cases {
        let (mut solo, child, _) = witness(&config);
        solo.store.clear();
        roll_back(&mut solo);
        solo.advance(Duration::from_secs(60 * u64::from(waits) + 2));
        assert_eq!(waits_for(&solo, &child).is_some_and(|it| it.contains("missing")), waits);
        assert_eq!(
            [solo.started.len(), solo.without_state.len(), losses(&solo)],
            [usize::from(!waits); 3]
        );
    }
}

#[test]
fn member_that_joins_after_the_loss_waits_too() {
    let (mut first, child, [_, latest]) = witness(&strict());
    first.store.clear();
    roll_back(&mut first);
    let mut later = node(&strict());
    later.store = first.store;
    later.event(membership::Event::Shared(later.store.clone().into_iter().collect()));
    later.advance(Duration::from_secs(60));
    assert!(later.started.is_empty() && waits_for(&later, &child).is_some());
    write(&mut later, &child, &latest);
    assert_eq!(later.started[0].inherited.as_deref(), Some(&b"2"[..]));
    assert_eq!(waits_for(&later, &child), None);
}

#[test]
fn operator_lets_a_waiting_child_start_empty() {
    let (mut solo, child, [_, latest]) = witness(&strict());
    solo.store.clear();
    roll_back(&mut solo);
    solo.advance(DETECTION);
    let put = solo.node.inspect().start_empty(&id(&child)).unwrap();
    write(&mut solo, &child, &put.record);
    assert_eq!(solo.started[0].inherited, None);
    // The decision stands, and the checkpoint is retained.
    write_back(&mut solo, &child, latest);
    assert_eq!((solo.stopped.len(), stored_state(&solo, &child)), (0, None));
    assert_eq!(solo.node.inspect().forked_children(), [id(&child)]);
}

#[test]
fn late_checkpoint_replaces_the_state_of_a_child_that_started_empty() {
    let (mut solo, child, [_, latest]) = witness(&Config::default());
    solo.store.clear();
    roll_back(&mut solo);
    solo.advance(DETECTION);
    solo.ready(&child);
    solo.keeps(&child, 1, b"new");
    write_back(&mut solo, &child, latest);
    assert_eq!(solo.stopped[0].2, StopReason::Superseded);
    assert_eq!(checkpoints::forks(&solo), [("new".into(), None)]);
    assert_eq!(inherited_after(&solo, &child).unwrap(), "2");
}
