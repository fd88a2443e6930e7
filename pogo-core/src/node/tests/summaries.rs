//! A store's feed delivers summaries, and a member reads a state only if it needs it (R9).

use super::{
    checkpoints::{forks, left_elsewhere, losses, stored_state},
    *,
};
use crate::{history::StateSummary, membership, node::wire::state_key, spec::Handover};

type Store = BTreeMap<Key, Record>;

fn key() -> Key {
    state_key(&id("x"))
}

/// Stores a record, and delivers it as a store's feed does.
fn deliver(solo: &mut TestNode, key: &Key, record: &Record) {
    solo.store.insert(key.clone(), record.clone());

    let summary = StateSummary::of(key, record);
    assert_eq!(summary.is_some(), is_state_key(key));
    solo.event(match summary {
        Some(summary) => membership::Event::Summaries(vec![(key.clone(), summary)]),
        None => membership::Event::Shared(vec![(key.clone(), record.clone())]),
    });
}

fn read_snapshot(solo: &mut TestNode, store: &Store, rolled_back: bool) {
    solo.store.clone_from(store);
    solo.event(membership::Event::Reset { rolled_back });
    solo.event(membership::Event::MemberUp(info("a", MemberStatus::Joining)));
    for (key, record) in store {
        deliver(solo, key, record);
    }
    solo.event(membership::Event::Synced);
}

fn state_reads(solo: &TestNode) -> usize {
    solo.reads.iter().filter(|it| **it == key()).count()
}

fn delay_reads(solo: &mut TestNode) {
    let reason = "slow".to_owned();
    solo.get_error = Some(membership::MembershipError::Unavailable { backend: "solo", reason });
}

fn answer_reads(solo: &mut TestNode) {
    solo.get_error = None;
    solo.advance(Duration::from_secs(1));
}

fn inherited(solo: &TestNode) -> Vec<Option<&[u8]>> {
    solo.started.iter().map(|it| it.inherited.as_deref()).collect()
}

/// Returns a node that has started `x` after `launched` seconds, and written so many checkpoints.
fn writer(launched: u64, checkpoints: u64, state: &'static [u8]) -> TestNode {
    let mut solo = TestNode::new();
    solo.advance(Duration::from_secs(launched));
    solo.running("x");
    (1..=checkpoints).for_each(|number| solo.keeps("x", number, state));
    solo
}

fn go_idle(solo: &mut TestNode, state: &'static [u8]) {
    solo.input(Input::ChildSuspends { child: id("x"), run: solo.run_of("x") });
    solo.leaves("x", state);
}

#[test]
fn state_of_an_idle_child_is_read_only_to_wake_it() {
    let mut author = writer(0, 0, b"");
    let mut solo = TestNode::joining(&Config::default());
    go_idle(&mut author, b"1");
    read_snapshot(&mut solo, &author.store, false);
    assert_eq!((solo.status("x"), state_reads(&solo)), (Some(Status::Idle), 0));
    solo.request(Request::Wake { id: id("x"), spec: None });
    assert_eq!((inherited(&solo), state_reads(&solo)), (vec![Some(&b"1"[..])], 1));
}

#[test]
fn summary_that_arrives_before_the_launch_delays_it_until_the_state_is_read() {
    let author = writer(0, 1, b"1");
    let mut solo = TestNode::new();
    let spec = wire::spec_key(&id("x"));
    solo.answers_publish = false;
    deliver(&mut solo, &spec, &author.store[&spec]);
    delay_reads(&mut solo);
    deliver(&mut solo, &key(), &author.store[&key()]);
    solo.answers_publish = true;
    solo.input(Input::Answer(solo.unanswered.unwrap(), Answer::Done));
    assert!(solo.started.is_empty());
    answer_reads(&mut solo);
    assert_eq!((inherited(&solo), losses(&solo)), (vec![Some(&b"1"[..])], 0));
}

