//! Lists with different revisions on members that cannot see each other's writes (R33, R34).

use super::*;
use crate::{
    id::SetName,
    node::{
        features::sets::Manifest,
        wire::{spec_key, state_key},
    },
    spec::Restart,
};

/// Returns a member whose backend has no compare-and-set, with its clock ahead by `seconds`.
fn replica(seconds: u64) -> TestNode {
    let mut solo =
        TestNode::with(&Config { retention: Duration::from_secs(600), ..Config::default() });
    solo.node.session.capabilities.as_mut().unwrap().compare_and_set = Guarantee::None;
    solo.advance(Duration::from_secs(seconds));
    solo
}

fn set() -> SetName {
    "s".parse().unwrap()
}

fn list(revision: u64) -> Arc<Declaration> {
    Arc::new(Declaration { set: Some(set()), revision: Some(revision), is_copy: false })
}

/// Delivers a record as a last-writer-wins backend does.
fn receive(solo: &mut TestNode, key: Key, record: Record) {
    if solo.store.get(&key).is_none_or(|known| record.supersedes(known)) {
        solo.store.insert(key.clone(), record.clone());
        solo.event(membership::Event::Shared(vec![(key, record)]));
    }
}

fn replicate(from: &TestNode, to: &mut TestNode, prefix: &str) {
    for (key, record) in from.store.iter().filter(|(key, _)| key.as_str().starts_with(prefix)) {
        receive(to, key.clone(), record.clone());
    }
}

/// Applies a list that has the child `x`, or is empty.
fn apply(solo: &mut TestNode, revision: u64, spec: Option<&ChildSpec>) {
    let mut manifest = Manifest::new(revision, spec.cloned().as_slice(), &[]);
    manifest.prunes = true;
    let put = manifest.to_put(&set(), None);
    receive(solo, put.key, put.record);
    solo.request(Request::List(spec.map_or_else(
        || ListRequest::Prune(list(revision), vec![id("x")]),
        |spec| ListRequest::Declare(list(revision), vec![spec.clone().into()]),
    )));
    if solo.stopped.pop().is_some() {
        solo.exit("x", ExitReason::Normal);
    }
}

fn wanted(solo: &TestNode) -> Option<ChildSpec> {
    solo.node.inspect().wanted(&id("x")).map(Arc::unwrap_or_clone)
}

/// Applies revision 1 on both sides of a partition, then 2 on one side and 3 on the other.
fn partition(lists: [Option<&ChildSpec>; 3], older_is_later: bool, manifest_lags: bool) {
    let case = format!("{lists:?}, later: {older_is_later}, lags: {manifest_lags}");
    let mut newer = replica(0);
    let mut older = replica(if older_is_later { 20 } else { 5 });
    apply(&mut newer, 1, lists[0]);
    if lists[0].is_some() {
        newer.keeps("x", 1, b"7");
    }
    let state = newer.store.get(&state_key(&id("x"))).cloned();
    replicate(&newer, &mut older, "");
    newer.advance(Duration::from_secs(10));
    apply(&mut older, 2, lists[1]);
    apply(&mut newer, 3, lists[2]);
    let starts = newer.started.len();
    for prefix in [if manifest_lags { "spec/" } else { "" }, "", ""] {
        replicate(&older, &mut newer, prefix);
        assert_eq!(wanted(&newer).as_ref(), lists[2], "{case}");
        replicate(&newer, &mut older, prefix);
    }
    assert_eq!((newer.started.len(), newer.stopped.len()), (starts, 0), "{case}");
    assert_eq!(wanted(&older).as_ref(), lists[2], "{case}");
    assert_eq!(older.store, newer.store, "{case}");
    assert_eq!(newer.store.get(&state_key(&id("x"))), state.as_ref(), "{case}");
}

#[test]
fn older_list_never_stops_reverts_revives_or_wipes_in_any_order() {
    let specs = [spec("x"), with_other_args(spec("x")), spec("x").shutdown(Shutdown::Immediate)];
    let lists = [None, specs.first(), specs.get(1), specs.get(2)];
    for n in 0..256 {
        partition([n % 4, n / 4 % 4, n / 16 % 4].map(|it| lists[it]), n & 64 > 0, n & 128 > 0);
    }
}

#[test]
fn list_that_is_superseded_midway_writes_nothing_more() {
    let mut solo = replica(0);
    apply(&mut solo, 1, Some(&spec("x")));
    apply(&mut solo, 3, Some(&spec("x")));
    apply(&mut solo, 2, None);
    apply(&mut solo, 2, Some(&with_other_args(spec("x"))));
    // Confirming an unchanged spec replicates the same record again (R3).
    assert!(solo.puts.iter().all(|put| put.record == solo.puts[0].record), "{:?}", solo.puts);
}

