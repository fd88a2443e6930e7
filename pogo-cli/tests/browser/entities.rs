//! Tests the kinds, the search for idle entities and an entity's page against a real member.

use std::{
    collections::BTreeMap,
    net::SocketAddr,
    sync::atomic::{AtomicBool, Ordering::SeqCst},
    time::Duration,
};

use pogo::{
    Builder, ChildId, Listing, Status, Supervisor,
    entity::{Context, Delivery},
    http::{Settings, Token},
};
use serde::{Deserialize, Serialize};
use serde_json::json;
use tokio::{net::TcpListener, runtime::Runtime};

use super::{chromium::Page, dashboard::confirm, health::wait_for_text, process::wait_for};

const MARKUP: &str = "<img src=x onerror=document.title='owned'>";
const SECRET: &str = "555-0100";

#[derive(Default, Serialize, Deserialize)]
struct Safe {
    huge: u128,
    by_number: BTreeMap<u64, i64>,
    note: String,
}

#[pogo::entity(kind = "safe")]
impl Safe {
    const IDLE_TIMEOUT: Duration = Duration::from_millis(200);

    fn store(&mut self, note: String, cx: &mut Context<Self>) {
        self.huge = u128::MAX;
        self.by_number = [(u64::MAX, i64::MIN)].into();
        self.note = note;
        cx.set_alarm_at(std::time::UNIX_EPOCH + Duration::from_hours(47_663 * 24));
    }

    fn add(&mut self, amount: u64) {
        self.huge = self.huge.saturating_add(amount.into());
    }

    fn forward(&mut self, to: &str, cx: &mut Context<Self>) {
        self.note = SECRET.to_owned();
        cx.send(Self::named(cx.supervisor(), to).unwrap().add(u64::MAX)).then(Self::settle, ());
    }

    fn settle(&mut self, result: Delivery<()>) {
        self.note = format!("delivered: {}", result.is_ok());
    }

    fn alarm(&mut self) {
        self.note.clear();
    }
}

/// Simulates a bug in the decoder of [`Meter`].
static REJECTS_NEGATIVE: AtomicBool = AtomicBool::new(false);

#[derive(Default, Serialize, Deserialize)]
#[serde(try_from = "i64")]
struct Meter(i64);

impl TryFrom<i64> for Meter {
    type Error = &'static str;

    fn try_from(reading: i64) -> Result<Self, Self::Error> {
        if reading < 0 && REJECTS_NEGATIVE.load(SeqCst) {
            Err("negative reading")
        } else {
            Ok(Self(reading))
        }
    }
}

#[pogo::entity(kind = "meter", sharded)]
impl Meter {
    const IDLE_TIMEOUT: Duration = Duration::from_millis(200);

    fn add(&mut self, amount: i64) -> i64 {
        self.0 += amount;
        self.0
    }
}

struct Service {
    member: Supervisor,
    address: SocketAddr,
    runtime: Runtime,
}

impl Service {
    fn start(scope: &str) -> Self {
        Self::start_with(Supervisor::builder(scope).kind(Safe::kind()))
    }

    fn start_with(builder: Builder) -> Self {
        let runtime = Runtime::new().unwrap();
        let (member, address) = runtime.block_on(async {
            let member = builder.backend("memory://entities?name=a").start().await.unwrap();
            let mut settings = Settings::default();
            settings.tokens.all = Token::new("full".to_owned());
            settings.tokens.read = Token::new("look".to_owned());
            let app = pogo::http::router(&member, settings);
            let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
            let address = listener.local_addr().unwrap();
            let app = app.into_make_service_with_connect_info::<SocketAddr>();
            tokio::spawn(axum::serve(listener, app).into_future());
            (member, address)
        });
        Self { member, address, runtime }
    }

    fn store(&self, name: &str, note: &str) {
        let safe = Safe::named(&self.member, name).unwrap();
        self.runtime.block_on(async { safe.store(note.to_owned()).await }).unwrap();
    }

    fn wait_until_all_are_idle(&self) {
        wait_for("all entities are idle", || {
            let children = self.runtime.block_on(self.member.which_children(Listing::Global));
            children.unwrap().iter().all(|it| it.status == Status::Idle).then_some(())
        });
    }

