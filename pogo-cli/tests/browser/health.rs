//! Tests of how the dashboard shows problems, replicas, scheduled runs and paused children.

use std::{fs, iter::once, net::TcpListener, path::Path};

use pogo_conformance::free_address;
use serde_json::{Value, json};

use super::{
    chromium::Page,
    dashboard::{confirm, page},
    process::{Agent, pogo, wait_for},
};

fn agent(dir: &Path) -> Agent {
    let config = dir.join("pogo.toml");
    fs::write(&config, "[command]\nallow = [\"/bin/sh\"]\n").unwrap();
    let mut command = pogo(&["agent", "--json", "--http", "127.0.0.1:0", "--name", "a"]);
    command.args(["--backend", "memory://x", "--config"]).arg(config);
    Agent::spawn(command.env("POGO_LOG", "warn"))
}

/// Returns the spec of a job that is due only on leap days.
fn job(script: &str) -> Value {
    let args = json!({"program": "/bin/sh", "args": ["-c", script], "schedule": "0 3 29 2 *"});
    json!({"kind": "command", "args": args})
}

fn start_all(agent: &Agent, specs: impl Iterator<Item = Value>) {
    assert_eq!(agent.ask("POST", "/v1/children", Some(&specs.collect())).status, 200);
}

pub(crate) fn wait_for_text(page: &mut Page, selector: &str, text: &str) {
    let selector = json!(selector);
    let text = json!(text);
    page.wait(&format!(
        "[...document.querySelectorAll({selector})]
            .some(it => it.checkVisibility() && it.innerText.includes({text}))"
    ));
}

/// Waits until the list of children begins with the space-separated `ids`.
fn wait_for_rows(page: &mut Page, ids: &str) {
    page.wait(&format!(
        "[...document.querySelectorAll('.row:not([hidden])')]
            .sort((a, b) => a.ariaRowIndex - b.ariaRowIndex)
            .map(it => it.dataset.id + ' ').join('').startsWith('{ids} ')"
    ));
}

#[test]
fn failed_job_and_down_service_are_on_the_first_screen_of_desktop_and_phone() {
    let dir = tempfile::tempdir().unwrap();
    let agent = agent(dir.path());
    let address = free_address().unwrap();
    start_all(&agent, (0..200).map(|n| json!({"id": format!("a/{n}"), "kind": "idle"})));
    let args = json!({"name": "db", "tcp": address.to_string(), "interval": "300ms"});
    agent.run_child("database", &json!({"kind": "service_monitor", "args": args}));
    agent.run_child("backup", &job("exit 3"));
    wait_for("the job has published its schedule", || {
        agent.get("/v1/children/backup").json()["finding"].is_object().then_some(())
    });
    assert_eq!(agent.ask("POST", "/v1/children/backup/trigger", None).status, 200);

    let mut page = page(&agent, 1280);
    for (width, height) in [(1280, 720), (360, 640)] {
        page.resize(width, height);
        wait_for_text(&mut page, "#problems li", "exit status: 3");
        wait_for_text(&mut page, "#problems li", "refused");
        wait_for_rows(&mut page, "backup database a/0");
        page.screenshot(&format!("problems-{width}"));
        let entries = page.value(&format!(
            "[...document.querySelectorAll('#problems li')].map(entry => {{
                const box = entry.getBoundingClientRect();
                const colour = getComputedStyle(entry.querySelector('.sign')).backgroundColor;
                const [red, green] = colour.match(/\\d+/g);
                return {{
                    id: entry.querySelector('a').innerText,
                    on_screen: box.bottom + scrollY <= {height} && box.right <= {width},
                    in_full: [...entry.children].every(it => it.scrollWidth <= it.clientWidth),
                    red: red > 2 * green,
                }};
            }})"
        ));
        let shown = |id| json!({"id": id, "on_screen": true, "in_full": true, "red": true});
        assert_eq!(entries, json!([shown("backup"), shown("database")]), "at {width} px");
    }

    let _service = TcpListener::bind(address).unwrap();
    agent.done(&["stop", "backup", "--delete-state"]);
    page.wait("document.querySelector('#problems').hidden");
}