#[test]
fn write_is_repeated_if_an_older_list_overtakes_its_acknowledgement() {
    let mut newer = replica(0);
    let mut older = replica(20);
    apply(&mut older, 1, Some(&with_other_args(spec("x"))));
    newer.answers_put = false;
    apply(&mut newer, 2, Some(&spec("x")));
    replicate(&older, &mut newer, "");
    newer.answers_put = true;
    newer.input(Input::Answer(newer.unanswered.unwrap(), Answer::Put(vec![PutOutcome::Applied])));
    assert_eq!(wanted(&newer), Some(spec("x")));
}

#[test]
fn member_that_started_alone_does_not_resume_a_child_or_repeat_a_job() {
    for (restart, revision) in [Restart::Permanent, Restart::Temporary]
        .into_iter()
        .flat_map(|it| [(it, 1), (it, 2), (it, 3)])
    {
        let mut cluster = replica(0);
        let mut alone = replica(20);
        let spec = spec("x").restart(restart);
        apply(&mut cluster, 2, Some(&spec));
        if restart == Restart::Permanent {
            cluster.request(Request::Pause(id("x")));
        }
        cluster.exit("x", ExitReason::Normal);
        let before = cluster.status("x");
        apply(&mut alone, revision, Some(&spec));
        replicate(&alone, &mut cluster, "");
        assert_eq!((cluster.status("x"), cluster.started.len()), (before, 1));
    }
}

#[test]
fn manual_changes_are_not_undone() {
    let mut solo = replica(0);
    apply(&mut solo, 1, Some(&spec("x")));
    apply(&mut solo, 2, Some(&spec("x")));
    let specs = vec![with_other_args(spec("x"))];
    solo.request(Request::Start { specs, mode: StartMode::Replace, all_or_nothing: false });
    assert_eq!(wanted(&solo), Some(with_other_args(spec("x"))));
    solo.terminate("x");
    assert_eq!(wanted(&solo), None);
}

fn pass_retention(solo: &mut TestNode) {
    for _ in 0..30 {
        solo.advance(Duration::from_secs(60));
    }
}

#[test]
fn finished_job_is_remembered_until_it_is_pruned() {
    for (list, is_adopted) in
        [(list(1), false), (list(1), true), (Arc::default(), false), (Arc::default(), true)]
    {
        let mut solo = replica(0);
        let job = spec("x").restart(Restart::Temporary);
        let declare =
            Request::List(ListRequest::Declare(Arc::clone(&list), vec![job.clone().into()]));
        if is_adopted {
            solo.start(job).unwrap();
        } else {
            solo.request(declare.clone());
        }
        solo.exit("x", ExitReason::Normal);
        if is_adopted {
            solo.request(declare.clone());
        }
        pass_retention(&mut solo);
        solo.request(declare);
        assert_eq!(solo.started.len(), 1);
        solo.request(Request::List(ListRequest::Prune(list, vec![id("x")])));
        pass_retention(&mut solo);
        assert!(solo.store.is_empty(), "{:?}", solo.store);
    }
}

#[test]
fn state_of_a_pruned_child_is_deleted_by_a_stop_or_after_the_retention() {
    let deletions: [fn(&mut TestNode); 2] =
        [pass_retention, |solo| assert_eq!(solo.terminate("x"), Terminated::Accepted)];
    for delete in deletions {
        let mut solo = replica(0);
        let has_value = |solo: &TestNode| {
            [spec_key, state_key]
                .map(|key| solo.store.get(&key(&id("x"))).is_some_and(|it| it.value.is_some()))
        };
        apply(&mut solo, 1, Some(&spec("x")));
        solo.keeps("x", 1, b"7");
        apply(&mut solo, 2, None);
        assert_eq!(has_value(&solo), [false, true]);
        delete(&mut solo);
        assert_eq!(has_value(&solo), [false, false]);
    }
}

/// Returns a member on which an empty query has pruned `x`, whose state has since outlasted the retention.
fn after_an_empty_query() -> TestNode {
    let mut solo = replica(0);
    solo.running("s.list");
    apply(&mut solo, 1, Some(&spec("x")));
    solo.keeps("x", 1, b"7");
    apply(&mut solo, 2, None);
    pass_retention(&mut solo);
    solo
}

