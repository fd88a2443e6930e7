//! Children keep running while their member rejoins (R15).

use std::sync::Arc;

use pogo_core::{
    id::{ClusterName, Incarnation, MemberName, Scope},
    membership::{Membership, MembershipError},
    node::{RequestError, Status},
};
use pogo_membership_memory::MemoryBackend;
use pogo_runtime::ChildContext;
use tokio::sync::Semaphore;

use crate::{
    altered_backend::AlteredBackend,
    cluster::{Count, Supervisor, WITHIN, child, eventually, id, ready},
    logging,
};

/// Wraps `backend`, so that each join after the first waits for a permit.
fn gated(backend: &MemoryBackend) -> Arc<AlteredBackend> {
    Arc::new(AlteredBackend { joins: Semaphore::new(1), ..AlteredBackend::new(backend.clone()) })
}

async fn incarnation(supervisor: &Supervisor) -> Option<Incarnation> {
    let members = supervisor.members().await.unwrap();
    members.into_iter().find(|member| member.is_me).map(|member| member.id.incarnation)
}

/// Starts a child, ends the session, and checks that the child survives the rejoin.
async fn run_through(backend: Arc<dyn Membership>, end_session: impl FnOnce()) {
    let runs = Count::default();
    let starts = runs.clone();
    let builder = Supervisor::builder("test").name("a").membership(backend).kind_fn(
        "idle",
        move |(): (), cx: ChildContext| {
            starts.add();
            async move {
                cx.stopping().await;
                Ok(())
            }
        },
    );
    let supervisor = ready(builder).await;
    supervisor.start_child(child("idle", "old", &())).await.unwrap();
    supervisor.wait_running(&id("old"), WITHIN).await.unwrap();
    let before = incarnation(&supervisor).await;
    end_session();
    eventually("joined again", || async {
        let now = incarnation(&supervisor).await;
        if now > before { Ok(()) } else { Err(now) }
    })
    .await;
    supervisor.start_child(child("idle", "new", &())).await.unwrap();
    supervisor.wait_running(&id("new"), WITHIN).await.unwrap();
    let old = supervisor.lookup(&id("old")).await.unwrap().expect("the child is not listed");
    assert_eq!((old.status, old.restarts, runs.now()), (Status::Running, 0, 2));
}

#[tokio::test(flavor = "multi_thread")]
async fn children_keep_running_while_their_evicted_member_rejoins() {
    let backend = MemoryBackend::isolated();
    let cluster = ClusterName::new("pogo").unwrap();
    let faults = backend.faults(&cluster, &Scope::new("test").unwrap());
    let name = MemberName::new("a").unwrap();
    run_through(Arc::new(backend), || faults.evict(&name)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn closed_event_stream_is_treated_as_an_eviction() {
    let backend = AlteredBackend::new(MemoryBackend::isolated());
    let cut = Arc::clone(&backend.cut);
    run_through(Arc::new(backend), || cut.notify_waiters()).await;
}

/// Starts a member `a` whose children count their starts and exits.
async fn counting(backend: Arc<dyn Membership>, starts: &Count, ends: &Count) -> Supervisor {
    let starts = starts.clone();
    let ends = ends.clone();
    let builder = Supervisor::builder("test").name("a").membership(backend);
    let builder = builder.kind_fn("idle", move |(): (), cx: ChildContext| {
        starts.add();
        let end = ends.on_drop();
        async move {
            cx.stopping().await;
            drop(end);
            Ok(())
        }
    });
    ready(builder).await
}

#[tokio::test(flavor = "multi_thread")]
async fn member_runs_no_children_while_another_process_has_its_name() {
    let backend = Arc::new(MemoryBackend::isolated());
    let gate = gated(&backend);
    let starts = Count::default();
    let ends = Count::default();
    let old = counting(Arc::<AlteredBackend>::clone(&gate), &starts, &ends).await;
    old.start_child(child("idle", "x", &())).await.unwrap();
    old.wait_running(&id("x"), WITHIN).await.unwrap();

    let cluster = ClusterName::new("pogo").unwrap();
    let faults = backend.faults(&cluster, &Scope::new("test").unwrap());
    faults.evict(&MemberName::new("a").unwrap());
    let new = counting(backend, &starts, &ends).await;
    new.wait_running(&id("x"), WITHIN).await.unwrap();
    assert_eq!((starts.now(), ends.now()), (2, 0), "the old member is unaware of its eviction");

    gate.joins.add_permits(10_000);
    ends.reaches(1).await;
    let refused = old.terminate_child(&id("x")).await;
    let Err(RequestError::Unavailable { source, .. }) = refused else { panic!("{refused:?}") };
    assert!(matches!(source, MembershipError::NameTaken { .. }), "{source}");
    let there = new.lookup(&id("x")).await.unwrap().expect("the child is not listed");
    assert_eq!((there.status, starts.now(), ends.now()), (Status::Running, 2, 1));

    new.shutdown().await;
    starts.reaches(3).await;
    old.wait_running(&id("x"), WITHIN).await.unwrap();
    assert_eq!((starts.now(), ends.now()), (3, 2));
}

#[tokio::test(flavor = "multi_thread")]
async fn name_conflict_is_logged_under_the_supervisor_target() {
    logging::listen();
    let backend = Arc::new(MemoryBackend::isolated());
    let gate = gated(&backend);
    let _old =
        counting(Arc::<AlteredBackend>::clone(&gate), &Count::default(), &Count::default()).await;
    let cluster = ClusterName::new("pogo").unwrap();
    let faults = backend.faults(&cluster, &Scope::new("test").unwrap());
    faults.evict(&MemberName::new("a").unwrap());
    let _new = counting(backend, &Count::default(), &Count::default()).await;
    gate.joins.add_permits(10_000);
    let told = async || logging::target_of("another member has taken this member's name");
    assert_eq!(eventually("told", told).await, "pogo::supervisor");
}
