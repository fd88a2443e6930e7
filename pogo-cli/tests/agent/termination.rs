//! Tests that every way in which Pogo ends a process is reported.

use serde_json::{Value, json};

use super::{
    command::shell,
    health_checks::{submit, wait_for_text},
    process::wait_for,
    reload::{ALLOW_SHELL, Member},
};

const STUBBORN: &str = "trap '' TERM; echo armed; sleep 600";

fn start(grace: &str, args: &Value) -> Member {
    let member = Member::start("a", "memory://x", ALLOW_SHELL, &[]);
    submit(&member.agent, "p", &json!({"kind": "command", "grace": grace, "args": args}));
    member
}

fn assert_reported(member: &Member, text: &str) {
    wait_for_text(&member.agent, "p/logs", text);
    let explanation = member.agent.done(&["explain", "p"]);
    assert!(explanation.contains(text), "{explanation}");
    wait_for("the log line", || member.log().contains(text).then_some(()));
}

#[test]
fn requested_stop_is_reported_and_warns_only_of_an_unplanned_kill() {
    for (grace, script, text, warns) in [
        ("1s", STUBBORN, "SIGKILL (paused): it was still running when its grace period", true),
        ("0s", STUBBORN, "SIGKILL (paused): the spec has no grace period", false),
        ("20s", "echo armed; exec sleep 600", "stopped on request (paused)", false),
    ] {
        let member = start(grace, &shell(script));
        wait_for_text(&member.agent, "p/logs", "armed");
        member.agent.done(&["pause", "p", "--wait"]);
        assert_reported(&member, text);
        assert_eq!(member.agent.done(&["logs", "p"]).contains("warning"), warns, "{text}");
    }
}

#[test]
fn kill_after_a_failed_health_check_or_a_time_limit_is_reported() {
    let mut unhealthy = shell(STUBBORN);
    let mut late = shell(STUBBORN);
    unhealthy["health"] = json!({"program": "/bin/sh", "args": ["-c", "false"], "interval": "200ms", "start_period": "200ms"});
    late["schedule"] = json!("* * * * * *");
    late["time_limit"] = json!("500ms");
    for args in [unhealthy, late] {
        assert_reported(&start("500ms", &args), "still running when its grace period ended");
    }
}

#[test]
fn program_that_does_not_stay_in_the_foreground_is_reported() {
    assert_reported(&start("1s", &shell("sleep 600 &")), "must stay in the foreground");
    assert_reported(&start("1s", &shell("trap '' TERM; sleep 600 &")), "killed the processes");
    let member = start("1s", &shell("true"));
    assert_reported(&member, "ended: exit status: 0");
    assert!(!member.log().contains("foreground"));
}

#[test]
fn explain_covers_each_replica_of_a_group() {
    let agent = super::process::Agent::alone();
    for id in ["w-0", "w-1"] {
        agent.run_child(id, &json!({"kind": "idle", "labels": {"pogo.replica-of": "w"}}));
    }
    assert_eq!(agent.done_json(&["explain", "w"])[1]["child"]["id"], "w-1");
    assert_eq!(agent.done_json(&["explain", "w-1"])["child"]["id"], "w-1");
}
