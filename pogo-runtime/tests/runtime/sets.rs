//! Declared sets, and pausing their children.

use std::{assert_matches, collections::BTreeSet, sync::Arc, time::Duration};

use pogo_core::{
    id::ChildId,
    node::{StartChildError, Status},
    spec::{ChildSpec, limits},
};
use pogo_membership_memory::{HubConfig, MemoryBackend};
use pogo_runtime::{
    ApplyError, ApplyOptions, ApplyReport, ChildContext, ClusterSnapshot, Exit, RestoreOptions,
};
use tokio::task::JoinSet;

use crate::cluster::{Builder, Cluster, Supervisor, WITHIN, alone, child, eventually, id, ready};

/// Publishes the arguments of all its runs so far, which it keeps in a checkpoint.
async fn tenant(version: u32, cx: ChildContext<String>) -> Exit {
    let runs = format!("{}{version}", cx.inherited()?.unwrap_or_default());
    cx.checkpoint(&runs).await?;
    cx.ready_at(runs);
    cx.stopping().await;
    Ok(())
}

async fn member(builder: Builder) -> Supervisor {
    ready(builder.kind_fn("k", tenant)).await
}

/// Parses a list such as `a1 b2`, in which each child has a one-letter id and a version.
fn list(text: &str) -> Vec<ChildSpec> {
    let spec = |(name, version): (&str, &str)| child("k", name, &version.parse::<u32>().ok());
    text.split_whitespace().map(|it| spec(it.split_at(1))).collect()
}

/// Returns the created, changed, stopped and unchanged ids.
fn difference(report: &ApplyReport) -> [String; 4] {
    [&report.created, &report.changed, &report.stopped, &report.unchanged]
        .map(|ids| ids.iter().map(ChildId::as_str).collect())
}

async fn apply(member: &Supervisor, revision: u64, text: &str) -> [String; 4] {
    difference(&member.apply_set("s", revision, list(text)).await.unwrap())
}

async fn has_specs(member: &Supervisor, text: &str) {
    eventually("had the specs", || async {
        let specs: Vec<_> =
            member.specs().await.unwrap().into_iter().map(Arc::unwrap_or_clone).collect();
        if specs == list(text) { Ok(()) } else { Err(specs) }
    })
    .await;
}

async fn has_runs(member: &Supervisor, name: &str, runs: &str) {
    eventually("had the runs", || async {
        let seen = member.lookup(&id(name)).await.unwrap().and_then(|it| it.endpoint);
        if seen.as_deref() == Some(runs) { Ok(()) } else { Err(seen) }
    })
    .await;
}