#[test]
fn job_is_triggered_paused_and_resumed_and_its_runs_are_listed() {
    let dir = tempfile::tempdir().unwrap();
    let agent = agent(dir.path());
    let fixed = dir.path().join("fixed");
    let script = format!("echo '<img src=x> disk full'; test -e {}", fixed.display());
    agent.run_child("backup", &job(&script));
    let mut page = page(&agent, 1280);
    page.value("location.hash = '#/child/backup'");
    wait_for_text(&mut page, "#child-runs", "No runs yet");
    confirm(&mut page, "[data-action=trigger]");
    wait_for_text(&mut page, "#child-problem", "exit status: 1");
    wait_for_text(&mut page, "#child-runs pre", "<img src=x> disk full");
    wait_for_text(&mut page, "#child-facts", "Last outcome");
    assert_eq!(page.value("document.querySelector('#child-facts').innerText.includes('{')"), false);
    page.screenshot("runs");

    confirm(&mut page, "[data-action=pause]");
    wait_for_text(&mut page, "#child-now", "paused");
    page.wait("document.querySelector('#problems').hidden");
    page.wait("document.querySelector('[data-action=trigger]').hidden");
    confirm(&mut page, "[data-action=resume]:not([hidden])");
    wait_for_text(&mut page, "#child-now", "unhealthy");

    fs::write(fixed, "").unwrap();
    confirm(&mut page, "[data-action=trigger]:not([hidden])");
    wait_for_text(&mut page, "#child-runs li:nth-child(1)", "succeeded");
    wait_for_text(&mut page, "#child-runs li:nth-child(2)", "failed");
    page.wait("document.querySelector('#child-problem').hidden");
}

#[test]
fn replicas_share_one_row_and_one_problem() {
    let agent = Agent::alone();
    let replica =
        |n| json!({"id": format!("web-{n}"), "kind": "idle", "labels": {"pogo.replica-of": "web"}});
    agent.run_child("api", &json!({"kind": "idle"}));
    agent.run_child("web-0", &json!({"kind": "idle", "labels": {"pogo.replica-of": "web"}}));
    // The other replicas have no member to run on.
    agent.done(&["cordon", "solo"]);
    start_all(&agent, [2, 10].into_iter().map(replica));
    let mut page = page(&agent, 1280);
    wait_for_text(&mut page, "#problems li:only-child", "and 1 other replica");
    wait_for_rows(&mut page, "web api");
    wait_for_text(&mut page, "[data-id=web]", "1 of 3 replicas running");
    page.click("[data-id=web]:not([hidden])");
    wait_for_rows(&mut page, "web web-2 web-10 web-0 api");
    agent.done(&["uncordon", "solo"]);
    wait_for_rows(&mut page, "api web web-0 web-2 web-10");
    page.fill("[data-test=search]", "web-2");
    wait_for_rows(&mut page, "web-2");
}

#[test]
fn half_finished_deploy_is_marked_until_the_specs_agree() {
    let agent = Agent::alone();
    let replica =
        |n| json!({"id": format!("web-{n}"), "kind": "idle", "labels": {"pogo.replica-of": "web"}});
    start_all(&agent, (0..2).map(replica));
    agent.done(&["replace", "web-0", "--grace", "7s"]);
    let mut page = page(&agent, 1280);
    wait_for_text(&mut page, "[data-id=web]", "deploy unfinished: 2 different specs");
    page.click("[data-id=web]:not([hidden])");
    wait_for_text(&mut page, "[data-id=web-1]", "spec 2 of 2");
    page.screenshot("half-finished");
    agent.done(&["replace", "web-1", "--grace", "7s"]);
    page.wait("!document.querySelector('.rows').innerText.includes('spec')");
}

