//! Tests the dashboard's display and actions against a real cluster.

use serde_json::{Value, json};

use super::{
    chromium::Page,
    process::{Agent, pogo, wait_for},
};

/// Opens the link that `pogo dashboard` prints for `address`.
pub(crate) fn open_link(address: &str, width: u32) -> Page {
    let output = pogo(&["dashboard", "--http", address]).output().unwrap();
    assert!(output.status.success(), "{output:?}");
    Page::open(String::from_utf8_lossy(&output.stdout).trim(), width)
}

pub(crate) fn page(agent: &Agent, width: u32) -> Page {
    let mut page = open_link(&agent.address, width);
    page.wait("document.querySelector('[data-test=connection]')?.dataset.state === 'live'");
    page
}

fn two_agents() -> (Agent, Agent) {
    let one = Agent::start(&["--name", "one", "--backend", "gossip://127.0.0.1:0"]);
    let backend = format!("gossip://127.0.0.1:0?seeds={}", one.gossip_address());
    let two = Agent::start(&["--name", "two", "--backend", &backend]);
    wait_for("both see each other", || {
        (one.get("/v1/members").json().as_array().unwrap().len() == 2).then_some(())
    });
    (one, two)
}

pub(crate) fn confirm(page: &mut Page, button: &str) {
    page.click(button);
    page.click("dialog[open] [data-test=confirm]");
}

#[test]
fn stop_restart_and_cordon_buttons_take_effect() {
    let (one, mut two) = two_agents();
    for number in 0..6 {
        one.run_child(&format!("job%2F{number}"), &json!({"kind": "idle"}));
    }
    let mut page = page(&one, 1280);
    page.wait("document.querySelectorAll('[data-id]:not([hidden])').length >= 6");
    page.screenshot("overview");

    page.fill("[data-test=search]", "job/3");
    page.wait("document.querySelectorAll('[data-id]:not([hidden])').length === 1");
    page.value("location.hash = '#/child/job%2F3'");
    let starts = || {
        let history = one.get("/v1/children/job%2F3/history").json();
        history["transitions"]
            .as_array()
            .unwrap()
            .iter()
            .filter(|it| it["state"] == "running")
            .count()
    };
    let before = starts();
    confirm(&mut page, "[data-action=restart]");
    wait_for("the child has restarted", || (starts() > before).then_some(()));
    page.screenshot("child");
    confirm(&mut page, "[data-action=stop]");
    wait_for("the child is gone", || (one.get("/v1/children/job%2F3").status == 404).then_some(()));

    page.value("location.hash = '#/'");
    confirm(&mut page, "[data-member=two] [data-action=cordon]");
    let is_cordoned = || {
        let members = one.get("/v1/members").json();
        members
            .as_array()
            .unwrap()
            .iter()
            .any(|it| it["id"]["name"] == "two" && it["cordoned"] == true)
    };
    wait_for("two is cordoned", || is_cordoned().then_some(()));

    page.wait("document.querySelector('[data-member=two]')?.innerText.includes('cordoned')");
    two.kill();
    page.wait("document.body.innerText.includes('failed')");
    page.wait("document.querySelector('#problems').innerText.includes('Member two')");
    wait_for("all children run on the other", || {
        let children = one.children();
        let on_one = |it: &(String, Option<String>, String)| {
            it.1.as_deref() == Some("one") && it.2 == "running"
        };
        (children.len() == 5 && children.iter().all(on_one)).then_some(())
    });
}

#[test]
fn member_shows_the_cost_of_its_children() {
    let agent = Agent::alone();
    agent.run_child("large", &json!({"kind": "idle", "cost": 40}));
    agent.run_child("small", &json!({"kind": "idle"}));

    let mut page = page(&agent, 1280);
    page.wait("document.querySelector('[data-member]')?.innerText.includes('children · cost 41')");
    page.screenshot("costs");
}

#[test]
fn user_text_is_not_rendered_as_html() {
    let agent = Agent::alone();
    let evil = "<img src=x onerror=document.title='owned'>";
    let spec = json!([{"id": evil, "kind": "idle", "labels": {"a": evil}}]);
    assert_eq!(agent.ask("POST", "/v1/children", Some(&spec)).status, 200);
    let mut page = page(&agent, 1280);
    page.wait(&format!("document.body.textContent.includes({})", json!(evil)));
    page.value(&format!("location.hash = '#/child/' + encodeURIComponent({})", json!(evil)));
    page.wait("document.querySelector('[data-action=stop]')");
    assert_eq!(page.value("document.querySelectorAll('img').length"), 0);
    assert_ne!(page.value("document.title"), "owned");
}

#[test]
fn page_fits_a_phone_and_controls_have_accessible_names() {
    let agent = Agent::alone();
    agent.run_child("a", &json!({"kind": "idle"}));
    let mut page = page(&agent, 400);
    page.wait("document.querySelectorAll('[data-id]:not([hidden])').length === 1");
    page.screenshot("telephone");
    let wide =
        page.value("document.documentElement.scrollWidth - document.documentElement.clientWidth");
    assert_eq!(wide, 0, "the page should not overflow horizontally");
    let nameless = page.value(
        "[...document.querySelectorAll('button, input, select, canvas')]
            .filter(it => it.checkVisibility())
            .filter(it => !(it.textContent.trim() || it.getAttribute('aria-label') || it.title
                || it.labels?.length || it.getAttribute('aria-labelledby')))
            .map(it => it.outerHTML)",
    );
    assert_eq!(nameless, json!([]), "every control should have an accessible name");
}

#[test]
fn token_of_a_link_leaves_the_address_bar() {
    let agent = Agent::alone();
    let mut page = page(&agent, 1280);
    assert_eq!(page.value("location.href"), format!("http://{}/", agent.address));
}

#[test]
fn page_asks_for_a_token_and_hides_buttons_from_read_only_users() {
    let dir = tempfile::tempdir().unwrap();
    let file = |name: &str, text: &str| {
        let path = dir.path().join(name);
        std::fs::write(&path, text).unwrap();
        path.to_str().unwrap().to_owned()
    };
    let all = file("all", "s3cret");
    let read = file("read", "look");
    let tokens = ["--http-token-file", &all, "--http-read-token-file", &read];
    let agent =
        Agent::start(&[&["--backend", "memory://x", "--name", "solo"], &tokens[..]].concat());
    let mut page = Page::open(&format!("http://{}/", agent.address), 1280);
    page.wait("document.querySelector('[data-test=token]')?.hidden === false");
    page.fill("[data-test=token] input", "look");
    page.click("[data-test=token] button");
    page.wait("document.querySelector('[data-test=connection]')?.dataset.state === 'live'");
    let buttons =
        "[...document.querySelectorAll('[data-action]')].filter(it => it.checkVisibility())";
    assert_eq!(page.value(&format!("{buttons}.length")), Value::from(0));
}
