//! Garbage collection of stopped and finished children (R19).

use super::*;
use crate::{
    history::StateRecord,
    id::StateSequence,
    node::wire::{spec_key, state_key},
    record::Stamp,
    spec::Restart,
};

impl TestNode {
    pub(super) fn collect(&mut self, batch: &[(Key, Stamp)]) -> Answer {
        self.store.retain(|key, record| {
            self.retains_garbage || !batch.contains(&(key.clone(), record.stamp))
        });
        Answer::Got(batch.iter().map(|(key, _)| self.store.get(key).cloned()).collect())
    }
}

/// Returns a node with a retention of one hour.
fn member() -> TestNode {
    TestNode::with(&Config { retention: Duration::from_secs(3_600), ..Config::default() })
}

/// Returns a new process that has read the records of `former`.
fn successor(former: &TestNode) -> TestNode {
    let mut solo = member();
    solo.store = former.store.clone();
    solo.now.wall = former.now.wall;
    solo.event(membership::Event::Shared(solo.store.clone().into_iter().collect()));
    solo
}

fn pass_minutes(solo: &mut TestNode, minutes: u32) {
    for _ in 0..minutes {
        solo.advance(Duration::from_secs(60));
    }
}

fn keys(solo: &TestNode) -> Vec<&str> {
    solo.store.keys().map(Key::as_str).collect()
}

fn stop(solo: &mut TestNode, child: &str) {
    solo.terminate(child);
    solo.exit(child, ExitReason::Normal);
}

fn store(solo: &mut TestNode, key: Key, value: bytes::Bytes) {
    let record = solo.node.generators.new_record(solo.node.now, solo.node.boot, Some(value));
    solo.store.insert(key.clone(), record.clone());
    solo.event(membership::Event::Shared(vec![(key, record)]));
}

fn job(child: &str) -> ChildSpec {
    spec(child).restart(Restart::Temporary)
}

#[test]
fn retention_counts_from_the_end_and_spares_running_children() {
    let mut solo = member();
    for child in ["running", "stopped"] {
        solo.running(child);
        solo.keeps(child, 1, b"1");
    }
    solo.start(job("job")).unwrap();
    solo.ready("job");
    pass_minutes(&mut solo, 120);
    stop(&mut solo, "stopped");
    solo.exit("job", ExitReason::Normal);
    pass_minutes(&mut solo, 59);
    assert_eq!(keys(&solo).len(), 5);
    pass_minutes(&mut solo, 5);
    assert_eq!(keys(&solo), ["spec/running", "state/running"]);
    assert_eq!((solo.node.children.len(), solo.started.len()), (1, 3));
}

#[test]
fn hybrid_clock_that_runs_ahead_does_not_postpone_collection() {
    let mut solo = member();
    // As after 100 million writes in a short time.
    solo.node.generators.hlc.observe(solo.now.wall.as_millis() + 100_000_000);
    solo.running("stopped");
    stop(&mut solo, "stopped");
    solo.start(job("job")).unwrap();
    solo.exit("job", ExitReason::Normal);
    for mut node in [successor(&solo), solo] {
        pass_minutes(&mut node, 59);
        assert_eq!(keys(&node).len(), 2);
        pass_minutes(&mut node, 5);
        assert_eq!(keys(&node), [""; 0]);
    }
}

#[test]
fn restarting_members_do_not_postpone_collection() {
    let mut solo = member();
    solo.start(job("job")).unwrap();
    solo.exit("job", ExitReason::Normal);
    for remaining in [1, 1, 0] {
        solo = successor(&solo);
        pass_minutes(&mut solo, 25);
        assert_eq!(keys(&solo).len(), remaining);
    }
}

#[test]
fn marks_of_initial_children_survive_a_member_that_does_not_list_them() {
    let mut solo = member();
    solo.start(job("started-first")).unwrap();
    let specs = vec![job("finished"), job("started-first"), spec("stopped")];
    solo.request(Request::Start { specs, mode: StartMode::Initial, all_or_nothing: false });
    solo.exit("finished", ExitReason::Normal);
    solo.exit("started-first", ExitReason::Normal);
    stop(&mut solo, "stopped");
    pass_minutes(&mut solo, 2);
    let mut other = successor(&solo);
    pass_minutes(&mut other, 180);
    assert_eq!(keys(&other), ["spec/finished", "spec/started-first", "spec/stopped"]);
    assert_eq!(other.node.inspect().ending(&id("started-first")), Some(Ending::Completed));
}

#[test]
fn orphaned_state_is_collected_unless_its_spec_is_unreadable() {
    let mut solo = member();
    let kind = Kind::new("k").unwrap();
    let lineage = StateSequence::new(1);
    let state =
        StateRecord { kind, lineage, absorb_by: None, state: "1".into(), is_checkpoint: true };
    store(&mut solo, spec_key(&id("newer")), "a future format".into());
    for child in ["newer", "orphan"] {
        store(&mut solo, state_key(&id(child)), state.pack().unwrap());
    }
    pass_minutes(&mut solo, 65);
    assert_eq!(keys(&solo), ["spec/newer", "state/newer"]);
    assert_eq!(solo.node.children.len(), 1);
}

