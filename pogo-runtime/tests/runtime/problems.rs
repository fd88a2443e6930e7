//! Failures of children and their tasks are logged and counted. All tests share one log, so every
//! child has a unique id.

use std::{future::pending, time::Duration};

use pogo_core::spec::Restart;
use pogo_runtime::{Batch, Child, ChildContext, Exit};
use tokio::sync::oneshot;

use crate::{
    cluster::{Builder, Count, Supervisor, WITHIN, alone, child, id, ready},
    logging::{lines, listen, wait_for_line},
};

/// Starts a member and one child of the kind `k`.
async fn start(builder: Builder, name: &str, restart: Restart) -> Supervisor {
    let supervisor = ready(builder).await;
    supervisor.start_child(child("k", name, &()).restart(restart)).await.unwrap();
    supervisor
}

#[tokio::test]
async fn each_failure_and_the_first_quarantine_are_logged_once() {
    let runs = Count::default();
    let soon = Duration::from_millis(1);
    let started = runs.clone();
    let builder = alone().restart_delays(soon, soon).quarantine(soon, soon);
    let builder = builder.kind_fn("k", move |(): (), cx: ChildContext| {
        started.add();
        let fails = started.now() <= 6;
        async move {
            if fails {
                return Err("no route\nto host".into());
            }
            cx.stopping().await;
            Ok(())
        }
    });
    let supervisor = start(builder, "flapping", Restart::Permanent).await;
    runs.reaches(7).await;
    supervisor.shutdown().await;
    let failure = r#"a run failed child=flapping reason="failed: no route\nto host" member=a"#;
    assert_eq!(lines("a run failed child=flapping"), [failure; 6]);
    assert_eq!(lines("retried less often child=flapping").len(), 1);
}

#[tokio::test]
async fn singleton_that_keeps_returning_is_logged_once_with_a_remedy() {
    let runs = Count::default();
    let started = runs.clone();
    let soon = Duration::from_millis(1);
    let builder =
        alone().restart_delays(soon, soon).singleton("returns", move |_: ChildContext| {
            started.add();
            async {}
        });

    let supervisor = ready(builder).await;
    runs.reaches(10).await;
    supervisor.shutdown().await;

    let [line] = lines("child=returns").try_into().unwrap();
    for words in ["keeps ending", "`tokio::spawn`", "`cx.spawn`", "`Builder::isolate`"] {
        assert!(line.contains(words), "{line}");
    }
}

#[tokio::test]
async fn child_that_returns_when_it_is_stopped_is_not_logged() {
    let runs = Count::default();
    let started = runs.clone();
    let builder = alone().singleton("obeys", move |_: ChildContext| {
        started.add();
        pending::<()>()
    });

    let supervisor = ready(builder).await;
    for number in 1..=5 {
        runs.reaches(number).await;
        supervisor.restart_child(&id("obeys")).await.unwrap();
    }
    supervisor.shutdown().await;

    assert_eq!(lines("without an error").iter().find(|line| line.contains("obeys")), None);
}

