//! How a snapshot is merged into a cluster.

use std::{assert_matches, io::Cursor, sync::Arc};

use pogo_core::spec::Exclusivity;
use pogo_membership_memory::{HubConfig, MemoryBackend};
use pogo_runtime::{
    ChildContext, ClusterSnapshot, Exit, RestoreOptions, SnapshotError, SnapshotFile,
};

use crate::{
    altered_backend::AlteredBackend,
    cluster::{Builder, Cluster, Supervisor, WITHIN, alone, child, eventually, id, ready},
};

/// Counts its runs in a checkpoint, and publishes the count as its endpoint.
async fn count_runs((): (), cx: ChildContext<u32>) -> Exit {
    let runs = cx.inherited()?.unwrap_or(0) + 1;
    cx.checkpoint(&runs).await?;
    cx.ready_at(runs.to_string());
    cx.stopping().await;
    Ok(())
}

async fn member(builder: Builder) -> Supervisor {
    ready(builder.kind_fn("k", count_runs)).await
}

async fn reaches(supervisor: &Supervisor, runs: u32) {
    eventually("reached the count", || async {
        let seen = supervisor.lookup(&id("x")).await.unwrap().and_then(|it| it.endpoint);
        if seen == Some(runs.to_string()) { Ok(()) } else { Err(seen) }
    })
    .await;
}

/// Returns the numbers of restored, unchanged and skipped children.
async fn restore(target: &Supervisor, snapshot: &ClusterSnapshot, revive: bool) -> [usize; 3] {
    let mut options = RestoreOptions::default();
    options.revive = revive;
    let report = target.restore_snapshot(snapshot, options, |_| ()).await.unwrap();
    [report.restored, report.unchanged, report.skipped.len()]
}

