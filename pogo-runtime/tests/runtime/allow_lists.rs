//! Members that run only some children of a kind (R28).

use std::{collections::BTreeSet, time::Duration};

use pogo_core::node::{AllowList, PendingReason, Status};
use pogo_runtime::{Child, ChildContext, ChildError, Exit, StartError};
use serde::{Deserialize, Serialize};

use crate::cluster::{Cluster, WITHIN, alone, child, eventually, id, ready};

/// A child kind with an allow-list, which it may or may not advertise.
struct Tool {
    allowed: Vec<&'static str>,
    advertises: bool,
}

#[derive(Serialize, Deserialize)]
struct Job {
    tool: String,
}

impl Child for Tool {
    const KIND: &'static str = "tool";
    type Args = Job;
    type State = ();

    fn allow_list(&self) -> Option<AllowList> {
        self.advertises
            .then(|| AllowList::new("tool", self.allowed.iter().map(ToString::to_string)))
    }

    fn accepts(&self, job: &Job) -> Result<(), ChildError> {
        if self.allowed.contains(&&*job.tool) { Ok(()) } else { Err("no such tool here".into()) }
    }

    async fn run(&self, _job: Job, cx: ChildContext) -> Exit {
        cx.ready();
        cx.stopping().await;
        Ok(())
    }
}

fn job(name: &str, tool: &str) -> pogo_core::spec::ChildSpec {
    child("tool", name, &Job { tool: tool.to_owned() })
}

#[tokio::test(flavor = "multi_thread")]
async fn child_runs_on_a_member_whose_allow_list_matches() {
    let cluster = Cluster::new();
    let saw =
        ready(cluster.member("a").kind(Tool { allowed: vec!["saw"], advertises: true })).await;
    let axe =
        ready(cluster.member("b").kind(Tool { allowed: vec!["axe"], advertises: true })).await;
    for n in 0..12 {
        let (tool, by) = if n % 2 == 0 { ("saw", &axe) } else { ("axe", &saw) };
        let spec = job(&format!("{n}"), tool);
        by.start_child(spec.clone()).await.unwrap();
        let runs = by.wait_running(&spec.id, WITHIN).await.unwrap();
        let member = if tool == "saw" { "a" } else { "b" };
        assert_eq!(runs.member.unwrap().as_str(), member);
    }
    axe.start_child(job("x", "plane")).await.unwrap();
    let seen = axe.lookup(&id("x")).await.unwrap().unwrap().status;
    let field = "tool".to_owned();
    let value = "plane".to_owned();
    assert_eq!(seen, Status::Pending { why: PendingReason::NoMemberAllows { field, value } });
    let kinds: BTreeSet<_> =
        axe.members().await.unwrap().into_iter().flat_map(|member| member.kinds).collect();
    assert_eq!(kinds.iter().map(ToString::to_string).collect::<Vec<_>>(), ["tool"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn rejected_child_does_not_run_and_shows_the_reason() {
    let member = ready(alone().kind(Tool { allowed: vec![], advertises: false })).await;
    member.start_child(job("x", "saw")).await.unwrap();
    eventually("refused", || async {
        let seen = member.lookup(&id("x")).await.unwrap().unwrap().status;
        let why = "cannot be started: no such tool here";
        let is_refused = matches!(&seen, Status::Backoff { last } if last == why);
        if is_refused { Ok(()) } else { Err(seen) }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn invalid_restart_settings_are_rejected() {
    let second = Duration::from_secs(1);
    for (builder, name) in [
        (alone().restart_delays(Duration::ZERO, second), "restart_delays"),
        (alone().restart_delays(second * 2, second), "restart_delays"),
        (alone().quarantine(second, Duration::ZERO), "quarantine"),
        (alone().restart_intensity(5, Duration::ZERO), "restart_intensity"),
    ] {
        let refused = builder.start().await.map(drop);
        assert!(matches!(refused, Err(StartError::Setting { setting, .. }) if setting == name));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn kind_with_an_empty_list_is_offered_but_allows_nothing() {
    let member = ready(alone().kind(Tool { allowed: vec![], advertises: true })).await;
    assert!(member.me().await.unwrap().kinds.contains("tool"));
    member.start_child(job("x", "saw")).await.unwrap();
    let seen = member.lookup(&id("x")).await.unwrap().unwrap().status;
    let field = "tool".to_owned();
    let value = "saw".to_owned();
    assert_eq!(seen, Status::Pending { why: PendingReason::NoMemberAllows { field, value } });
}
