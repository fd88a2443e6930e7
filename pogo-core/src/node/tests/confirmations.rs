//! How a run learns that its state is the latest (R38).

use super::*;

fn holder() -> TestNode {
    let mut config = Config::default();
    config.entities.insert(Kind::new("k").unwrap(), EntityMode::default());
    let mut solo = TestNode::with(&config);
    solo.enforces_cas = true;
    solo.running("x");
    solo.keeps("x", 1, b"1");
    solo
}

fn is_confirmed(solo: &mut TestNode) -> bool {
    solo.input(Input::ChildConfirms { child: id("x"), run: solo.run_of("x"), number: 9 });
    let (number, refusal) = solo.checkpoint_results.pop().unwrap();
    assert_eq!(number, 9);
    refusal.is_none()
}

#[test]
fn current_instance_is_confirmed_without_a_write() {
    let mut solo = holder();
    let writes = solo.puts.len();
    assert!(is_confirmed(&mut solo));
    assert_eq!(solo.puts.len(), writes);
}

#[test]
fn instance_is_refused_and_stopped_if_its_feed_has_missed_a_checkpoint() {
    let mut successor = holder();
    for number in 2..5 {
        successor.keeps("x", number, b"2");
    }
    let mut solo = holder();
    solo.store = successor.store.clone();
    assert!(!is_confirmed(&mut solo));
    assert_eq!(solo.stopped[0].2, StopReason::Superseded);
    assert_eq!(solo.store, successor.store);
}

#[test]
fn entity_whose_life_has_ended_neither_confirms_nor_commits() {
    let mut solo = holder();
    solo.request(Request::Terminate(id("x")));
    assert!(!is_confirmed(&mut solo));
    solo.keeps("x", 10, b"2");
    assert!(matches!(solo.checkpoint_results.last(), Some((10, Some(_)))));
}
