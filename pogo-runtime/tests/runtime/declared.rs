//! Lists that members declare at start-up, and the warnings of the methods that ignore a change.

use pogo_core::{node::StartChildError, spec::ChildSpec};
use pogo_runtime::{ChildContext, Exit, StartError};
use serde_json::{Value, json};

use crate::{
    cluster::{Builder, Cluster, WITHIN, alone, child, eventually, id, ready},
    logging::wait_for_line,
};

async fn wait<A>(_args: A, cx: ChildContext) -> Exit {
    cx.stopping().await;
    Ok(())
}

fn with_kind(builder: Builder) -> Builder {
    builder.kind_fn("k", wait::<Value>)
}

fn feed(topics: [&str; 2]) -> ChildSpec {
    child("k", "news", &json!({ "topics": topics }))
}

#[tokio::test(flavor = "multi_thread")]
async fn disagreement_names_the_child_and_field_until_the_other_member_leaves() {
    let cluster = Cluster::new();
    let member = |name, topics| ready(with_kind(cluster.member(name)).declare("s", [feed(topics)]));
    let a = member("a", ["x", "y"]).await;
    a.wait_running(&id("news"), WITHIN).await.unwrap();
    let b = member("b", ["y", "x"]).await;
    let found = eventually("b disagrees", || async {
        b.disagreements().await.unwrap().pop().ok_or("no disagreement")
    })
    .await;
    assert_eq!(
        found.to_string(),
        "set s has another list on a: news differs in `args.topics`, but only in its order; use a BTreeSet or sort it"
    );
    assert_eq!(b.spec(&id("news")).await.unwrap().unwrap().args, feed(["x", "y"]).args);

    a.shutdown().await;
    eventually("the list of b takes effect", || async {
        let spec = b.spec(&id("news")).await.unwrap().unwrap();
        if spec.args == feed(["y", "x"]).args { Ok(()) } else { Err(spec) }
    })
    .await;
    assert!(b.disagreements().await.unwrap().is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn ignored_initial_child_and_ignored_revision_are_logged() {
    let cluster = Cluster::new();
    let member = |name, args: u32| {
        ready(with_kind(cluster.member(name)).children([child("k", "drifting", &args)]))
    };
    let a = member("a", 1).await;
    a.wait_running(&id("drifting"), WITHIN).await.unwrap();
    let _b = member("b", 2).await;
    wait_for_line("the child exists with another spec; to update children in a deploy").await;

    a.apply_set("rolled-back", 2, vec![feed(["x", "y"])]).await.unwrap();
    a.apply_set("rolled-back", 1, vec![feed(["y", "x"])]).await.unwrap();
    wait_for_line("set=rolled-back").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn invalid_declaration_fails_the_start() {
    let member = || alone().kind_fn("k", wait::<u32>);
    let valid = || [child("k", "x", &1)];
    let error = member().declare("s", valid()).declare("t", valid()).start().await.unwrap_err();
    assert!(matches!(error, StartError::Child { source: StartChildError::Duplicate { .. }, .. }));
    let error = member().declare("s", [child("k", "x", &"one")]).start().await.unwrap_err();
    assert!(matches!(error, StartError::Child { .. }), "{error}");
    member().declare("", valid()).start().await.unwrap_err();
}
