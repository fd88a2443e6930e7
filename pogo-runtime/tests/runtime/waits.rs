//! A member says why work does not happen, and reports a child as missing only if it knows that.

use std::time::Duration;

use pogo_core::{
    node::Status,
    spec::{ChildSpec, Shutdown},
};
use pogo_runtime::{
    CallError, Callable, Child, ChildContext, Exit, LookupError, WaitError, internal,
};

use crate::{
    cluster::{Cluster, WITHIN, alone, child, eventually, id, ready},
    logging::wait_for_line,
};

const SHORT: Duration = Duration::from_millis(600);

struct Note;

impl Child for Note {
    const KIND: &'static str = "note";
    type Args = ();
    type State = u8;

    async fn run(&self, (): (), cx: ChildContext<u8>) -> Exit {
        cx.stop_when_idle(Duration::ZERO);
        cx.ready();
        while let Some(((), reply)) = cx.next_request::<Self>().await {
            cx.checkpoint(&1).await?;
            reply.send(());
        }
        Ok(())
    }
}

impl Callable for Note {
    type Request = ();
    type Reply = ();
}

#[tokio::test(flavor = "multi_thread")]
async fn member_without_its_backend_does_not_say_not_found() {
    let cluster = Cluster::new();
    let a = ready(cluster.member("a").kind(Note)).await;
    let b = ready(cluster.member("b").weight(0)).await;
    let note = id("note/x");
    assert!(matches!(
        b.child_ref::<Note>(note.clone()).call(&()).await,
        Err(CallError::NotFound { .. })
    ));
    assert_eq!(b.lookup(&note).await, Ok(None));

    cluster.faults().set_member_outage(&"b".parse().unwrap(), true);
    a.start_child(ChildSpec::new::<Note>("x", &()).unwrap()).await.unwrap();
    let error = b.child_ref::<Note>(note.clone()).call(&()).within(SHORT).await.unwrap_err();
    assert!(matches!(error, CallError::Waiting { .. }) && error.is_retryable(), "{error}");
    assert!(matches!(b.wait_gone(&note, SHORT).await, Err(WaitError::Unlisted { .. })));
    assert!(matches!(b.lookup(&note).await, Err(LookupError::Unavailable { .. })));
    assert!(matches!(b.explain(&note).await, Err(LookupError::Unavailable { .. })));
}

#[tokio::test(flavor = "multi_thread")]
async fn pending_child_explains_itself_to_callers_and_in_the_log() {
    let a = ready(alone().kind(Note)).await;
    let spec = ChildSpec::new::<Note>("far", &()).unwrap().require("planet", "mars");
    let error =
        a.on_demand_with::<Note>(spec).unwrap().call(&()).within(SHORT * 3).await.unwrap_err();
    assert!(error.to_string().contains("no live member has planet=mars"), "{error}");
    wait_for_line("no live member has planet=mars").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn child_of_a_disputed_list_says_that_it_waits_for_agreement() {
    let cluster = Cluster::new();
    let note = |name| ChildSpec::new::<Note>(name, &()).unwrap();
    let old = ready(cluster.member("old").kind(Note).declare("notes", [note("a")])).await;
    old.child_ref::<Note>(id("note/a")).call(&()).within(WITHIN).await.unwrap();
    let new =
        ready(cluster.member("new").kind(Note).declare("notes", [note("a"), note("b")])).await;
    let call = new.child_ref::<Note>(id("note/b")).call(&()).within(SHORT).await.unwrap_err();
    assert_eq!(new.lookup(&id("note/b")).await, Ok(None));
    let wait = new.wait_running(&id("note/b"), SHORT).await.unwrap_err();
    for error in [call.to_string(), wait.to_string()] {
        assert!(
            error.contains("waits for all members to agree") && error.contains("on old"),
            "{error}"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn call_waits_for_a_declared_child_while_its_list_is_being_written() {
    // The other children run nowhere. They only delay the write of the last one.
    let note = |name: String| ChildSpec::new::<Note>(name, &()).unwrap();
    let others = (0..3_000).map(|number| note(number.to_string()).require("planet", "mars"));
    let list: Vec<_> = others.chain([note("last".to_owned())]).collect();

    // The call meets the write in about half of the starts.
    for _ in 0..8 {
        let a = alone().kind(Note).declare("notes", list.clone()).start().await.unwrap();
        a.child_ref::<Note>(id("note/last")).call(&()).within(WITHIN).await.unwrap();
        a.shutdown().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn lost_state_of_an_idle_child_is_reported_before_any_call() {
    let cluster = Cluster::new();
    let writer = ready(cluster.member("writer").kind(Note)).await;
    let other = ready(cluster.member("other").weight(0)).await;
    writer.on_demand::<Note>("lost", &()).unwrap().call(&()).within(WITHIN).await.unwrap();
    let lookup = || async { internal::lookup_child(&other, &id("note/lost")).await.unwrap() };
    eventually("idle", || async {
        lookup().await.filter(|it| it.status == Status::Idle).ok_or(())
    })
    .await;
    writer.shutdown().await;
    cluster.faults().wipe();
    let reason =
        eventually("unhealthy", || async { lookup().await.and_then(|it| it.unhealthy).ok_or(()) })
            .await;
    assert!(reason.contains("lost its checkpoint"), "{reason}");
    wait_for_line("first=note/lost").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn drain_lists_the_children_that_it_aborts() {
    let a = ready(alone().kind_fn("deaf", |(): (), _: ChildContext| std::future::pending())).await;
    for (name, shutdown) in
        [("slow", Shutdown::Grace(SHORT / 10)), ("immediate", Shutdown::Immediate)]
    {
        a.start_child(child("deaf", name, &()).shutdown(shutdown)).await.unwrap();
        a.wait_running(&id(name), WITHIN).await.unwrap();
    }
    assert_eq!(a.leave().within(WITHIN).await.unwrap().aborted, [id("slow")]);
}
