//! Releases that change or remove a job, and lists that lose their rows.

use std::{
    assert_matches,
    future::{self, pending},
    io,
    time::Duration,
};

use pogo_core::{id::Kind, node::Listing};
use pogo_runtime::{ChildContext, Exit, RetireError, internal};
use tokio::sync::watch;

use crate::{
    cluster::{Builder, Cluster, Supervisor, WITHIN, alone, eventually, id, ready},
    logging::{lines, wait_for_line},
};

const INTERVAL: Duration = Duration::from_millis(20);

/// A worker whose status is the number of its earlier runs.
async fn worker(_row: u16, cx: ChildContext<u8>) -> Exit {
    let runs = cx.inherited()?.unwrap_or(0);
    cx.checkpoint(&(runs + 1)).await?;
    cx.set_status(&runs)?;
    cx.stopping().await;
    Ok(())
}

fn with_rows(builder: Builder, count: u16) -> Builder {
    let load = move || future::ready(io::Result::Ok((0..count).collect()));
    builder.tasks_from("feed", INTERVAL, load, worker)
}

fn kind(name: &str) -> Kind {
    name.parse().unwrap()
}

/// Waits until `count` workers have published their status, and returns those.
async fn statuses(member: &Supervisor, count: usize) -> Vec<String> {
    eventually("the workers run", || async {
        let children = member.which_children(Listing::Global).await.unwrap();
        let found: Vec<_> = children
            .iter()
            .filter_map(|it| Some(it.app_status.as_ref()?.as_json().to_owned()))
            .collect();
        if found.len() == count { Ok(found) } else { Err(children) }
    })
    .await
}

/// Waits until the member has exactly one notice for each of `texts`.
async fn has_notices(member: &Supervisor, texts: &[&str]) {
    eventually("the notices appear", || async {
        let notices = internal::inspect(member, internal::job_notices).await.unwrap();
        let are_equal = notices.len() == texts.len()
            && notices.iter().zip(texts).all(|(notice, text)| notice.contains(text));
        if are_equal { Ok(()) } else { Err(notices) }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn list_that_loses_all_its_rows_is_logged_and_has_a_notice_on_every_member() {
    let cluster = Cluster::new();
    let (table, rows) = watch::channel(Vec::new());
    let load = move || future::ready(io::Result::Ok(rows.borrow().clone()));
    let _poller = ready(cluster.member("a").tasks_from("emptied", INTERVAL, load, worker)).await;
    let observer = ready(cluster.member("b")).await;

    table.send_replace(vec![1, 2, 3]);
    statuses(&observer, 3).await;
    table.send_replace(vec![1, 2]);
    statuses(&observer, 2).await;
    has_notices(&observer, &[]).await;

    table.send_replace(Vec::new());
    wait_for_line("set=emptied stopped=2").await;
    has_notices(&observer, &["set emptied: its query no longer returns any rows"]).await;

    table.send_replace(vec![1]);
    has_notices(&observer, &[]).await;
    assert_eq!(lines("set=emptied stopped=").len(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn list_that_never_had_rows_has_no_notice() {
    let (counter, mut queries) = watch::channel(0);
    let load = move || {
        counter.send_modify(|count| *count += 1);
        future::ready(io::Result::Ok(Vec::new()))
    };
    let member = ready(alone().tasks_from("unused", INTERVAL, load, worker)).await;

    queries.wait_for(|count| *count > 2).await.unwrap();
    assert_eq!(internal::inspect(&member, internal::job_notices).await.unwrap(), [""; 0]);
    assert_eq!(lines("set=unused stopped="), [""; 0]);
}

#[tokio::test(flavor = "multi_thread")]
async fn removed_job_is_retired_with_its_poller_its_paused_workers_and_their_state() {
    let cluster = Cluster::new();
    let member = |name| cluster.member(name).singleton("relay", |_: ChildContext| pending::<()>());
    let old = ready(with_rows(member("old"), 300)).await;
    statuses(&old, 300).await;
    old.pause_child(&id("feed/1")).await.unwrap();

    let new = ready(member("new")).await;
    let refusal = new.retire_kind(&kind("feed"), Some(301), drop).await;
    assert_matches!(refusal, Err(RetireError::InUse { .. }));
    has_notices(&new, &[]).await;

    old.shutdown().await;
    has_notices(&new, &["`pogo retire feed --confirm 301`"]).await;
    for confirmed in [None, Some(300)] {
        let refusal = new.retire_kind(&kind("feed"), confirmed, drop).await;
        assert!(matches!(refusal, Err(RetireError::UnconfirmedChildren { children: 301, .. })));
    }

    let mut deleted = 0;
    new.retire_kind(&kind("feed"), Some(301), |count| deleted = count).await.unwrap();
    let left = new.which_children(Listing::Global).await.unwrap();
    assert_eq!((deleted, left.len(), left[0].id.as_str()), (301, 1, "relay"));
    has_notices(&new, &[]).await;

    let restored = ready(with_rows(member("restored"), 2)).await;
    assert_eq!(statuses(&restored, 2).await, ["0", "0"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn kind_is_not_retired_while_a_member_polls_its_list() {
    let load = || future::ready(io::Result::Ok(vec![1_u16]));
    let member = ready(alone().declare_from("feed", INTERVAL, load)).await;
    eventually("the worker exists", || async {
        member.lookup(&id("feed/1")).await.unwrap().ok_or("no child")
    })
    .await;

    let refusal = member.retire_kind(&kind("feed"), Some(2), drop).await.unwrap_err();
    assert!(refusal.to_string().contains(r#"runs the kind "feed.list""#), "{refusal}");
    has_notices(&member, &[]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn poller_of_a_list_that_has_become_fixed_is_retired_without_its_workers() {
    let cluster = Cluster::new();
    let old = ready(with_rows(cluster.member("old"), 1)).await;
    old.wait_running(&id("feed.list"), WITHIN).await.unwrap();
    let new = ready(cluster.member("new").tasks("feed", [0], worker)).await;
    old.shutdown().await;

    has_notices(&new, &["`pogo retire feed.list --confirm 1`"]).await;
    new.retire_kind(&kind("feed.list"), Some(1), drop).await.unwrap();
    statuses(&new, 1).await;
    has_notices(&new, &[]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn poller_applies_nothing_while_a_member_declares_a_fixed_list() {
    let cluster = Cluster::new();
    let old = ready(cluster.member("old").tasks("feed", [0, 1], worker)).await;
    statuses(&old, 2).await;

    let (counter, mut queries) = watch::channel(0);
    let load = move || {
        counter.send_modify(|count| *count += 1);
        future::ready(io::Result::Ok(vec![0, 1, 2]))
    };
    let new = ready(cluster.member("new").tasks_from("feed", INTERVAL, load, worker)).await;
    queries.wait_for(|count| *count > 2).await.unwrap();

    assert_eq!(new.lookup(&id("feed/2")).await.unwrap(), None);
    assert_eq!(new.ending(&id("feed/2")).await.unwrap(), None);
    assert_eq!(new.lookup(&id("feed.list")).await.unwrap().unwrap().unhealthy, None);
    for member in [&old, &new] {
        has_notices(member, &["set feed follows the fixed list of old"]).await;
    }

    old.shutdown().await;
    statuses(&new, 3).await;
    has_notices(&new, &[]).await;

    let _rolled_back = ready(cluster.member("old").tasks("feed", [0, 1], worker)).await;
    new.wait_gone(&id("feed/2"), WITHIN).await.unwrap();
}
