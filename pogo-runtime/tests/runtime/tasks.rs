//! `Builder::tasks`, which registers a function and declares its children from a list.

use std::{collections::BTreeMap, fmt};

use pogo_core::{
    node::{Listing, Status},
    spec::limits,
};
use pogo_runtime::{ChildContext, Exit};
use serde::Serialize;

use crate::cluster::{Builder, Cluster, Supervisor, alone, eventually, ready};

/// Publishes its argument as its status.
async fn show<A: Serialize>(arg: A, cx: ChildContext) -> Exit {
    cx.set_status(&arg)?;
    cx.stopping().await;
    Ok(())
}

/// Waits until exactly these children exist, and each runs with its JSON argument.
async fn runs(member: &Supervisor, expected: &[(&str, &str)]) {
    eventually("the listed tasks run", || async {
        let children = member.which_children(Listing::Global).await.unwrap();
        let shown = children.iter().map(|it| {
            let arg = it.app_status.as_ref().filter(|_| it.status == Status::Running);
            (it.id.as_str(), arg.map_or("", |it| it.as_json()))
        });
        if shown.eq(expected.iter().copied()) { Ok(()) } else { Err(children) }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn each_element_becomes_a_child_with_that_argument() {
    let builder = alone()
        .tasks("monitor", ["billing", "search", "login"], |service: String, cx: ChildContext| {
            show(service, cx)
        })
        .tasks("shard", 0..2, show::<u8>);
    let expected = [
        ("monitor/billing", r#""billing""#),
        ("monitor/login", r#""login""#),
        ("monitor/search", r#""search""#),
        ("shard/0", "0"),
        ("shard/1", "1"),
    ];
    runs(&ready(builder).await, &expected).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn deploy_of_an_empty_list_stops_the_tasks() {
    let cluster = Cluster::new();
    let old = ready(cluster.member("old").tasks("shard", 0..1, show::<u8>)).await;
    runs(&old, &[("shard/0", "0")]).await;
    let new = ready(cluster.member("new").tasks("shard", Vec::<u8>::new(), show::<u8>)).await;
    runs(&new, &[("shard/0", "0")]).await;
    old.leave().await.unwrap();
    runs(&new, &[]).await;
}

/// JSON cannot represent a map with such keys.
#[derive(Serialize)]
struct NotJson(BTreeMap<(u8, u8), u8>);

impl fmt::Display for NotJson {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("grid")
    }
}

#[tokio::test]
async fn invalid_list_fails_the_start_and_names_the_element() {
    async fn fails(builder: Builder, expected: &str) {
        let error = builder.start().await.unwrap_err().to_string();
        assert!(error.contains(expected), "{error}");
    }
    let text = show::<String>;
    let mismatch =
        r#""k/1": invalid args for kind "k": invalid type: integer `1`, expected a string"#;
    fails(alone().tasks("k", [1], text), mismatch).await;
    fails(alone().tasks("k", ["a", "b", "a"], text), r#""k/a" appears twice"#).await;
    let control = r#"task "k/a\n": child id has a control character"#;
    fails(alone().tasks("k", ["a\n"], text).tasks("valid", ["a"], text), control).await;
    fails(alone().tasks("k", ["x".repeat(limits::ID_BYTES)], text), "child id has 258 bytes").await;
    fails(alone().tasks("k", [NotJson([((0, 0), 0)].into())], text), r#""k/grid": "#).await;
    fails(alone().tasks("", ["a"], text), "kind is empty").await;
    fails(alone().tasks("k", ["a"], text).tasks("k", ["b"], text), "registered twice").await;
}
