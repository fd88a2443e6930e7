//! The tests call the router in memory.

use std::future::pending;

use axum::{body::to_bytes, http::Request};
use hyper::service::Service;
use hyper_util::service::TowerToHyperService;
use pogo_entity::{Context, Delivery, EffectId, Reply};
use pogo_membership_memory::MemoryBackend;
use pogo_runtime::MemoryOnly;
use serde_json::{Value, json};

use super::*;

mod pogo {
    pub(super) use pogo_entity as entity;
}

#[derive(Default, Serialize, Deserialize)]
struct Wallet(u64);

#[pogo_macros::entity(kind = "wallet", no_repeat)]
impl Wallet {
    pub(crate) fn deposit(&mut self, coins: u64, cents: u64) -> u64 {
        self.0 += coins * cents;
        self.0
    }

    pub(crate) fn withdraw(&mut self, cents: u64) -> Result<(), u64> {
        self.0 = self.0.checked_sub(cents).ok_or(self.0)?;
        Ok(())
    }

    pub(crate) fn balance(&self) -> u64 {
        self.0
    }

    pub(crate) fn crash(&mut self) {
        panic!("a secret");
    }

    pub(crate) async fn hang(&mut self) {
        pending::<()>().await;
    }

    pub(crate) fn top_up(&mut self, cx: &mut Context<Self>) {
        cx.effect(Self::charge, ()).then(Self::charged, ());
        charge_again(cx);
    }

    async fn charge((): &(), (): (), _id: EffectId) -> Result<u64, String> {
        pending().await
    }

    pub(crate) fn charged(&mut self, cents: u64) {
        self.0 += cents;
    }

    pub(crate) fn refund(&mut self, result: Delivery<()>) {
        self.0 += u64::from(result.is_err());
    }

    pub(crate) fn charged_again(&mut self, fee: u8, cents: Cents) {
        self.0 += cents - u64::from(fee);
    }

    pub(crate) async fn charged_pair(
        &mut self,
        pair: (u8, Cents),
        _cx: &mut Context<Self>,
    ) -> Reply<()> {
        self.0 += pair.1;
        pending().await
    }

    pub(crate) fn sent(&mut self, result: Sent) {
        self.refund(result);
    }

    pub(crate) async fn sent_pair(&mut self, pair: (u8, Sent), _cx: &mut Context<Self>) {
        self.refund(pair.1);
        pending::<()>().await;
    }

    pub(crate) fn tip(&mut self, cents: u8) {
        self.0 += u64::from(cents);
    }

    fn reset(&mut self) {
        self.0 = 0;
    }
}

type Cents = u64;
type Sent = Delivery<()>;

/// Names result handlers where the attribute cannot see them.
fn charge_again(cx: &mut Context<Wallet>) {
    cx.effect(Wallet::charge, ()).then(Wallet::charged_again, 1);
    cx.effect(Wallet::charge, ()).then(Wallet::charged_pair, 1);
}

const JSON: (&str, &str) = ("content-type", "application/json");

struct App {
    member: Supervisor<MemoryOnly>,
    router: Router,
}

impl App {
    async fn start() -> Self {
        let builder = Supervisor::builder("bank").membership(Arc::new(MemoryBackend::isolated()));
        let member = builder.kind(Wallet::kind()).start().await.unwrap();
        member.ready().await.unwrap();

        let wallets = EntityRoutes::<Wallet>::new(
            &member,
            &["deposit", "withdraw", "balance", "crash", "hang"],
        );
        let router =
            Router::new().nest("/{version}", wallets.unwrap().body_limit(100).into_router());
        Self { member, router }
    }

    async fn send(
        &self,
        method: &str,
        path: &str,
        headers: &[(&str, &str)],
        body: &str,
    ) -> (u16, Value) {
        let request = Request::builder().method(method).uri(format!("/v1/{path}"));
        let request = headers
            .iter()
            .fold(request, |request, (name, value)| request.header(*name, value.as_bytes()));
        let request = request.body(Body::from(body.to_owned())).unwrap();

        let Ok(response) = TowerToHyperService::new(self.router.clone()).call(request).await;
        let status = response.status().as_u16();
        let body = to_bytes(response.into_body(), usize::MAX).await.unwrap();
        (status, serde_json::from_slice(&body).unwrap())
    }

    async fn post(&self, path: &str, body: &str) -> (u16, Value) {
        self.send("POST", path, &[JSON], body).await
    }
}

