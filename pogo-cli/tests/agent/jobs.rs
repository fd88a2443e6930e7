//! `pogo history`, `pogo trigger`, and the checks on submitted schedules.

use std::{fs, time::Duration};

use pogo::{ChildSpec, Supervisor, http::Output};
use pogo_cli::kinds::command::{AllowedPrograms, Command};
use serde_json::{Value, json};
use tokio::time::timeout;

use super::{
    command::{agent, member, shell},
    process::{Agent, wait_for},
};

/// Returns the spec of a job that in practice runs only if it is triggered.
fn job(script: &str) -> Value {
    let mut args = shell(script);
    args["schedule"] = json!("0 0 29 2 */7");
    json!({"kind": "command", "args": args})
}

fn temporary_job() -> Value {
    let mut spec = job(":");
    spec["id"] = json!("job");
    spec["restart"] = json!("temporary");
    spec
}

fn wait_for_line(agent: &Agent, line: &str) {
    wait_for(line, || agent.get("/v1/children/job/logs").body.contains(line).then_some(()));
}

#[test]
fn any_agent_triggers_a_job_and_shows_its_outcome() {
    let dir = tempfile::tempdir().unwrap();
    let worker = Agent::spawn(&mut member(dir.path(), "worker", "gossip://127.0.0.1:0?preset=lan"));
    let backend = format!("gossip://127.0.0.1:0?preset=lan&seeds={}", worker.gossip_address());
    let other = Agent::start(&["--name", "other", "--backend", &backend]);
    let mut spec = job("test -e ran && exit; touch ran; echo disk full >&2; exit 3");
    spec["args"]["dir"] = json!(dir.path());
    other.run_child("job", &spec);
    assert_eq!(other.done(&["history", "job"]), "job has not run yet\n");

    let failed = other.command(&["trigger", "job", "--wait"]);
    assert_eq!(failed.status.code(), Some(1), "{failed:?}");
    assert!(
        String::from_utf8_lossy(&failed.stdout).contains("exit status: 3\n  disk full"),
        "{failed:?}"
    );
    let is_healthy = || other.get("/v1/children/job").json()["unhealthy"].is_null();
    wait_for("the job is unhealthy", || (!is_healthy()).then_some(()));

    assert!(other.done(&["trigger", "--wait", "job"]).contains("succeeded on worker"));
    wait_for("the job is healthy", || is_healthy().then_some(()));
    assert_eq!(
        other.ask("POST", "/v1/children/job/trigger?wait=50s", None).json()["outcome"],
        "succeeded"
    );

    drop(worker);
    let history = other.done(&["history", "job"]);
    assert_eq!(history.matches("triggered").count(), 3, "{history}");
    assert!(history.ends_with("  disk full\n"), "{history}");
}

#[cfg(feature = "libp2p")]
#[test]
fn job_is_triggered_over_libp2p() {
    let dir = tempfile::tempdir().unwrap();
    let worker = Agent::spawn(&mut member(dir.path(), "worker", "libp2p://127.0.0.1:0"));
    let backend = format!("libp2p://127.0.0.1:0?bootstrap={}", super::libp2p::address(&worker));
    let other = Agent::start(&["--name", "other", "--backend", &backend]);
    other.run_child("job", &job(":"));
    assert!(other.done(&["trigger", "job", "--wait"]).contains("succeeded on worker"));
}

#[test]
fn program_that_outlasts_its_grace_is_counted_and_leaves_its_output() {
    let dir = tempfile::tempdir().unwrap();
    let agent = agent(dir.path());
    let mut spec = job("trap '' TERM; echo stubborn; exec tail -f /dev/null");
    spec["args"]["overlap"] = json!("kill");
    spec["grace"] = json!("100ms");
    agent.run_child("job", &spec);
    agent.done(&["trigger", "job"]);
    wait_for_line(&agent, "stubborn");
    assert_eq!(agent.command(&["trigger", "job", "--wait", "10ms"]).status.code(), Some(1));
    let failure = wait_for("the first run ends", || {
        agent.get("/v1/children/job/runs").json().get("last_failure").cloned()
    });
    assert_eq!(failure["output"], json!(["stubborn"]));
    let metrics = agent.get("/metrics").body;
    assert!(metrics.contains("pogo_schedule_runs_total{outcome=\"interrupted\"} 1"), "{metrics}");
}

#[test]
fn invalid_requests_are_refused_with_the_remedy() {
    let dir = tempfile::tempdir().unwrap();
    let agent = agent(dir.path());
    let mut quartz = job(":");
    quartz["args"]["schedule"] = json!("0 15 10 ? * 6L");
    let response = agent.ask("PUT", "/v1/children/job", Some(&quartz));
    assert!(response.status == 400 && response.body.contains("FRIL"), "{}", response.body);
    agent.run_child("idle", &json!({"kind": "idle"}));
    for (id, code) in [("job", "not_found"), ("idle", "not_scheduled")] {
        for (method, route) in [("GET", "runs"), ("POST", "trigger")] {
            assert_eq!(
                agent.ask(method, &format!("/v1/children/{id}/{route}"), None).json()["code"],
                code
            );
        }
    }
    assert_eq!(agent.ask("POST", "/v1/children/idle/trigger?wait=1h", None).status, 400);
    assert_eq!(agent.command(&["trigger", "--wait"]).status.code(), Some(2));
}

#[test]
fn submitted_temporary_schedule_is_permanent_and_applies_again_unchanged() {
    let dir = tempfile::tempdir().unwrap();
    let agent = agent(dir.path());
    let file = dir.path().join("job.json");
    fs::write(&file, temporary_job().to_string()).unwrap();
    assert_eq!(agent.ask("POST", "/v1/children", Some(&json!([temporary_job()]))).status, 200);
    assert!(!agent.done(&["lookup", "job", "--spec"]).contains("temporary"));
    assert!(agent.done(&["apply", file.to_str().unwrap()]).contains("1 unchanged"));
}

#[tokio::test]
async fn stored_temporary_schedule_outlives_its_member() {
    let spec: ChildSpec = serde_json::from_value(temporary_job()).unwrap();
    let join = |name| Supervisor::builder("jobs").backend("memory://temporary-schedule").name(name);
    let client = join("client").start().await.unwrap();
    client.start_child(spec.clone()).await.unwrap();
    let mut watch = client.watch(&spec.id).await.unwrap();
    for name in ["first", "second"] {
        let allowed = AllowedPrograms::try_from(vec!["/bin/sh".to_owned()]).unwrap();
        let kind = Command::new(allowed, Output::default()).unwrap();
        let worker = join(name).kind(kind).start().await.unwrap();
        while !watch
            .latest()
            .is_some_and(|it| it.member == name.parse().ok() && it.app_status.is_some())
        {
            assert!(timeout(Duration::from_secs(60), watch.changed()).await.unwrap());
        }
        worker.shutdown().await;
    }
}