#[test]
fn failed_one_off_job_precedes_many_pending_children_and_can_be_dismissed() {
    let dir = tempfile::tempdir().unwrap();
    let agent = agent(dir.path());
    let mut page = page(&agent, 1280);
    let pending = |id: String, zone: u32| json!({"id": id, "kind": "idle", "placement": {"require": {"zone": zone.to_string()}}});
    start_all(&agent, (10..25).map(|n| pending(format!("a/{n}"), n)));
    // These have the same problem as `a/24`, and share its entry.
    start_all(&agent, (0..3).map(|n| pending(format!("b/{n}"), 24)));
    let args = json!({"program": "/bin/sh", "args": ["-c", "echo disk full; exit 3"]});
    start_all(
        &agent,
        once(json!({"id": "migrate", "kind": "command", "restart": "temporary", "args": args})),
    );
    wait_for_text(&mut page, "#problems li:first-child", "exit status: 3");
    wait_for_text(&mut page, "#problems .many", "16");
    page.wait("document.querySelectorAll('#problems li').length === 10");
    page.screenshot("one-off");
    page.click("#problems button:not([hidden])");
    wait_for_text(&mut page, "#problems li:nth-child(16)", "a/24");
    wait_for_text(&mut page, "#problems li:nth-child(16)", "and 3 other children");
    page.wait("!document.querySelector('#problems button').checkVisibility()");

    page.click("#problems a");
    wait_for_text(&mut page, "#child-problem", "exit status: 3");
    wait_for_text(&mut page, "#child-log", "disk full");
    page.screenshot("one-off-page");
    confirm(&mut page, "[data-action=dismiss]:not([hidden])");
    wait_for_text(&mut page, "#child-gone", "not in the cluster");
}

#[test]
fn burst_of_output_shows_its_end_and_the_number_of_skipped_lines() {
    let dir = tempfile::tempdir().unwrap();
    let agent = agent(dir.path());
    let go = dir.path().join("go");
    let script = format!(
        "echo waiting; until test -e {}; do sleep 0.1; done; seq 3000; exec sleep 600",
        go.display()
    );
    agent.run_child(
        "loud",
        &json!({"kind": "command", "args": {"program": "/bin/sh", "args": ["-c", script]}}),
    );
    let mut page = page(&agent, 1280);
    page.value("location.hash = '#/child/loud'");
    wait_for_text(&mut page, "#child-log", "waiting");
    fs::write(go, "").unwrap();
    // The page keeps 500 lines. The first two were "started" and "waiting".
    wait_for_text(&mut page, "#child-log-skipped", "2,502 earlier lines skipped");
    wait_for_text(&mut page, "#child-log > :last-child", "3000");
    page.screenshot("burst");
}

#[test]
fn service_that_is_down_or_half_deployed_needs_attention() {
    let agent = Agent::alone();
    let spec = |id, args| json!({"id": id, "kind": "idle", "args": args, "labels": {"pogo.replica-of": "web"}});
    let change = |id| json!({"previous": spec(id, 1), "applied": spec(id, 2)});
    let deploy = json!({"finished": true, "changes": {"w0": change("w0"), "w1": change("w1")}});
    agent.done(&["cordon", "solo"]);
    start_all(&agent, [spec("w0", 2), spec("w1", 1)].into_iter());
    assert_eq!(agent.ask("POST", "/v1/deploys", Some(&deploy)).status, 200);
    let mut page = page(&agent, 1280);
    wait_for_text(&mut page, "#problems li", "no replica is ready");
    wait_for_text(&mut page, "#problems li", "left unfinished");
    page.click("[data-id=web]:not([hidden])");
    wait_for_text(&mut page, "[data-id=w0]", "spec 1 of 2, new");
    page.screenshot("service-down");
    agent.done(&["uncordon", "solo"]);
    agent.done(&["replace", "w1", "--args", "2"]);
    page.wait("document.querySelector('#problems').hidden");
}
