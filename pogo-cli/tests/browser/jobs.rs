//! Tests that the dashboard shows a service's own jobs, and not the shards and pollers behind them.

use std::{future::pending, io, net::SocketAddr, time::Duration};

use pogo::{entity::Context, http::Settings, prelude::*, schedule::Schedule};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use tokio::{net::TcpListener, runtime::Runtime};

use super::{
    chromium::Page,
    dashboard::open_link,
    health::wait_for_text,
    process::{pogo, wait_for},
};

const MINUTE: Duration = Duration::from_secs(60);
const TENANTS: [&str; 8] =
    ["acme", "globex", "hooli", "initech", "stark", "tyrell", "umbrella", "wayne"];
/// The ids of the rows that are on the first screen, in their order.
const VISIBLE_ROWS: &str = "[...document.querySelectorAll('[data-test=row]:not([hidden])')]
    .filter(row => row.getBoundingClientRect().bottom <= innerHeight)
    .sort((a, b) => a.ariaRowIndex - b.ariaRowIndex)
    .map(row => row.dataset.id).join(' ')";

#[derive(Default, Serialize, Deserialize)]
struct Cart {
    items: u32,
}

#[pogo::entity(kind = "cart", sharded)]
impl Cart {
    fn add(&mut self) {
        self.items += 1;
    }

    fn remind(&mut self, cx: &mut Context<Self>) {
        self.items += 1;
        cx.set_alarm_at(std::time::SystemTime::now());
    }

    fn alarm(&mut self) -> Result<(), String> {
        self.items = 0;
        Err("the mail server is down".to_owned())
    }
}

/// Starts a member with all four kinds of job.
async fn start(name: &str) -> Supervisor {
    let tenants = || async { Ok::<_, io::Error>(TENANTS.map(String::from).to_vec()) };
    let builder = Supervisor::builder("shop")
        .backend("memory://jobs")
        .name(name)
        .singleton("billing", |_: ChildContext| pending::<()>())
        .tasks_from("sync", MINUTE, tenants, |_: String, _: ChildContext| pending::<()>())
        .cron("report", Schedule::new("0 3 29 2 *").unwrap(), |_| async {})
        .kind(Cart::kind());
    builder.start().await.unwrap()
}

async fn serve(member: &Supervisor) -> String {
    let app = pogo::http::router(member, Settings::default());
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}/", listener.local_addr().unwrap());

    let app = app.into_make_service_with_connect_info::<SocketAddr>();
    tokio::spawn(axum::serve(listener, app).into_future());
    url
}

fn assert_shows_no_internal_child(page: &mut Page) {
    let text = page.value("document.body.innerText").to_string();
    assert!(!text.contains("@shard") && !text.contains("sync.list"), "{text}");
}

#[test]
fn first_screen_has_the_jobs_of_a_service_and_no_shard() {
    let runtime = Runtime::new().unwrap();
    let members = ["shop-1", "shop-2", "shop-3"].map(|name| runtime.block_on(start(name)));
    let [url, ..] = members.each_ref().map(|member| runtime.block_on(serve(member)));
    let cart = |name| Cart::named(&members[0], name).unwrap();
    for name in ["ada", "bob", "eve"] {
        runtime.block_on(cart(name).add().within(MINUTE).into_future()).unwrap();
    }

    let mut page = open_link(&url, 1280);
    wait_for_text(&mut page, "[data-kind=cart] .shards", "8 of 8 shards running");
    wait_for_text(&mut page, "[data-kind=sync] .tally.running", "8");
    wait_for_text(&mut page, "#total", "10 children on 3 members");
    wait_for_text(&mut page, "[data-sharded=cart]", "%");
    wait_for_text(&mut page, "[data-id='cart/*']", "sharded: shop-");
    let workers = TENANTS.map(|tenant| format!("sync/{tenant}")).join(" ");
    page.wait(&format!("{VISIBLE_ROWS} === 'cart/* billing report {workers}'"));
    page.screenshot("jobs");
    assert_shows_no_internal_child(&mut page);

    runtime.block_on(cart("bob").remind().within(MINUTE).into_future()).unwrap();
    wait_for_text(&mut page, "#problems a[href='#/child/cart%2Fbob']", "cart/bob");
    wait_for_text(&mut page, "#problems .reason", "the mail server is down");
    wait_for_text(&mut page, "[data-kind=cart] .tally.unhealthy", "1");
    page.screenshot("jobs-unhealthy");
    assert_shows_no_internal_child(&mut page);

    let status = wait_for("the status names the entity", || {
        let output = pogo(&["status", "--json", "--http", &url]).output().unwrap();
        let status: Value = serde_json::from_slice(&output.stdout).unwrap();
        (status["problems"][0]["child"] == "cart/bob").then_some(status)
    });
    let counts = status["children"].as_object().unwrap().values();
    assert_eq!(counts.filter_map(Value::as_u64).sum::<u64>(), 10, "{status}");

    let bob = runtime.block_on(members[0].lookup(cart("bob").id())).unwrap().unwrap();
    assert!(bob.unhealthy.unwrap().contains("the mail server is down"));

    page.click("[data-test=internal]");
    wait_for_text(&mut page, "[data-id='cart@shard/0']", "cart@shard");
    page.click("[data-test=internal]");
    page.wait("!document.body.innerText.includes('@shard')");

    // A link to an internal child turns the option on.
    page.value("location.hash = '#/child/sync.list'");
    wait_for_text(&mut page, "#child-now", "running");
}
