//! `Builder::singleton`, `tasks_from`, `declare_from` and `configure`. The simulator tests polled lists under faults.

use std::{
    fmt,
    future::{self, pending},
    io,
    time::Duration,
};

use pogo_core::{
    node::Listing,
    spec::{ChildSpec, Exclusivity, Shutdown, limits},
};
use pogo_runtime::{CallError, Callable, Child, ChildContext, Exit};
use serde::{Deserialize, Serialize};
use tokio::{sync::watch, task::yield_now, time::timeout};

use crate::cluster::{Builder, Cluster, Count, Supervisor, WITHIN, alone, eventually, id, ready};

const INTERVAL: Duration = Duration::from_millis(20);

fn long_grace(spec: ChildSpec) -> ChildSpec {
    spec.shutdown(Shutdown::Grace(100 * WITHIN))
}

async fn one_row() -> io::Result<Vec<u8>> {
    Ok(vec![1])
}

async fn endless_loop(starts: Count) -> ! {
    starts.add();
    loop {
        pending::<()>().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn loops_that_ignore_their_context_move_without_using_the_grace_period() {
    let cluster = Cluster::new();
    let starts = Count::default();
    let member = |name| {
        let relays = starts.clone();
        let workers = starts.clone();
        cluster
            .member(name)
            .singleton("relay", move |_: ChildContext| endless_loop(relays.clone()))
            .tasks_from("feed", INTERVAL, one_row, move |_, _: ChildContext| {
                endless_loop(workers.clone())
            })
            .configure("relay", long_grace)
            .configure("feed", long_grace)
    };
    let old = ready(member("old")).await;
    starts.reaches(2).await;

    let _new = ready(member("new")).await;
    timeout(WITHIN, old.shutdown()).await.unwrap();
    starts.reaches(4).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn function_that_observes_stops_or_has_state_gets_its_grace_period() {
    /// Finishes some time after the stop request, which it learns of from its supervisor.
    async fn finish<S>(cx: ChildContext<S>, finished: Count) -> Exit {
        let mut watch = cx.supervisor()?.watch(cx.id()).await?;
        finished.add();
        while watch.changed().await
            && watch.latest().is_some_and(|it| it.status.name() != "stopping")
        {}
        yield_now().await;
        finished.add();
        Ok(())
    }

    let steps = Count::default();
    let [first, second, third] = [(); 3].map(|()| steps.clone());
    let builder = alone()
        .singleton("stateful", move |cx: ChildContext<u8>| finish(cx, first.clone()))
        .singleton("waiting", move |cx: ChildContext| {
            let steps = second.clone();
            async move {
                timeout(INTERVAL, cx.stopping()).await.unwrap_err();
                finish(cx, steps).await
            }
        })
        .singleton("busy", move |cx: ChildContext| {
            let steps = third.clone();
            async move {
                let _guard = cx.busy().await;
                finish(cx, steps).await
            }
        });
    let member = ready(builder).await;
    steps.reaches(3).await;

    for name in ["stateful", "waiting", "busy"] {
        member.terminate_child(&id(name)).await.unwrap();
    }
    steps.reaches(6).await;
}

async fn show(cx: ChildContext) -> Exit {
    cx.set_status(&(cx.token().is_some(), cx.spec().placement.spread()))?;
    cx.stopping().await;
    Ok(())
}

/// Waits until exactly these children of the member have published a status.
async fn shows(member: &Supervisor, expected: &[(&str, &str)]) {
    eventually("the children show their status", || async {
        let children = member.which_children(Listing::Global).await.unwrap();
        let shown = children
            .iter()
            .filter_map(|it| Some((it.id.as_str(), it.app_status.as_ref()?.as_json())));
        if shown.eq(expected.iter().copied()) { Ok(()) } else { Err(children) }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn settings_apply_only_to_their_own_job() {
    let builder = alone()
        .configure("feed", |it| it.exclusivity(Exclusivity::Singleton))
        .singleton("relay", show)
        .tasks("shard", [1], |_: u8, cx| show(cx))
        .tasks_from("feed", INTERVAL, one_row, |_, cx| show(cx))
        .configure("feed", |it| it.spread("a"))
        .configure("shard", |it| it.exclusivity(Exclusivity::Available).spread("b"));

    let expected =
        [("feed/1", r#"[true,"a"]"#), ("relay", "[true,null]"), ("shard/1", r#"[false,"b"]"#)];
    shows(&ready(builder).await, &expected).await;
}

#[tokio::test]
async fn invalid_job_fails_the_start() {
    async fn fails(builder: Builder, expected: &str) {
        let error = builder.start().await.unwrap_err().to_string();
        assert!(error.contains(expected), "{error}");
    }

    let relay = |name| alone().singleton(name, |_: ChildContext| pending::<()>());
    let feeds = |interval| alone().declare_from("feed", interval, one_row);
    fails(relay(""), "kind is empty").await;
    fails(relay("relay").configure("realy", long_grace), r#"names the kind "realy""#).await;
    fails(relay("relay").configure("relay", |it| it.shutdown(Shutdown::Unbounded)), "unbounded")
        .await;
    fails(feeds(Duration::ZERO), "must not be zero").await;
    fails(feeds(INTERVAL).declare("feed", []), "both a fixed and a polled list").await;
    fails(feeds(INTERVAL).declare_from("feed", INTERVAL, one_row), "registered twice").await;

    let unbounded = || feeds(INTERVAL).configure("feed", |it| it.shutdown(Shutdown::Unbounded));
    fails(unbounded().exclusivity(Exclusivity::Singleton), "unbounded").await;
    fails(feeds(INTERVAL).configure("feed", |it| it.spread("")), r#""feed" invalid settings"#)
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn settings_can_depend_on_the_row() {
    let by_row = |spec: ChildSpec| {
        let row: u8 = spec.args.decode().unwrap();
        spec.spread(format!("group-{row}"))
    };
    let builder = alone().tasks_from("feed", INTERVAL, one_row, |_, cx| show(cx));

    let member = ready(builder.configure("feed", by_row)).await;
    shows(&member, &[("feed/1", r#"[true,"group-1"]"#)]).await;
}

#[derive(Clone, Serialize, Deserialize)]
struct Row {
    key: String,
    url: String,
}

impl fmt::Display for Row {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.key)
    }
}

/// Its state, status and reply are the URLs of all its runs.
struct Feed;

impl Callable for Feed {
    type Request = ();
    type Reply = String;
}

impl Child for Feed {
    const KIND: &'static str = "feed";
    type Args = Row;
    type State = String;

    async fn run(&self, args: Row, cx: ChildContext<String>) -> Exit {
        let urls = cx.inherited()?.unwrap_or_default() + &args.url;
        cx.checkpoint(&urls).await?;
        cx.ready();
        cx.set_status(&urls)?;
        while let Some(((), reply)) = cx.next_request::<Self>().await {
            reply.send(urls.clone());
        }
        Ok(())
    }
}

/// Returns a member, and a function that replaces the rows of its query.
async fn following_rows() -> (Supervisor, impl Fn(&[(&str, &str)])) {
    let (table, rows) = watch::channel(Vec::new());
    let load = move || future::ready(io::Result::Ok(rows.borrow().clone()));
    let member = ready(alone().kind(Feed).declare_from(Feed::KIND, INTERVAL, load)).await;

    let set_rows = move |rows: &[(&str, &str)]| {
        table.send_replace(
            rows.iter().map(|&(key, url)| Row { key: key.into(), url: url.into() }).collect(),
        );
    };
    (member, set_rows)
}

#[tokio::test(flavor = "multi_thread")]
async fn worker_keeps_its_state_if_its_row_changes_or_returns() {
    let (member, set_rows) = following_rows().await;
    let worker = member.named::<Feed>("a").unwrap();
    set_rows(&[("a", "x"), ("b", "x")]);
    shows(&member, &[("feed/a", r#""x""#), ("feed/b", r#""x""#)]).await;

    set_rows(&[("b", "x"), ("a", "y")]);
    shows(&member, &[("feed/a", r#""xy""#), ("feed/b", r#""x""#)]).await;

    set_rows(&[]);
    member.wait_gone(worker.id(), WITHIN).await.unwrap();
    assert!(matches!(worker.call(&()).await, Err(CallError::NotFound { .. })));

    set_rows(&[("a", "z")]);
    shows(&member, &[("feed/a", r#""xyz""#)]).await;
    assert_eq!(worker.call(&()).await.unwrap(), "xyz");
}

#[tokio::test(flavor = "multi_thread")]
async fn invalid_row_is_reported_and_affects_no_worker() {
    let large = "x".repeat(limits::ARGS_BYTES);
    for (rows, reason) in [
        ([("a", "y"), ("a", "z")], "a different row has the same key"),
        ([("a", "x"), ("\n", "x")], "control character"),
        ([("a", &large), ("a", &large)], "bytes as JSON"),
    ] {
        let (member, set_rows) = following_rows().await;
        set_rows(&[("a", "x"), ("old", "x")]);
        shows(&member, &[("feed/a", r#""x""#), ("feed/old", r#""x""#)]).await;

        set_rows(&[rows[0], rows[1], ("new", "x")]);
        eventually(reason, || async {
            let problem = member.lookup(&id("feed.list")).await.unwrap().unwrap().unhealthy;
            if problem.as_ref().is_some_and(|it| it.contains(reason)) {
                Ok(())
            } else {
                Err(problem)
            }
        })
        .await;
        shows(&member, &[("feed/a", r#""x""#), ("feed/new", r#""x""#)]).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn unchanged_list_writes_nothing_even_in_a_new_run_of_the_poller() {
    let cluster = Cluster::new();
    let queries = Count::default();
    let counted = queries.clone();
    let load = move || {
        counted.add();
        assert!(counted.now() != 10, "this restarts the poller");
        future::ready(io::Result::Ok(if counted.now() % 2 == 0 { vec![1, 2] } else { vec![2, 1] }))
    };
    let worker = |_: u8, _: ChildContext| pending::<()>();
    let _member = ready(cluster.member("a").tasks_from("feed", INTERVAL, load, worker)).await;
    let records = || format!("{:?}", cluster.faults().backup());

    queries.reaches(2).await;
    let before = records();
    queries.reaches(20).await;

    assert!(before.contains("feed/2"), "{before}");
    assert_eq!(records(), before);
}
