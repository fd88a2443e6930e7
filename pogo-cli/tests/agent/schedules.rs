//! Tests of scheduled commands and output capture.

use std::{
    fs,
    time::{Duration, SystemTime},
};

use pogo::schedule::History;
use serde_json::{Value, json};

use super::{
    command::{agent, member, shell},
    process::{Agent, wait_for},
};

fn lines(agent: &Agent, id: &str) -> Vec<(String, String)> {
    let answer = agent.get(&format!("/v1/children/{id}/logs"));
    if answer.status != 200 {
        return Vec::new();
    }
    let text = |value: &Value| value.as_str().unwrap().to_owned();
    answer
        .json()
        .as_array()
        .unwrap()
        .iter()
        .map(|it| (text(&it["stream"]), text(&it["text"])))
        .collect()
}

fn history(agent: &Agent) -> History {
    serde_json::from_value(agent.get("/v1/children/p/runs").json()).unwrap()
}

#[test]
fn program_output_is_readable_on_every_member_and_after_exit() {
    let dir = tempfile::tempdir().unwrap();
    let one = Agent::spawn(&mut member(dir.path(), "one", "gossip://127.0.0.1:0"));
    let backend = format!("gossip://127.0.0.1:0?seeds={}", one.gossip_address());
    let two = Agent::start(&["--name", "two", "--backend", &backend]);
    let script = "echo out; echo err >&2; printf 'a\\033b'; exit 3";
    let spec = json!({"kind": "command", "args": shell(script), "restart": "temporary"});
    assert_eq!(two.ask("PUT", "/v1/children/p", Some(&spec)).status, 200);
    let message = wait_for("the exit status is logged", || {
        let lines = lines(&one, "p");
        lines.iter().any(|(_, text)| text.contains("exit status: 3")).then_some(lines)
    });
    for line in [("stdout", "out"), ("stderr", "err"), ("stdout", "a\u{1b}b")] {
        assert!(
            message.iter().any(|(stream, text)| (stream.as_str(), text.as_str()) == line),
            "{message:?}"
        );
    }
    // The other member proxies the request to the member that runs the child.
    let spec = json!({"kind": "command", "args": shell("echo here; read x < /dev/zero")});
    two.run_child("q", &spec);
    wait_for("both members serve the output", || {
        let reported = [lines(&one, "q"), lines(&two, "q")];
        reported.iter().all(|it| it.iter().any(|(_, text)| text == "here")).then_some(())
    });
    let text = two.done(&["logs", "q"]);
    assert!(text.contains("stdout here"), "{text}");
    assert!(
        !one.done(&["logs", "p"]).contains('\u{1b}'),
        "escape sequences should not reach the terminal"
    );
    let output = two.command(&["logs", "none"]);
    assert_eq!(output.status.code(), Some(1), "{output:?}");
}

#[test]
fn program_uses_the_configured_directory_and_user() {
    let dir = tempfile::tempdir().unwrap();
    let agent = agent(dir.path());
    let mut args = shell("pwd; id -u; read x < /dev/zero");
    args["dir"] = json!("/usr");
    // Only root can switch to another user.
    let me = std::process::Command::new("id").arg("-u").output().unwrap().stdout;
    let me = String::from_utf8(me).unwrap().trim().to_owned();
    let user = if me == "0" { "65534".to_owned() } else { me };
    args["user"] = json!(user);
    agent.run_child("p", &json!({"kind": "command", "args": args}));
    wait_for("the directory and user are printed", || {
        let lines = lines(&agent, "p");
        ["/usr", &user].iter().all(|it| lines.iter().any(|(_, text)| text == it)).then_some(())
    });
    let mut args = shell("true");
    args["user"] = json!("no-such-user");
    agent.ask("PUT", "/v1/children/q", Some(&json!({"kind": "command", "args": args})));
    wait_for("the unknown user is reported", || {
        let child = agent.get("/v1/children/q").json();
        child["status"].to_string().contains("no-such-user").then_some(())
    });
}