async fn is_paused(member: &Supervisor, name: &str) {
    eventually("paused", || async {
        let seen = member.lookup(&id(name)).await.unwrap().map(|it| it.status);
        if seen == Some(Status::Paused) { Ok(()) } else { Err(seen) }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn set_becomes_equal_to_the_list_and_other_children_are_untouched() {
    let a = member(alone()).await;
    a.apply(list("a1 y1"), &ApplyOptions::default()).await.unwrap();
    a.apply_set("other", 9, list("z1")).await.unwrap();
    has_runs(&a, "a", "1").await;
    assert_eq!(apply(&a, 1, "a1 b1 c1").await, ["bc", "", "", "a"]);
    has_runs(&a, "b", "1").await;

    let mut options = ApplyOptions::default();
    options.set = Some("s".parse().unwrap());
    options.revision = Some(5);
    options.prune = true;
    options.dry_run = true;
    let planned = a.apply(list("a1 b2 d1"), &options).await.unwrap();
    assert_eq!(difference(&planned), ["d", "b", "c", "a"]);
    assert_eq!(*planned.previous[0], list("b1")[0]);
    assert_eq!(apply(&a, 2, "a1 b2 d1").await, difference(&planned));
    assert_eq!(apply(&a, 2, "d1 b2 a1").await, ["", "", "", "dba"]);
    has_runs(&a, "b", "12").await;
    has_runs(&a, "a", "1").await;

    a.replace_child(list("b3").remove(0)).await.unwrap();
    a.restart_child(&id("d")).await.unwrap();
    assert_eq!(apply(&a, 3, "").await, ["", "", "abd", ""]);
    has_specs(&a, "y1 z1").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn older_conflicting_and_oversized_lists_change_nothing() {
    let a = member(alone()).await;
    apply(&a, u64::MAX, "a2").await;
    assert_eq!(a.apply_set("s", 0, list("b1")).await.unwrap().superseded_by, Some(u64::MAX));
    let mut options = ApplyOptions::default();
    options.set = Some("s".parse().unwrap());
    for result in [a.apply_set("s", u64::MAX, []).await, a.apply(list("a1"), &options).await] {
        assert_matches!(result, Err(ApplyError::RevisionConflict { .. }));
    }
    let many = std::iter::repeat_n(list("b1").remove(0), limits::SET_CHILDREN + 1);
    assert!(matches!(a.apply_set("t", 1, many).await, Err(ApplyError::TooManyChildren { .. })));
    has_specs(&a, "a2").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn refused_spec_prevents_pruning_until_the_list_is_corrected() {
    use StartChildError::{Args, Duplicate, InOtherSet};
    let a = member(alone()).await;
    a.apply_set("other", 1, list("z1")).await.unwrap();
    apply(&a, 1, "a1").await;
    let result = a.apply_set("s", 2, list("b1 b2 c? z2")).await;
    let Err(ApplyError::Incomplete(report)) = result else { panic!("{result:?}") };
    assert!(matches!(
        report.failed[..],
        [(_, Duplicate { .. }), (_, Args { .. }), (_, InOtherSet { .. })]
    ));
    has_specs(&a, "a1 b1 z1").await;
    assert_eq!(apply(&a, 2, "b1 c1").await, ["c", "", "a", "b"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn large_list_is_applied_in_one_call() {
    let a = member(alone().weight(0)).await;
    let specs = |ids: std::ops::Range<u32>| ids.map(|n| child("k", &n.to_string(), &1));
    assert_eq!(a.apply_set("s", 1, specs(0..10_000)).await.unwrap().created.len(), 10_000);
    let report = a.apply_set("s", 2, specs(1_500..10_001)).await.unwrap();
    assert_eq!(
        [report.created, report.stopped, report.unchanged].map(|it| it.len()),
        [1, 1_500, 8_500]
    );
}

async fn members(config: HubConfig) -> (Arc<MemoryBackend>, Vec<Supervisor>) {
    let backend = Arc::new(MemoryBackend::with_config(config));
    let mut members = Vec::new();
    for name in ["a", "b", "c"] {
        // Only one member runs children, so that no move adds to their runs.
        let builder = alone().cluster("sets").name(name).weight((name == "a").into());
        members.push(member(builder.membership(Arc::<MemoryBackend>::clone(&backend))).await);
    }
    (backend, members)
}

#[tokio::test(flavor = "multi_thread")]
async fn concurrent_callers_with_lagging_feeds_end_with_the_newest_list() {
    let lists = ["a1 b1 c1", "a2 c1 d1", "a1 b1 e3", "b2 c1 d1 e3"];
    for compare_and_set in [true, false] {
        let delay = Duration::ZERO..=Duration::from_millis(10);
        let (_, members) =
            members(HubConfig { compare_and_set, delay, ..HubConfig::default() }).await;
        for round in 0..8 {
            let mut calls = JoinSet::new();
            for (n, member) in members.iter().chain(&members).cloned().enumerate() {
                let revision = round * 3 + (n / 2 + round) % 3;
                calls.spawn(
                    async move { apply(&member, revision as u64, lists[revision % 4]).await },
                );
            }
            calls.join_all().await;
            for member in &members {
                has_specs(member, lists[(round * 3 + 2) % 4]).await;
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn older_list_behind_a_partition_is_undone_and_wipes_no_state() {
    let (backend, members) =
        members(HubConfig { compare_and_set: false, ..HubConfig::default() }).await;
    let newer = &members[0];
    let older = &members[2];
    apply(newer, 1, "a1 b1").await;
    has_runs(older, "a", "1").await;
    // No instance of a paused child could write its state again.
    newer.pause_child(&id("a")).await.unwrap();
    is_paused(older, "a").await;
    let faults = backend.faults(&"sets".parse().unwrap(), &"test".parse().unwrap());
    faults.partition(&[BTreeSet::from(["c".parse().unwrap()])]);
    assert_eq!(apply(newer, 3, "a1 b1 d1").await, ["d", "", "", "ab"]);
    assert_eq!(apply(older, 2, "b2 c1").await, ["c", "b", "a", ""]);
    faults.heal();
    for member in members.iter().rev() {
        has_specs(member, "a1 b1 d1").await;
        is_paused(member, "a").await;
    }
    older.resume_child(&id("a")).await.unwrap();
    has_runs(newer, "a", "11").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn pauses_survive_lists_and_snapshots_keep_sets_revisions_and_pauses() {
    let source = member(alone()).await;
    let target = member(alone()).await;
    apply(&source, 5, "a1 b1").await;
    has_runs(&source, "a", "1").await;
    has_runs(&source, "b", "1").await;
    assert!(source.pause_child(&id("a")).await.unwrap());
    assert_eq!(apply(&source, 6, "a1 b1").await, ["", "", "", "ab"]);
    assert_eq!(apply(&source, 7, "a2 b1").await, ["", "a", "", "b"]);
    is_paused(&source, "a").await;

    let file = source.save_snapshot().await.unwrap().to_bytes();
    let snapshot = ClusterSnapshot::from_bytes(&file).unwrap();
    let mut options = RestoreOptions::default();
    target.restore_snapshot(&snapshot, options, |_| ()).await.unwrap();
    is_paused(&target, "a").await;
    has_runs(&target, "b", "11").await;
    assert_eq!(target.apply_set("s", 6, []).await.unwrap().superseded_by, Some(7));
    assert_eq!(apply(&target, 8, "a2").await, ["", "", "b", "a"]);
    assert!(target.resume_child(&id("a")).await.unwrap());
    has_runs(&target, "a", "12").await;

    target.wait_gone(&id("b"), WITHIN).await.unwrap();
    options.revive = true;
    target.restore_snapshot(&snapshot, options, |_| ()).await.unwrap();
    has_runs(&target, "b", "11").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn deploy_and_rollback_change_the_list_under_one_revision() {
    let cluster = Cluster::new();
    // A member that never applies the set delays nothing.
    let runner = member(cluster.member("runner")).await;
    let mut old = member(cluster.member("v1").weight(0)).await;
    apply(&old, 1, "a1 b1").await;
    has_runs(&runner, "a", "1").await;
    for (name, text, runs) in [("v2", "a2 c2", "12"), ("v1-again", "a1 b1", "121")] {
        let new = member(cluster.member(name).weight(0)).await;
        let report = new.apply_set("s", 1, list(text)).await.unwrap();
        assert_eq!(report.waits_for, [old.me().await.unwrap().id.name]);
        assert_eq!(difference(&report), ["", "", "", ""]);
        let changed = new.apply_set("s", 1, list("z9")).await;
        assert_matches!(changed, Err(ApplyError::RevisionConflict { .. }));

        old.shutdown().await;
        has_specs(&runner, text).await;
        has_runs(&runner, "a", runs).await;
        old = new;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn concurrent_caller_and_operator_still_get_a_conflict() {
    let cluster = Cluster::new();
    let a = member(cluster.member("a")).await;
    let b = member(cluster.member("b")).await;
    apply(&a, 1, "a1").await;
    let concurrent = b.apply_set("s", 1, list("a2")).await;
    let c = member(cluster.member("c")).await;
    a.shutdown().await;
    b.shutdown().await;
    let mut options = ApplyOptions::default();
    options.set = Some("s".parse().unwrap());
    options.revision = Some(1);
    options.prune = true;
    for result in [concurrent, c.apply(list("a2"), &options).await] {
        assert_matches!(result, Err(ApplyError::RevisionConflict { .. }));
    }
    has_specs(&c, "a1").await;
}