fn store_list(solo: &mut TestNode, revision: u64, child: &str) {
    let put = Manifest::new(revision, &[spec(child)], &[]).to_put(&set(), None);
    receive(solo, put.key, put.record);
}

#[test]
fn worker_inherits_its_state_however_long_its_query_was_empty() {
    let mut solo = after_an_empty_query();
    store_list(&mut solo, 3, "x");
    pass_retention(&mut solo);

    apply(&mut solo, 3, Some(&spec("x")));
    assert_eq!(solo.started.last().unwrap().inherited.as_deref(), Some(&b"7"[..]));
}

#[test]
fn retention_begins_when_an_empty_query_has_other_rows_or_is_removed() {
    let changes: [fn(&mut TestNode); 2] = [
        |solo| store_list(solo, 3, "y"),
        |solo| {
            solo.terminate("s.list");
            solo.exit("s.list", ExitReason::Normal);
        },
    ];
    for change in changes {
        let mut solo = after_an_empty_query();
        change(&mut solo);
        for _ in 0..5 {
            solo.advance(Duration::from_secs(60));
        }
        assert!(checkpoints::stored_state(&solo, "x").is_some());

        pass_retention(&mut solo);
        assert!(!solo.store.contains_key(&state_key(&id("x"))));
    }
}

#[test]
fn state_expires_if_a_poller_removes_a_child_that_its_manifest_lists() {
    let mut solo = replica(0);
    solo.running("s.list");
    apply(&mut solo, 1, Some(&spec("x")));
    solo.keeps("x", 1, b"7");

    solo.request(Request::List(ListRequest::Prune(list(1), vec![id("x")])));
    solo.exit("x", ExitReason::Normal);
    assert!(checkpoints::stored_state(&solo, "x").is_some());

    pass_retention(&mut solo);
    assert!(!solo.store.contains_key(&state_key(&id("x"))));
}

#[test]
fn manifest_is_written_back_after_the_store_loses_data() {
    let mut solo = TestNode::new();
    apply(&mut solo, 1, Some(&spec("x")));
    let before = std::mem::take(&mut solo.store);
    solo.event(membership::Event::Reset { rolled_back: true });
    solo.event(membership::Event::MemberUp(info("a", MemberStatus::Active)));
    solo.event(membership::Event::Synced);
    assert_eq!(solo.store, before);
}

fn job() -> ChildSpec {
    spec("x").restart(Restart::Temporary)
}

#[test]
fn job_that_joins_a_set_while_it_reserves_its_start_runs_once() {
    let mut owner = replica(0);
    let mut other = replica(5);
    other.start(job()).unwrap();
    owner.answers_put = false;
    receive(&mut owner, spec_key(&id("x")), other.puts[0].record.clone());
    let first_marker = owner.unanswered.unwrap();
    // Both test nodes have the same boot id, so this copies the owner's marker.
    apply(&mut other, 1, Some(&job()));
    replicate(&other, &mut owner, "");
    for (request, starts) in [(first_marker, 0), (owner.unanswered.unwrap(), 1)] {
        owner.input(Input::Answer(request, Answer::Put(vec![PutOutcome::Applied])));
        assert_eq!(owner.started.len(), starts);
    }
}

#[test]
fn failure_of_a_job_is_kept_until_the_job_runs_again() {
    for joins_concurrently in [false, true] {
        let mut solo = replica(0);
        let mut other = replica(5);
        let mut late = replica(0);
        solo.start(job()).unwrap();
        solo.exit("x", ExitReason::StartTimeout);
        if joins_concurrently {
            receive(&mut other, spec_key(&id("x")), solo.puts[0].record.clone());
            apply(&mut other, 1, Some(&job()));
            replicate(&other, &mut solo, "");
        }
        apply(&mut solo, 1, Some(&job()));
        pass_retention(&mut solo);
        replicate(&solo, &mut late, "");
        let reason = ExitReason::StartTimeout.to_string();
        assert_eq!(solo.node.inspect().failed_children()[0].id, id("x"));
        assert_eq!(late.node.inspect().ending(&id("x")), Some(Ending::Failed { reason }));
        solo.request(Request::Restart(id("x")));
        solo.exit("x", ExitReason::Normal);
        assert_eq!(
            (solo.started.len(), solo.node.inspect().ending(&id("x"))),
            (2, Some(Ending::Completed))
        );
    }
}

#[test]
fn job_whose_run_was_lost_has_failed() {
    let mut before = replica(0);
    let mut after = replica(0);
    before.start(job()).unwrap();
    replicate(&before, &mut after, "");
    assert_eq!((after.started.len(), after.node.inspect().failed_children().len()), (0, 1));
}