#[test]
fn scheduled_program_runs_when_due_and_reports_its_outcome() {
    let dir = tempfile::tempdir().unwrap();
    let agent = agent(dir.path());
    let log = dir.path().join("log");
    let mut args = shell("echo $POGO_DUE >> $LOG; exit 4");
    args["env"] = json!({"LOG": log});
    args["schedule"] = json!("* * * * * *");
    agent.run_child("p", &json!({"kind": "command", "args": args}));
    let dues = wait_for("three scheduled runs", || {
        let text = fs::read_to_string(&log).unwrap_or_default();
        (text.lines().count() >= 3).then(|| text.lines().map(str::to_owned).collect::<Vec<_>>())
    });
    // Each second has one run, unless a slow run was still active.
    let runs = history(&agent).runs;
    let is_overlap = |due: &SystemTime| {
        runs.iter().any(|run| {
            run.reason.as_deref() == Some("the previous run is still active")
                && (run.due..=run.last_due.unwrap_or(run.due)).contains(due)
        })
    };
    let dues: Vec<_> = dues.iter().map(|due| humantime::parse_rfc3339(due).unwrap()).collect();
    let seconds = std::iter::successors(Some(dues[0]), |due| Some(*due + Duration::from_secs(1)));
    let expected: Vec<_> = seconds.filter(|due| !is_overlap(due)).take(dues.len()).collect();
    assert_eq!(dues, expected, "{runs:?}");
    let child = agent.get("/v1/children/p").json();
    assert_eq!(child["status"]["state"], "running", "a failed program should stay scheduled");
    let last = wait_for("the outcome is published", || {
        let finding = agent.get("/v1/children/p").json()["finding"].clone();
        finding["last"]["outcome"].as_str().map(str::to_owned)
    });
    assert!(last.contains("exit status: 4"), "{last}");
    let page = agent.get("/metrics").body;
    assert!(page.contains("pogo_schedule_runs_total{outcome=\"failed\"}"), "{page}");
    wait_for("the table shows the failure", || {
        agent
            .done(&["children"])
            .contains("unhealthy: the last run failed: exit status: 4")
            .then_some(())
    });
}

#[test]
fn slow_scheduled_run_times_out_and_overlapping_runs_are_skipped() {
    let dir = tempfile::tempdir().unwrap();
    let agent = agent(dir.path());
    let mut args = shell("echo begin; read x < /dev/zero");
    args["schedule"] = json!("* * * * * *");
    args["time_limit"] = json!("2500ms");
    agent.run_child("p", &json!({"kind": "command", "args": args}));
    wait_for("the run times out", || {
        lines(&agent, "p")
            .iter()
            .any(|(_, text)| text.contains("took longer than 2500ms"))
            .then_some(())
    });
    wait_for("two runs are skipped", || {
        let page = agent.get("/metrics").body;
        let skipped = page
            .lines()
            .find_map(|line| line.strip_prefix("pogo_schedule_runs_total{outcome=\"skipped\"} "))?;
        (skipped.parse::<u64>().unwrap() >= 2).then_some(())
    });
    let runs = wait_for("the timeout is stored", || {
        let history = history(&agent);
        history.last_failure.and(Some(history.runs))
    });
    let ended = runs.iter().filter(|run| run.outcome.is_final());
    assert!(ended.rev().is_sorted_by_key(|run| run.due), "{runs:?}");
}

#[test]
fn drain_lists_the_scheduled_run_that_it_interrupts() {
    let dir = tempfile::tempdir().unwrap();
    let agent = agent(dir.path());
    let mut args = shell("echo begin; exec tail -f /dev/null");
    args["schedule"] = json!("* * * * * *");
    agent.run_child("p", &json!({"kind": "command", "args": args}));
    wait_for("the run has begun", || {
        lines(&agent, "p").into_iter().find(|(_, text)| text == "begin")
    });
    let child = agent.get("/v1/children/p").json();
    let output =
        agent.command(&["drain", child["member"].as_str().unwrap(), "--within", "100ms", "--json"]);
    let result: Value = serde_json::from_slice(&output.stdout).unwrap();
    assert_eq!((&result["interrupted"], output.status.code()), (&json!(["p"]), Some(3)));
}