#[tokio::test(flavor = "multi_thread")]
async fn later_changes_win_unless_a_stopped_child_is_revived() {
    let a = member(alone()).await;
    a.start_child(child("k", "x", &())).await.unwrap();
    reaches(&a, 1).await;
    let snapshot = a.save_snapshot().await.unwrap();
    assert_eq!(restore(&a, &snapshot, true).await, [0, 1, 0]);
    for runs in [2, 3] {
        a.restart_child(&id("x")).await.unwrap();
        reaches(&a, runs).await;
        assert_eq!(restore(&a, &snapshot, true).await, [0, 0, 1]);
    }
    a.terminate_children([id("x")]).await.remove(0).unwrap();
    a.wait_gone(&id("x"), WITHIN).await.unwrap();
    assert_eq!(restore(&a, &snapshot, false).await, [0, 0, 1]);
    assert_eq!(restore(&a, &snapshot, true).await, [1, 0, 0]);
    reaches(&a, 2).await;
    assert_eq!(restore(&a, &snapshot, true).await[0], 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn initial_child_gets_its_state_unless_it_runs_already() {
    let declaring = |builder: Builder| member(builder.children([child("k", "x", &())]));
    let source = declaring(alone()).await;
    let busy = declaring(alone()).await;
    reaches(&source, 1).await;
    reaches(&busy, 1).await;
    let snapshot = source.save_snapshot().await.unwrap();
    assert_eq!(restore(&source, &snapshot, false).await, [0, 1, 0]);
    assert_eq!(restore(&busy, &snapshot, false).await, [0, 0, 1]);

    let cluster = Cluster::new();
    let observer = declaring(cluster.member("observer").weight(0)).await;
    assert_eq!(restore(&observer, &snapshot, false).await, [1, 0, 0]);
    reaches(&declaring(cluster.member("a")).await, 2).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn cordons_and_epoch_apply_first_and_an_unfit_target_is_unchanged() {
    let source = member(alone()).await;
    source.start_child(child("k", "x", &()).exclusivity(Exclusivity::Strict)).await.unwrap();
    let before = source.wait_running(&id("x"), WITHIN).await.unwrap();
    source.cordon(before.member.as_ref().unwrap()).await.unwrap();
    let snapshot = source.save_snapshot().await.unwrap();

    let config = HubConfig { claims: false, ..HubConfig::default() };
    let without_claims =
        member(alone().membership(Arc::new(MemoryBackend::with_config(config)))).await;
    for unfit in [without_claims, ready(alone()).await] {
        let empty = unfit.save_snapshot().await.unwrap();
        let result = unfit.restore_snapshot(&snapshot, RestoreOptions::default(), |_| ()).await;
        assert_matches!(result, Err(SnapshotError::CannotRun { count: 1, .. }));
        assert_eq!(unfit.save_snapshot().await.unwrap(), empty);
    }

    let cluster = Cluster::new();
    let a = member(cluster.member("a")).await;
    assert_eq!(restore(&a, &snapshot, false).await, [1, 0, 0]);
    let after = member(cluster.member("b")).await.wait_running(&id("x"), WITHIN).await.unwrap();
    assert!(after.token > before.token && after.member != before.member, "{after:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn child_that_is_already_pending_does_not_block_a_restore() {
    let source = member(alone()).await;
    source.start_child(child("k", "x", &()).require("zone", "none")).await.unwrap();
    let snapshot = source.save_snapshot().await.unwrap();
    assert_eq!(restore(&source, &snapshot, false).await, [0, 1, 0]);
}

const STATE_BYTES: usize = 40_000;

/// Writes a large checkpoint before it becomes ready.
async fn keep_much((): (), cx: ChildContext<String>) -> Exit {
    cx.checkpoint(&"x".repeat(STATE_BYTES)).await?;
    cx.ready();
    cx.stopping().await;
    Ok(())
}

/// Returns a member with 40 large states, and the chunks of its snapshot.
async fn large_snapshot() -> (Supervisor, Vec<bytes::Bytes>) {
    let source = ready(alone().kind_fn("k", keep_much)).await;
    for number in 0..40 {
        let name = format!("c{number}");
        source.start_child(child("k", &name, &())).await.unwrap();
        source.wait_running(&id(&name), WITHIN).await.unwrap();
    }
    let mut stream = source.stream_snapshot().await.unwrap();
    let mut chunks = Vec::new();
    while let Some(chunk) = stream.next_chunk().await.unwrap() {
        chunks.push(chunk);
    }
    (source, chunks)
}

#[tokio::test(flavor = "multi_thread")]
async fn streamed_snapshot_has_the_same_content_and_restores_from_a_file() {
    let (source, chunks) = large_snapshot().await;
    assert!(chunks.iter().all(|it| it.len() < 17 * STATE_BYTES));
    let bytes = chunks.concat();
    let snapshot = source.save_snapshot().await.unwrap();
    assert_eq!(ClusterSnapshot::from_bytes(&bytes).as_ref(), Ok(&snapshot));
    assert_eq!(bytes.len(), snapshot.to_bytes().len());

    let file = SnapshotFile::open(Cursor::new(bytes)).unwrap();
    assert_eq!((file.summary(), file.summary().with_state), (snapshot.summary(), 40));
    let target = ready(alone().weight(0).kind_fn("k", keep_much)).await;
    let report = target.restore_snapshot_file(file, RestoreOptions::default(), |_| ()).await;
    assert_eq!(report.unwrap().restored, 40);
    assert_eq!(target.save_snapshot().await.unwrap().summary().with_state, 40);
}

#[tokio::test(flavor = "multi_thread")]
async fn state_that_changes_in_the_file_after_the_check_is_not_restored() {
    let mut bytes = large_snapshot().await.1.concat();
    let path = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&path, &bytes).unwrap();
    let file = SnapshotFile::open(path.reopen().unwrap()).unwrap();
    bytes[STATE_BYTES / 2] ^= 1;
    std::fs::write(&path, &bytes).unwrap();
    assert!(SnapshotFile::open(path.reopen().unwrap()).is_err());

    let target = ready(alone().kind_fn("k", keep_much)).await;
    let result = target.restore_snapshot_file(file, RestoreOptions::default(), |_| ()).await;
    assert_matches!(result, Err(SnapshotError::File { .. }));
    assert_eq!(target.save_snapshot().await.unwrap().summary().children, 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn snapshot_that_is_not_exact_is_streamed_and_restored_only_on_request() {
    let mut backend = AlteredBackend::new(MemoryBackend::with_config(HubConfig::default()));
    backend.capabilities.dumps = false;
    let source = member(alone().membership(Arc::new(backend))).await;
    source.start_child(child("k", "x", &())).await.unwrap();
    reaches(&source, 1).await;

    let mut stream = source.stream_snapshot().await.unwrap();
    assert!(matches!(stream.next_chunk().await, Err(SnapshotError::Inexact { .. })));
    let mut stream = stream.allow_inexact();
    let mut bytes = Vec::new();
    while let Some(chunk) = stream.next_chunk().await.unwrap() {
        bytes.extend_from_slice(&chunk);
    }
    let snapshot = source.save_snapshot().await.unwrap();
    assert_eq!(bytes, snapshot.to_bytes());
    assert!(snapshot.why_inexact().unwrap().contains("cannot read all records"));

    let target = member(alone()).await;
    let mut options = RestoreOptions::default();
    for refused in [snapshot.clone(), snapshot.clone().select(|_, _| true)] {
        let result = target.restore_snapshot(&refused, options, |_| ()).await;
        assert_matches!(result, Err(SnapshotError::Inexact { .. }));
    }
    assert_eq!(target.unfinished_restore().await.unwrap(), None);

    options.allow_inexact = true;
    assert_eq!(target.restore_snapshot(&snapshot, options, |_| ()).await.unwrap().restored, 1);
    reaches(&target, 2).await;
    let exact = target.save_snapshot().await.unwrap();
    assert_eq!((exact.scope(), exact.summary().exact), (Some("test"), true));
}

#[tokio::test(flavor = "multi_thread")]
async fn restore_stays_unfinished_if_the_store_loses_its_writes() {
    let source = member(alone()).await;
    source.start_child(child("k", "x", &())).await.unwrap();
    let snapshot = source.save_snapshot().await.unwrap();

    let cluster = Cluster::new();
    let target = member(cluster.member("a")).await;
    let restore = target.restore_snapshot(&snapshot, RestoreOptions::default(), |report| {
        if report.restored == 1 {
            cluster.faults().wipe();
        }
    });

    assert!(restore.await.unwrap_err().to_string().contains("lost data"));
    assert!(target.unfinished_restore().await.unwrap().is_some());
}

#[tokio::test(flavor = "multi_thread")]
async fn restore_stays_unfinished_if_the_store_loses_only_the_writes_after_its_marker() {
    let source = member(alone()).await;
    source.start_child(child("k", "x", &())).await.unwrap();
    let snapshot = source.save_snapshot().await.unwrap();

    let cluster = Cluster::new();
    let target = member(cluster.member("a")).await;
    let faults = cluster.faults();
    let restore = target.restore_snapshot(&snapshot, RestoreOptions::default(), |report| {
        if report.restored == 1 {
            // The restore cannot tell which writes a rollback has lost.
            faults.roll_back(&faults.backup());
        }
    });

    assert!(restore.await.unwrap_err().to_string().contains("lost data"));
    assert!(target.unfinished_restore().await.unwrap().is_some());
}

/// Drops a restore once it has stored its marker. It unwinds, because the rest of a restore can complete without a wait.
async fn interrupt_restore(target: &Supervisor, snapshot: &ClusterSnapshot) {
    use std::panic::{AssertUnwindSafe, resume_unwind};

    use futures_util::FutureExt as _;

    let restore = target.restore_snapshot(snapshot, RestoreOptions::default(), |report| {
        if report.restored > 0 {
            resume_unwind(Box::new(()));
        }
    });

    let cause = AssertUnwindSafe(restore).catch_unwind().await.unwrap_err();
    assert!(cause.is::<()>(), "the restore has panicked");
}

#[tokio::test]
async fn interrupted_restore_refuses_another_snapshot_and_accepts_the_file_of_its_own() {
    let source = member(alone()).await;
    source.start_child(child("k", "x", &())).await.unwrap();
    reaches(&source, 1).await;
    let first = source.save_snapshot().await.unwrap();
    source.restart_child(&id("x")).await.unwrap();
    reaches(&source, 2).await;
    let second = source.save_snapshot().await.unwrap();

    let target = member(alone()).await;
    interrupt_restore(&target, &first).await;
    for (dry_run, overwrite) in [(false, false), (true, false), (false, true)] {
        let mut options = RestoreOptions::default();
        options.dry_run = dry_run;
        options.overwrite = overwrite;

        let result = target.restore_snapshot(&second, options, |_| ()).await;
        assert_matches!(result, Err(SnapshotError::OtherSnapshot { .. }));
    }

    let file = SnapshotFile::open(Cursor::new(first.to_bytes())).unwrap();
    target.restore_snapshot_file(file, RestoreOptions::default(), |_| ()).await.unwrap();
    assert_eq!(target.unfinished_restore().await.unwrap(), None);
}

#[tokio::test(flavor = "multi_thread")]
async fn member_of_the_lost_cluster_is_refused_until_it_is_restarted() {
    let cluster = Cluster::new();
    let faults = cluster.faults();
    let old = member(cluster.member("old")).await;
    old.start_child(child("k", "x", &())).await.unwrap();
    reaches(&old, 1).await;
    let snapshot = old.save_snapshot().await.unwrap();
    old.start_child(child("k", "later", &())).await.unwrap();

    let name = "old".parse().unwrap();
    faults.set_member_outage(&name, true);
    faults.wipe();
    let new = member(cluster.member("new")).await;
    assert_eq!(restore(&new, &snapshot, false).await, [1, 0, 0]);

    faults.set_member_outage(&name, false);
    eventually("the old member is refused", || async {
        let health = format!("{:?}", old.health().await.unwrap());
        if health.contains("restart this member") { Ok(()) } else { Err(health) }
    })
    .await;
    assert_eq!(new.members().await.unwrap().len(), 1);

    let restarted = member(cluster.member("old")).await;
    assert!(restarted.lookup(&id("later")).await.unwrap().is_none());
}

/// Starts a member with `count` children, each with a state of about `bytes`.
async fn member_with_states(count: usize, bytes: usize) -> Supervisor {
    let keep = |bytes: usize, cx: ChildContext<String>| async move {
        cx.checkpoint(&"x".repeat(bytes)).await?;
        cx.ready_at("stored".to_owned());
        cx.stopping().await;
        Exit::Ok(())
    };
    let member = ready(alone().kind_fn("sized", keep)).await;

    for name in (0..count).map(|number| number.to_string()) {
        member.start_child(child("sized", &name, &bytes)).await.unwrap();
        eventually("the state is stored", || async {
            member.lookup(&id(&name)).await.unwrap().and_then(|child| child.endpoint).ok_or(())
        })
        .await;
    }
    member
}

#[tokio::test]
async fn batch_of_a_restore_is_limited_by_the_states_that_it_replaces() {
    let small = member_with_states(20, 10).await.save_snapshot().await.unwrap();

    for (existing, first_batch) in [(0, 20), (20, 16)] {
        let target = member_with_states(existing, 70_000).await;
        let mut options = RestoreOptions::default();
        options.overwrite = true;

        let mut counts = Vec::new();
        target
            .restore_snapshot(&small, options, |report| counts.push(report.restored))
            .await
            .unwrap();
        assert_eq!(counts.into_iter().find(|count| *count > 0), Some(first_batch));
    }
}
