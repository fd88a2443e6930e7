//! The log tells what happens to members and their work. All tests share one log, so every member and job has a unique name.

use std::{future, io, time::Duration};

use futures_util::FutureExt;
use pogo_core::node::Listing;
use pogo_runtime::ChildContext;
use tokio::sync::watch;

use crate::{
    cluster::{Builder, Cluster, Supervisor, WITHIN, eventually, id, ready},
    logging::{lines, wait_for_line},
};

async fn idle(cx: ChildContext) {
    cx.stopping().await;
}

#[track_caller]
fn assert_once(words: &str) {
    assert_eq!(lines(words).len(), 1, "{words}: {:#?}", lines(words));
}

#[tokio::test(flavor = "multi_thread")]
async fn deploy_names_the_job_its_cause_and_its_downtime() {
    let cluster = Cluster::new();
    let member = |name| cluster.member(name).singleton("mailer", idle);
    let old = ready(member("release-1")).await;
    old.wait_running(&id("mailer"), WITHIN).await.unwrap();

    // The cordon keeps the job on the old member until that leaves.
    old.cordon(&"release-1".parse().unwrap()).await.unwrap();
    let _new = ready(member("release-2")).await;
    wait_for_line("a member joined member=release-2").await;

    old.leave().await;
    wait_for_line("a member left member=release-1").await;
    wait_for_line("took over a job job=mailer").await;

    for line in [
        "this member joined the cluster member=release-1 members=1",
        "started a job job=mailer member=release-1",
        "this member joined the cluster member=release-2 members=2",
        "a member joined member=release-2",
        "this member is leaving, and hands its work over member=release-1",
        "a member is leaving member=release-1",
        r#"handing over a job job=mailer member=release-1 to=release-2 cause="this member is leaving""#,
        r#"took over a job job=mailer member=release-2 from=release-1 cause="that member is leaving" max_downtime_ms="#,
        "this member left the cluster member=release-1",
        "a member left member=release-1",
    ] {
        assert_once(line);
    }
    assert_eq!(lines("job=mailer").len(), 3);
}

#[tokio::test(flavor = "multi_thread")]
async fn failover_of_ten_thousand_workers_takes_a_few_lines() {
    const WORKERS: usize = 10_000;

    let cluster = Cluster::new();
    let member = |name| -> Builder {
        let builder = cluster.member(name).singleton("auditor", idle);
        builder.tasks("meter", 0..WORKERS, |_: usize, cx: ChildContext| idle(cx).map(Ok))
    };
    let first = ready(member("meter-host-1")).await;
    wait_for_line("started workers kind=meter member=meter-host-1").await;
    let second = ready(member("meter-host-2")).await;
    wait_for_line("started workers kind=meter member=meter-host-2").await;

    // Once the two summaries agree, the cluster has settled.
    let moved = eventually("the workers have moved", || async {
        let moved = count_in("started workers kind=meter member=meter-host-2");
        let is_settled = moved == count_in("handed over workers kind=meter")
            && local_children(&first).await + local_children(&second).await == WORKERS + 1
            && local_children(&second).await.abs_diff(moved) <= 1;
        if is_settled { Ok(moved) } else { Err(lines("kind=meter")) }
    })
    .await;

    let holder = first.wait_running(&id("auditor"), WITHIN).await.unwrap().member.unwrap();
    let orphans = if holder.as_str() == "meter-host-1" { WORKERS - moved } else { moved };
    let earlier = lines("meter-host-").len();
    cluster.faults().set_member_outage(&holder, true);

    let summary = format!(r#"after="{holder} failed""#);
    eventually("the summary counts every worker", || async {
        if count_in(&summary) == orphans { Ok(()) } else { Err(lines("kind=meter")) }
    })
    .await;
    wait_for_line(&format!(r#"from={holder} cause="that member failed""#)).await;

    assert_once(&format!("a member failed member={holder}"));
    let failover = lines("meter-host-").split_off(earlier);
    assert!(failover.len() < 20, "{failover:#?}");
}

/// Starts a member that runs a worker of `kind` for each row that the returned sender lists.
async fn following_rows(builder: Builder, kind: &str) -> (Supervisor, watch::Sender<Vec<String>>) {
    let (sender, rows) = watch::channel(Vec::new());
    let load = move || future::ready(io::Result::Ok(rows.borrow().clone()));
    let worker = |_: String, cx: ChildContext| idle(cx);

    (ready(builder.tasks_from(kind, Duration::from_millis(20), load, worker)).await, sender)
}

#[tokio::test(flavor = "multi_thread")]
async fn failure_is_not_blamed_for_the_worker_of_a_new_row() {
    let cluster = Cluster::new();
    let (_survivor, rows) = following_rows(cluster.member("gauge-host-1"), "gauge").await;
    let _failing = ready(cluster.member("gauge-host-2")).await;
    wait_for_line("a member joined member=gauge-host-2").await;

    cluster.faults().set_member_outage(&"gauge-host-2".parse().unwrap(), true);
    wait_for_line("a member failed member=gauge-host-2").await;
    rows.send_replace(vec!["new".to_owned()]);
    wait_for_line("started workers kind=gauge").await;

    let started = lines("started workers kind=gauge");
    assert!(started.iter().all(|line| !line.contains("after=")), "{started:#?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn warning_about_an_invalid_row_says_that_the_others_apply() {
    let cluster = Cluster::new();
    let (member, rows) = following_rows(cluster.member("sensor-host"), "sensor").await;

    rows.send_replace(vec!["x".repeat(300), "valid".to_owned()]);
    wait_for_line("a row is invalid; the other workers still follow their query set=sensor").await;

    member.wait_running(&id("sensor/valid"), WITHIN).await.unwrap();
}

async fn local_children(member: &Supervisor) -> usize {
    member.which_children(Listing::Local).await.unwrap().len()
}

/// Adds up the field `count` of the lines that contain `words`.
fn count_in(words: &str) -> usize {
    let count = |line: &String| {
        let (_, rest) = line.split_once(" count=")?;
        rest.split(' ').next()?.parse::<usize>().ok()
    };
    lines(words).iter().filter_map(count).sum()
}