#[tokio::test]
async fn write_creates_the_entity_and_its_key_applies_it_once() {
    let app = App::start().await;
    let deposit = |body| app.send("POST", "a%2Fb/deposit", &[JSON, ("Idempotency-Key", "k")], body);

    assert_eq!(deposit("[2,5]").await, (200, json!(10)));
    assert_eq!(deposit(" [2, 5]\n").await, (200, json!(10)));
    assert_eq!(deposit("[3,5]").await.0, 409);

    assert_eq!(Wallet::named(&app.member, "a/b").unwrap().deposit(2, 5).key("k").await, Ok(10));
    assert_eq!(app.send("GET", "a%2Fb/balance", &[], "").await, (200, json!(10)));
}

#[tokio::test]
async fn key_is_the_same_with_and_without_quotes() {
    let app = App::start().await;
    let deposit = async |key, body| {
        app.send("POST", "ada/deposit", &[JSON, ("Idempotency-Key", key)], body).await
    };

    for (first, second, balance) in [("a", r#""a""#, 1), (r#""b""#, "b", 2)] {
        assert_eq!(deposit(first, "[1,1]").await, (200, json!(balance)));
        assert_eq!(deposit(second, "[1,1]").await, (200, json!(balance)));
        assert_eq!(deposit(second, "[2,1]").await.0, 409);
    }
    assert_eq!(deposit(r#"""b"""#, "[1,1]").await, (200, json!(3)));
}

/// A call from Rust stores and looks up its key as the routes of release 0.7.0 do.
#[tokio::test]
async fn retry_with_the_same_spelling_is_recognized_across_releases() {
    let app = App::start().await;
    let wallet = Wallet::named(&app.member, "ada").unwrap();
    let deposit = async |key| {
        app.send("POST", "ada/deposit", &[JSON, ("Idempotency-Key", key)], "[1,1]").await
    };

    for (key, balance) in [("a", 1), (r#""a""#, 2)] {
        assert_eq!(wallet.deposit(1, 1).key(key).await, Ok(balance));
        assert_eq!(deposit(key).await, (200, json!(balance)));
    }
    for (key, balance) in [("b", 3), (r#""c""#, 4)] {
        assert_eq!(deposit(key).await, (200, json!(balance)));
        assert_eq!(wallet.deposit(1, 1).key(key).await, Ok(balance));
    }
}

#[tokio::test]
async fn each_outcome_has_its_own_status() {
    let app = App::start().await;
    let (status, body) = app.post("ada/balance", "").await;
    assert_eq!((status, &body["code"]), (404, &json!("missing")));

    let (status, body) = app.post("ada/withdraw", "1").await;
    assert_eq!((status, &body["rejected"]), (422, &json!(0)));

    let (status, body) = app.post("ada/crash", "").await;
    assert_eq!(
        (status, &body["cause"], &body["retryable"]),
        (503, &json!("panicked"), &json!(false))
    );
    assert!(!body.to_string().contains("secret"), "{body}");

    let (status, body) = app.post("ada/hang", "").await;
    assert_eq!((status, &body["code"]), (504, &json!("unknown_outcome")));
}

#[tokio::test]
async fn invalid_request_changes_nothing() {
    let app = App::start().await;
    let key = |value| ("Idempotency-Key", value);

    assert_eq!(app.post("ada/top_up", "").await.1["code"], "unknown_handler");
    assert_eq!(app.post("ada/deposit", "[1,").await.1["code"], "bad_json");
    assert_eq!(app.post("ada/deposit", "[1,-1]").await.0, 400);
    assert_eq!(app.post("ada/deposit", &format!("{:101}", "[1,1]")).await.0, 413);
    assert_eq!(app.post("a%0A/deposit", "[1,1]").await.0, 400);
    assert_eq!(app.send("GET", "ada/deposit", &[JSON], "[1,1]").await.0, 405);
    assert_eq!(app.send("POST", "ada/deposit", &[], "[1,1]").await.0, 415);
    for headers in [&[JSON, key("")][..], &[JSON, key("ü")], &[JSON, key("a"), key("b")]] {
        assert_eq!(app.send("POST", "ada/deposit", headers, "[1,1]").await.0, 400, "{headers:?}");
    }

    assert_eq!(app.post("ada/balance", "").await.0, 404);
}

#[tokio::test]
async fn result_handlers_and_private_methods_cannot_be_offered() {
    let app = App::start().await;
    let result_handlers =
        ["charged", "charged_again", "charged_pair", "refund", "sent", "sent_pair"];
    for name in result_handlers.into_iter().chain(["reset", "charge", "misspelt"]) {
        let error = EntityRoutes::<Wallet>::new(&app.member, &["top_up", "tip", name]).unwrap_err();
        assert!(
            error.to_string().starts_with(&format!("cannot offer the handler {name:?}")),
            "{error}"
        );
    }
}