#[tokio::test]
async fn start_timeout_of_a_temporary_child_is_logged() {
    struct Hanging;
    impl Child for Hanging {
        const KIND: &'static str = "k";
        type Args = ();
        type State = ();

        async fn run(&self, (): (), _cx: ChildContext) -> Exit {
            pending().await
        }
    }
    let builder = alone().start_timeout(Duration::from_millis(10)).kind(Hanging);
    let _supervisor = start(builder, "never-ready", Restart::Temporary).await;
    wait_for_line(r#"a run failed child=never-ready reason="not ready in time: a child written in Rust must call `cx.ready()`"#).await;
}

#[tokio::test]
async fn summaries_account_for_all_failures_and_lost_states() {
    let builder = alone().name("burst").kind_fn("k", |(): (), cx: ChildContext<u8>| async move {
        if cx.attempt() == 1 {
            cx.hand_over(&1)?;
            return Err("broken".into());
        }
        cx.stopping().await;
        Ok(())
    });
    let supervisor = ready(builder).await;
    let specs: Vec<_> = (0..50).map(|n| child("k", &format!("burst/{n}"), &())).collect();
    supervisor.start_children(specs.clone(), Batch::EachAlone).await;
    for spec in &specs {
        supervisor.wait_running(&spec.id, WITHIN).await.unwrap();
    }
    supervisor.shutdown().await;
    let count = |line: &str| line.split_once("children=")?.1.split(' ').next()?.parse().ok();
    let logged = lines("member=burst");
    for message in ["failed child", "state was lost child"] {
        let matching = logged.iter().filter(|line| line.contains(message));
        assert_eq!(
            matching.map(|line| count(line).unwrap_or(1_u32)).sum::<u32>(),
            50,
            "{logged:#?}"
        );
    }
}

#[tokio::test]
async fn child_and_its_tasks_run_in_a_span() {
    let builder = alone().kind_fn("k", |(): (), cx: ChildContext| async move {
        tracing::info!("from the child");
        cx.spawn(async { tracing::info!("from its task") });
        pending().await
    });
    let _supervisor = start(builder, "traced", Restart::Permanent).await;
    wait_for_line("child id=traced kind=k member=a: from the child").await;
    wait_for_line("child id=traced kind=k member=a: from its task").await;
}

#[tokio::test]
async fn panic_of_a_task_is_reported_and_the_child_keeps_running() {
    let builder = alone().kind_fn("k", |(): (), cx: ChildContext| async move {
        cx.spawn_linked(async { Ok(()) });
        cx.spawn(async { panic!("broken") });
        pending().await
    });
    let supervisor = start(builder, "unlinked", Restart::Permanent).await;
    wait_for_line(r#"a task of the child failed child=unlinked reason="panicked: broken""#).await;
    let metrics = supervisor.metrics().await.unwrap();
    assert_eq!((metrics.tasks_failed, metrics.runs_failed, metrics.runs_started), (1, 0, 1));
}

#[tokio::test(flavor = "multi_thread")]
async fn linked_task_fails_the_run_even_if_the_child_returns_first() {
    let builder = alone().kind_fn("k", |(): (), cx: ChildContext| async move {
        if cx.attempt() == 1 {
            cx.spawn_linked(async { Err("no broker".into()) });
        } else if cx.attempt() == 2 {
            let (sender, receiver) = oneshot::channel::<()>();
            cx.spawn_linked(async move {
                drop(sender);
                panic!("broken")
            });
            receiver.await.unwrap_err();
            return Ok(());
        }
        pending().await
    });
    let supervisor = start(builder, "linked", Restart::Transient).await;
    wait_for_line(r#"child=linked reason="failed: a linked task failed: no broker""#).await;
    wait_for_line(r#"child=linked reason="failed: a linked task panicked: broken""#).await;
    let metrics = supervisor.metrics().await.unwrap();
    assert_eq!((metrics.tasks_failed, metrics.runs_failed), (0, 2));
}

#[tokio::test]
async fn linked_task_does_not_interrupt_a_handover() {
    let builder = alone().kind_fn("k", |(): (), cx: ChildContext<u8>| async move {
        let state = cx.inherited()?;
        let task_cx = cx.clone();
        tracing::info!(state, "handover test");
        cx.spawn_linked(async move { Err(format!("{:?}", task_cx.stopping().await).into()) });
        cx.stopping().await;
        wait_for_line("a task of the child failed child=handing-over").await;
        Ok(cx.hand_over(&7)?)
    });
    let supervisor = start(builder, "handing-over", Restart::Permanent).await;
    supervisor.wait_running(&id("handing-over"), WITHIN).await.unwrap();
    supervisor.restart_child(&id("handing-over")).await.unwrap();
    wait_for_line("handover test state=7").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn dropped_handle_is_logged_unless_the_member_has_stopped() {
    listen();
    let start = |scope| {
        let builder = Supervisor::builder(scope).backend("memory://handles");
        ready(builder.singleton("relay", |_: ChildContext| pending::<()>()))
    };
    start("has-left").await.leave().await;
    start("has-shut-down").await.shutdown().await;
    drop(start("was-forgotten").await);

    let warnings = lines("handle was dropped").concat();
    assert!(warnings.contains("was-forgotten"), "{warnings}");
    assert!(!warnings.contains("has-left") && !warnings.contains("has-shut-down"), "{warnings}");
}
