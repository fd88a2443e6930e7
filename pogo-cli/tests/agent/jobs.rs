//! `pogo history`, `pogo trigger`, and the checks on submitted schedules.

use serde_json::{Value, json};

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

fn wait_for_line(agent: &Agent, line: &str) {
    wait_for(line, || agent.get("/v1/children/job/logs").body.contains(line).then_some(()));
}

#[test]
fn any_agent_triggers_a_job_and_shows_its_outcome() {
    let dir = tempfile::tempdir().unwrap();
    let worker = Agent::spawn(&mut member(dir.path(), "worker", "gossip://127.0.0.1:0"));
    let backend = format!("gossip://127.0.0.1:0?seeds={}", worker.gossip_address());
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

#[test]
fn program_that_outlasts_its_grace_is_counted_and_leaves_its_output() {
    let dir = tempfile::tempdir().unwrap();
    let agent = agent(dir.path());
    let mut spec = job("trap '' TERM; echo stubborn; exec tail -f /dev/null");
    (spec["args"]["overlap"], spec["grace"]) = (json!("kill"), json!("100ms"));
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
    let (mut temporary, mut quartz) = (job(":"), job(":"));
    temporary["restart"] = json!("temporary");
    quartz["args"]["schedule"] = json!("0 15 10 ? * 6L");
    for (spec, remedy) in [(temporary, "remove `restart`"), (quartz, "FRIL")] {
        let response = agent.ask("PUT", "/v1/children/job", Some(&spec));
        assert!(response.status == 400 && response.body.contains(remedy), "{}", response.body);
    }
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