    fn page(&self, token: &str) -> Page {
        let mut page = Page::open(&format!("http://{}/", self.address), 1280);
        page.wait("document.querySelector('[data-test=token]')?.hidden === false");
        page.fill("[data-test=token] input", token);
        page.click("[data-test=token] button");
        page.wait("document.querySelector('[data-test=connection]').dataset.state === 'live'");
        page
    }
}

/// Returns a name with markup and a direction mark, near the limit of an id's length.
fn hostile_name() -> String {
    format!("{MARKUP}\u{202e}{}", "w".repeat(190))
}

fn id(name: &str) -> ChildId {
    format!("safe/{name}").parse().unwrap()
}

fn open(page: &mut Page, name: &str) {
    page.value(&format!("location.hash = '#/child/' + encodeURIComponent({})", json!(id(name))));
}

/// Checks that no text has become markup, reversed other text or widened the page.
fn assert_stays_text(page: &mut Page, name: &str) {
    for width in [400, 1280] {
        page.resize(width, 900);
        page.wait(&format!("document.documentElement.scrollWidth <= {width}"));
        page.screenshot(&format!("{name}-{width}"));
    }
    assert_eq!(page.value("document.querySelectorAll('img').length"), 0);
    assert_eq!(page.value("document.body.textContent.includes('\\u202e')"), false);
}