#[test]
fn stop_removes_a_failed_or_declared_job() {
    let mut failed = replica(0);
    let mut declared = replica(0);
    failed.start(job()).unwrap();
    failed.exit("x", ExitReason::StartTimeout);
    apply(&mut declared, 1, Some(&job()));
    declared.exit("x", ExitReason::Normal);
    for mut solo in [failed, declared] {
        assert_eq!(solo.terminate("x"), Terminated::Accepted);
        assert!(solo.node.inspect().failed_children().is_empty());
        pass_retention(&mut solo);
        assert!(!solo.store.contains_key(&spec_key(&id("x"))));
    }
}

#[test]
fn list_without_a_set_spares_sets_and_on_demand_children_and_leaves_no_records() {
    let mut solo = replica(0);
    apply(&mut solo, 1, Some(&spec("x")));
    solo.request(Request::Wake { id: id("called"), spec: Some(spec("called").into()) });
    solo.input(Input::ChildSuspends { child: id("called"), run: solo.run_of("called") });
    solo.leaves("called", b"1");
    solo.request(Request::Wake { id: id("called"), spec: None });
    let before = solo.store.clone();
    solo.running("plain");
    solo.keeps("plain", 1, b"7");
    let ids = ["x", "called", "plain"].map(id).into();
    solo.request(Request::List(ListRequest::Prune(Arc::default(), ids)));
    solo.exit("plain", ExitReason::Normal);
    assert!(wanted(&solo).is_some() && solo.node.inspect().wanted(&id("called")).is_some());
    pass_retention(&mut solo);
    assert!(solo.store.keys().eq(before.keys()), "{:?}", solo.store);
}

#[test]
fn pause_or_resume_and_a_concurrent_update_both_take_effect() {
    let old = spec("x");
    let new = with_other_args(spec("x"));
    let start = |mode| Request::Start { specs: vec![new.clone()], mode, all_or_nothing: false };
    let declare = Request::List(ListRequest::Declare(Arc::default(), vec![new.clone().into()]));
    for (update, expected) in [
        (Request::Restart(id("x")), &old),
        (start(StartMode::Replace), &new),
        (start(StartMode::StartOrReplace), &new),
        (declare, &new),
    ] {
        for (pauses, update_at) in [(true, 5), (true, 20), (false, 5), (false, 20)] {
            let mut left = replica(0);
            let mut right = replica(update_at);
            left.running("x");
            if !pauses {
                left.request(Request::Pause(id("x")));
            }
            replicate(&left, &mut right, "");
            left.advance(Duration::from_secs(10));
            left.request(if pauses { Request::Pause(id("x")) } else { Request::Resume(id("x")) });
            right.request(update.clone());
            for _ in 0..3 {
                replicate(&right, &mut left, "");
                replicate(&left, &mut right, "");
            }
            assert_eq!(left.store, right.store);
            let is_paused = right.node.children.get(&id("x")).unwrap().suspension().is_some();
            assert_eq!(
                (is_paused, wanted(&right).as_ref()),
                (pauses, Some(expected)),
                "{update:?} at {update_at}"
            );
        }
    }
}

#[test]
fn child_that_a_declared_list_removes_retains_its_state_until_it_is_terminated() {
    let mut solo = replica(0);
    solo.node.config.declared_lists.insert(set(), 0);
    apply(&mut solo, 1, Some(&spec("x")));
    solo.keeps("x", 1, b"7");
    apply(&mut solo, 2, None);
    (0..60).for_each(|_| solo.advance(Duration::from_secs(60)));
    apply(&mut solo, 3, Some(&spec("x")));
    assert_eq!(solo.started[1].inherited.as_deref(), Some(&b"7"[..]));

    apply(&mut solo, 4, None);
    solo.terminate("x");
    apply(&mut solo, 5, Some(&spec("x")));
    assert_eq!(solo.started[2].inherited, None);
}

#[test]
fn rollback_finds_the_state_that_a_pruned_child_has_handed_over() {
    let mut solo = replica(0);
    apply(&mut solo, 1, Some(&spec("x")));
    solo.ready("x");
    solo.request(Request::List(ListRequest::Prune(list(2), vec![id("x")])));
    solo.stopped.clear();
    solo.leaves("x", b"41");
    apply(&mut solo, 3, Some(&spec("x")));
    assert_eq!(solo.started[1].inherited.as_deref(), Some(&b"41"[..]));
}