#[test]
fn writer_does_not_read_its_own_state_and_writes_it_back_after_a_rollback() {
    let mut solo = writer(0, 1, b"1");
    let mut twin = writer(0, 1, b"1");
    let backup = solo.store.clone();
    twin.keeps("x", 2, b"2");
    solo.answers_put = false;
    solo.keeps("x", 2, b"2");
    // The feed overtakes the response.
    deliver(&mut solo, &key(), &twin.store[&key()]);
    solo.answers_put = true;
    solo.input(Input::Answer(solo.unanswered.unwrap(), Answer::Put(vec![PutOutcome::Applied])));
    assert_eq!(solo.checkpoint_results, [(1, None), (2, None)]);

    read_snapshot(&mut solo, &backup, true);
    assert_eq!(stored_state(&solo, "x").unwrap(), "2");
    assert_eq!((state_reads(&solo), solo.stopped.len()), (0, 0));
}

#[test]
fn summary_of_a_winning_history_restarts_the_child_and_retains_its_state() {
    let mut solo = writer(60, 1, b"short");
    deliver(&mut solo, &key(), &writer(1, 3, b"long").store[&key()]);
    assert_eq!(solo.stopped[0].2, StopReason::Superseded);
    solo.leaves("x", b"short");
    assert_eq!(inherited(&solo), [None, Some(&b"long"[..])]);
    assert_eq!(forks(&solo), [("short".into(), None)]);
}

#[test]
fn last_holder_reads_and_retains_a_losing_history_before_it_replaces_it() {
    let mut solo = writer(1, 3, b"long");
    go_idle(&mut solo, b"long");
    let mut store = solo.store.clone();
    store.insert(key(), writer(60, 1, b"short").store[&key()].clone());
    read_snapshot(&mut solo, &store, true);
    assert_eq!(forks(&solo), [("short".into(), None)]);
    assert_eq!(stored_state(&solo, "x").unwrap(), "long");
}

/// A checkpoint in the snapshot of a rejoin comes from a failover, even if its value arrives later.
#[test]
fn rejoining_start_first_instance_does_not_overwrite_its_successors_checkpoint() {
    let mut solo = TestNode::new();
    solo.start(spec("x").handover(Handover::StartFirst)).unwrap();
    solo.ready("x");
    solo.keeps("x", 1, b"old");
    let mut store = solo.store.clone();
    store.insert(key(), left_elsewhere(&solo, None));
    solo.event(membership::Event::Evicted);
    solo.input(Input::Joined { me: member_id("a"), capabilities: capabilities() });
    delay_reads(&mut solo);
    read_snapshot(&mut solo, &store, false);
    answer_reads(&mut solo);
    assert_eq!(solo.stopped.first().map(|it| &it.2), Some(&StopReason::Superseded));
    solo.leaves("x", b"old");
    assert_eq!(inherited(&solo), [None, Some(&b"other"[..])]);
}

static LARGE: [u8; 1_000] = [7; 1_000];

/// Returns a node with room for two of the three large states that have become idle on it.
fn holder_of_idle_children() -> TestNode {
    let mut solo = TestNode::with(&Config { idle_state_budget: 2_500, ..Config::default() });
    for child in ["x", "z", "y"] {
        assert_eq!(solo.node.inspect().exceeded_idle_state_budget(), None);
        solo.running(child);
        solo.keeps(child, 1, &LARGE);
        solo.input(Input::ChildSuspends { child: id(child), run: solo.run_of(child) });
        solo.leaves(child, &LARGE);
    }
    assert_eq!(solo.node.inspect().exceeded_idle_state_budget(), Some(2_500));
    solo
}

#[test]
fn idle_state_beyond_the_budget_is_read_from_the_store() {
    let mut solo = holder_of_idle_children();
    solo.request(Request::Wake { id: id("x"), spec: None });
    assert_eq!(inherited(&solo).pop(), Some(Some(&LARGE[..])));
}

#[test]
fn only_the_newest_idle_states_are_written_back_and_the_loss_of_the_others_is_reported() {
    let mut solo = holder_of_idle_children();
    read_snapshot(&mut solo, &Store::new(), true);
    for child in ["y", "z"] {
        assert_eq!(stored_state(&solo, child).unwrap(), LARGE[..]);
    }
    let problem = solo.node.inspect().child(&id("x")).unwrap().unhealthy;
    assert!(problem.unwrap().contains("has lost its checkpoint"));
}
