//! On-demand children that cannot start (R11).

use super::*;

fn call(solo: &mut TestNode) {
    solo.request(Request::Wake { id: id("x"), spec: Some(Arc::new(spec("x"))) });
}

#[test]
fn only_a_call_retries_an_on_demand_child_and_its_state_is_unchanged() {
    let mut solo = TestNode::new();
    call(&mut solo);
    solo.ready("x");
    solo.input(Input::ChildSuspends { child: id("x"), run: solo.run_of("x") });
    solo.leaves("x", b"1");
    // The calls span more than the time after which a failing child is quarantined.
    for starts in 2..20 {
        call(&mut solo);
        assert_eq!(solo.started.last().unwrap().inherited.as_deref(), Some(&b"1"[..]));
        solo.exit("x", ExitReason::Failed("no database".to_owned()));
        solo.advance(Duration::from_millis(900));
        call(&mut solo);
        let status = solo.status("x");
        assert!(matches!(&status, Some(Status::Backoff { last }) if last.contains("no database")));
        solo.advance(Duration::from_secs(60));
        assert_eq!((solo.status("x"), solo.started.len()), (Some(Status::Idle), starts));
    }
    call(&mut solo);
    solo.ready("x");
    assert_eq!(solo.status("x"), Some(Status::Running));
}

#[test]
fn on_demand_child_that_fails_after_it_was_ready_restarts_without_a_call() {
    let mut solo = TestNode::new();
    call(&mut solo);
    solo.ready("x");
    solo.exit("x", ExitReason::Failed("bad request".to_owned()));
    solo.advance(Duration::from_secs(1));
    assert_eq!(solo.started.len(), 2);
}

#[test]
fn child_that_cannot_decode_its_state_is_unhealthy_on_every_member_until_its_next_start() {
    let mut solo = TestNode::new();
    call(&mut solo);
    solo.keeps("x", 1, b"secret");
    let usage = StateUsage::Undecodable;
    solo.input(Input::ChildUsesState { child: id("x"), run: solo.run_of("x"), usage });
    solo.exit("x", ExitReason::Failed("wrong type".to_owned()));
    solo.advance(Duration::from_secs(60));
    let mut other = TestNode::new();
    other.event(membership::Event::Shared(solo.store.clone().into_iter().collect()));
    for member in [&solo, &other] {
        let child = member.node.inspect().child(&id("x")).unwrap();
        assert_eq!(child.status, Status::Idle);
        assert!(child.unhealthy.unwrap().contains("pogo state ID --set"));
    }
    call(&mut solo);
    solo.ready("x");
    solo.input(Input::ChildSuspends { child: id("x"), run: solo.run_of("x") });
    solo.leaves("x", b"secret");
    let child = solo.node.inspect().child(&id("x")).unwrap();
    assert_eq!((child.status, child.unhealthy), (Status::Idle, None));
}