#[test]
fn overview_has_kinds_and_lists_idle_entities_only_on_request() {
    let service = Service::start("overview");
    for number in 0..20 {
        service.store(&format!("Customer-{number}"), "");
    }
    service.wait_until_all_are_idle();
    let mut page = service.page("full");
    wait_for_text(&mut page, "[data-kind=safe] .tally.idle", "20");
    wait_for_text(&mut page, "[data-test=unlisted]", "20 idle entities");
    wait_for_text(&mut page, "#total", "20 children");
    let rows = "document.querySelectorAll('[data-id]:not([hidden])').length";
    assert_eq!(page.value(rows), 0);
    let snapshot = page.value(
        "fetch('v1/events?idle_entities=false', {headers: {Authorization: 'Bearer look'}})
            .then(it => it.body.pipeThrough(new TextDecoderStream()).getReader().read())
            .then(it => it.value)",
    );
    assert!(snapshot.as_str().unwrap().contains(r#""children":[]"#), "{snapshot}");

    page.fill("[data-test=search]", "TOMER-7");
    wait_for_text(&mut page, "[data-id='safe/Customer-7']", "idle");
    assert_eq!(page.value(rows), 1);
    page.click("[data-kind=safe] button");
    page.wait("document.querySelector('#grid').ariaRowCount === '21'");

    // Only entities with recent requests are among the busiest.
    wait_for("the busiest entity and the plot are shown", || {
        service.store(&hostile_name(), "");
        let is_shown = page.value(
            "document.querySelector('.busiest').innerText.includes('<img')
                && document.querySelector('.plot.requests .curve').getAttribute('d') !== ''",
        );
        (is_shown == true).then_some(())
    });
    wait_for_text(&mut page, ".handlers td", "store");
    assert_stays_text(&mut page, "kinds");
}

#[test]
fn page_of_an_idle_entity_shows_its_exact_state_until_it_is_removed() {
    let service = Service::start("state");
    let name = hostile_name();
    service.store(&name, &format!("{MARKUP}\u{202e}\"}},[ {} the end", "x".repeat(25_000)));
    service.wait_until_all_are_idle();
    let mut page = service.page("full");
    open(&mut page, &name);
    wait_for_text(&mut page, "#child-now", "idle");
    wait_for_text(&mut page, "#child-entity dd", "2100");
    wait_for_text(&mut page, "#child-entity dd", "2 % of the limit");
    let state = "document.querySelector('#child-entity pre').textContent";
    let expected = format!(
        "{{\n  \"huge\": {},\n  \"by_number\": {{\n    \"{}\": {}\n  }},\n  \"note\": \"{MARKUP}\\u202e\\\"}},[ x",
        u128::MAX,
        u64::MAX,
        i64::MIN
    );
    assert_eq!(page.value(&format!("{state}.slice(0, {})", expected.len())), expected);
    assert_eq!(page.value(&format!("{state}.includes('the end')")), false);
    page.click("#child-entity button");
    page.wait(&format!("{state}.endsWith('the end\"\\n}}')"));
    assert_stays_text(&mut page, "state");

    service.store(&name, "changed");
    wait_for_text(&mut page, "#child-entity pre", "changed");
    service.wait_until_all_are_idle();
    wait_for_text(&mut page, "#child-now", "idle");
    confirm(&mut page, "[data-action=stop]:not([hidden])");
    wait_for_text(&mut page, "#child-gone", "not in the cluster");
    assert_eq!(page.value(state), "");
}

#[test]
fn full_access_shows_the_outbox_and_the_state_and_cancels_a_message() {
    let service = Service::start("outbox");
    let receiver = hostile_name();
    service.store(&receiver, "");
    service.runtime.block_on(async {
        service.member.pause_child(&id(&receiver)).await.unwrap();
        Safe::named(&service.member, "sender").unwrap().forward(&receiver).await.unwrap();
    });
    let mut page = service.page("full");
    open(&mut page, "sender");
    wait_for_text(&mut page, "#child-entity pre", SECRET);
    let cells =
        page.value("[...document.querySelectorAll('.outbox td')].map(it => it.textContent)");
    let target = format!("message to safe/{}", receiver.replace('\u{202e}', "\\u{202e}"));
    assert_eq!(cells, json!([target, "add", u64::MAX.to_string(), "settle", "Cancel"]));
    assert_stays_text(&mut page, "outbox");
    confirm(&mut page, ".outbox button");
    wait_for_text(&mut page, ".outbox td", "cancelled message");
    assert_eq!(page.value("document.querySelector('.outbox button').checkVisibility()"), false);
    assert_stays_text(&mut page, "cancelled");

    page.value("sessionStorage.setItem('pogo-token', 'look'); location.reload()");
    wait_for_text(&mut page, "#child-entity", "only with the full-access token");
    let html = page.value("document.documentElement.outerHTML").to_string();
    assert!(!html.contains(SECRET) && !html.contains(&u64::MAX.to_string()), "{html}");
}

#[test]
fn broken_sharded_entity_is_found_among_many_and_restarted() {
    const BROKEN: usize = 217;
    const LINK: &str = "#problems a[href='#/child/meter%2F217']";
    let service = Service::start_with(Supervisor::builder("sharded").kind(Meter::kind()));
    let add = |number: usize, amount, seconds| {
        let call = Meter::named(&service.member, number).unwrap().add(amount);
        service.runtime.block_on(call.within(Duration::from_secs(seconds)).into_future()).ok()
    };
    let failing = || service.runtime.block_on(service.member.count_sharded()).unwrap()[0].failing;

    for number in 0..300 {
        add(number, if number == BROKEN { -42 } else { 1 }, 60).unwrap();
    }
    let mut page = service.page("full");
    wait_for_text(&mut page, "[data-kind=meter] .shards", "8 of 8 shards running");
    wait_for_text(&mut page, "[data-kind=meter] .tally.idle", "300");

    // No entity is in memory, so the next call must decode the state.
    REJECTS_NEGATIVE.store(true, SeqCst);
    wait_for("the entity is failing", || {
        assert_eq!(add(BROKEN, 0, 1), None);
        (failing() == 1).then_some(())
    });
    assert_eq!(add(BROKEN + 1, 1, 60), Some(2));

    page.click(LINK);
    wait_for_text(&mut page, "#child-now", "backoff");
    wait_for_text(&mut page, "#child-entity pre", "-42");
    page.screenshot("broken-row");

    page.click("[data-action=restart]:not([hidden])");
    REJECTS_NEGATIVE.store(false, SeqCst);
    page.click("dialog[open] [data-test=confirm]");
    wait_for_text(&mut page, "#child-now", "idle");
    page.wait(&format!("!document.querySelector({})", json!(LINK)));

    assert_eq!(failing(), 0);
    assert_eq!(add(BROKEN, 0, 60), Some(-42));
}