#[test]
fn late_removal_event_does_not_stop_a_child_that_was_started_again() {
    let mut solo = member();
    solo.running("x");
    let gone = membership::Event::SharedGone(vec![spec_key(&id("x"))]);
    solo.event(gone.clone());
    assert!(solo.stopped.is_empty());
    solo.store.clear();
    solo.event(gone);
    assert_eq!(solo.stopped.len(), 1, "a confirmed removal stops it");
}

#[test]
fn stopped_child_needs_no_memory_besides_its_row() {
    let mut solo = member();
    solo.join("b");
    let local = TestNode::child_of("a");
    let remote = TestNode::child_of("b");
    solo.running(&local);
    stop(&mut solo, &local);
    solo.start(spec(&remote)).unwrap();
    solo.report("b", &remote, ReportPhase::Running);
    solo.terminate(&remote);
    solo.report("b", &remote, ReportPhase::Stopping);
    solo.owned("b", &OwnedKey::Report(id(&remote)), None);
    for child in [local, remote] {
        let detail = solo.node.children.get_mut(&id(&child)).unwrap().detail_if_any();
        assert!(detail.is_none(), "{detail:?}");
    }
}

#[test]
fn state_tombstone_that_outlives_its_spec_is_collected() {
    let mut solo = member();
    let key = state_key(&id("x"));
    let record = solo.node.generators.new_record(solo.node.now, solo.node.boot, None);
    solo.store.insert(key.clone(), record.clone());
    solo.event(membership::Event::Shared(vec![(key, record)]));
    pass_minutes(&mut solo, 65);
    assert_eq!((solo.store.len(), solo.node.children.len()), (0, 0));
}

#[test]
fn restored_state_of_a_stopped_child_is_retained_despite_its_old_stamp() {
    let mut solo = member();
    let specs = vec![spec("x")];
    solo.request(Request::Start { specs, mode: StartMode::Initial, all_or_nothing: false });
    solo.keeps("x", 1, b"1");
    let key = state_key(&id("x"));
    let saved = solo.store[&key].clone();
    stop(&mut solo, "x");
    pass_minutes(&mut solo, 120);
    solo.store.insert(key.clone(), saved.clone());
    solo.event(membership::Event::Shared(vec![(key, saved)]));
    pass_minutes(&mut solo, 5);
    assert_eq!(keys(&solo), ["spec/x", "state/x"]);
}

#[test]
fn failure_of_a_job_outlives_its_member_until_it_is_repeated_dismissed_or_collected() {
    let failed = |it: &TestNode| -> Vec<_> {
        it.node.inspect().failed_children().iter().map(|it| it.id.to_string()).collect()
    };
    let mut solo = member();
    for name in ["collected", "dismissed", "repeated"] {
        solo.start(job(name)).unwrap();
        solo.exit(name, ExitReason::Failed("disk full".into()));
    }
    pass_minutes(&mut solo, 2);
    let mut other = successor(&solo);
    assert_eq!(failed(&other), ["collected", "dismissed", "repeated"]);
    let reason = "failed: disk full".to_owned();
    assert_eq!(other.node.inspect().ending(&id("collected")), Some(Ending::Failed { reason }));

    assert_eq!(other.terminate("dismissed"), Terminated::Accepted);
    other.start(job("repeated")).unwrap();
    other.exit("repeated", ExitReason::Normal);
    assert_eq!(failed(&other), ["collected"]);
    pass_minutes(&mut other, 180);
    assert!(failed(&other).is_empty() && keys(&other).is_empty(), "{:?}", keys(&other));
}

#[test]
fn job_that_a_shutdown_interrupts_is_remembered_as_failed() {
    let mut solo = member();
    solo.start(job("x")).unwrap();
    solo.input(Input::Shutdown);
    solo.exit("x", ExitReason::Normal);
    let reason = "it was stopped before it finished".to_owned();
    assert_eq!(successor(&solo).node.inspect().ending(&id("x")), Some(Ending::Failed { reason }));
}

#[test]
fn blocked_collection_is_reported_until_it_continues() {
    let mut solo = member();
    solo.running("x");
    stop(&mut solo, "x");
    solo.join("b");
    solo.down("b", DownReason::Failed);
    solo.retains_garbage = true;

    pass_minutes(&mut solo, 59);
    assert_eq!(solo.node.inspect().collection_notice(), None);
    pass_minutes(&mut solo, 5);
    assert!(solo.node.inspect().collection_notice().unwrap().ends_with("`pogo forget`: b"));

    solo.retains_garbage = false;
    pass_minutes(&mut solo, 3);
    assert_eq!(solo.node.inspect().collection_notice(), None);
}
