//! Tests of `pogo state --items`, `--drop` and `--retry`.

use std::future::pending;

use pogo::entity::{Context, Delivery, EffectId};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::{
    embedded::{Service, member},
    process::wait_for,
};

#[derive(Default, Serialize, Deserialize)]
struct Shop(i64);

#[pogo::entity(kind = "shop")]
impl Shop {
    fn add(&mut self, cents: i64) {
        self.0 += cents;
    }

    fn pay(&mut self, cx: &mut Context<Self>) {
        self.0 -= 5;
        cx.send(Self::named(cx.supervisor(), "b").unwrap().add(5)).then(Self::settle, 5);
        for _ in 0..2 {
            cx.effect(Self::mail, (format!("\u{202e}{}", "x".repeat(100)), u128::MAX));
        }
    }

    fn withdraw(&mut self, cents: i64) -> Result<(), String> {
        if cents > self.0 {
            return Err("overdrawn".into());
        }
        self.0 -= cents;
        Ok(())
    }

    fn charge(&mut self, cx: &mut Context<Self>) {
        cx.send(Self::named(cx.supervisor(), "b").unwrap().withdraw(5));
    }

    fn settle(&mut self, cents: i64, result: Delivery<()>) {
        self.0 += result.map_or(cents, |()| 0);
    }

    async fn mail((): &(), _: (String, u128), _: EffectId) -> std::io::Result<()> {
        pending().await
    }
}

#[test]
fn effects_are_dropped_and_a_cancelled_transfer_is_refunded() {
    let service = Service::start(member("items", "a").kind(Shop::kind()));
    let [a, b] = ["a", "b"].map(|it| Shop::named(&service.member, it).unwrap());
    service.runtime.block_on(b.add(0).into_future()).unwrap();
    service.expect(0, &["pause", "shop/b", "--wait", "20s"]);
    service.runtime.block_on(a.pay().into_future()).unwrap();
    let state = |code, args: &[&str]| service.expect(code, &[&["state", "shop/a"], args].concat());
    assert!(state(0, &[]).contains("--items"));
    let table = state(0, &["--items"]);
    assert!(table.contains("message to shop/b") && !table.contains('\u{202e}'), "{table}");
    let items: Value = state(0, &["--items", "--json"]).parse().unwrap();
    let [message, first, second] = [0, 1, 2].map(|it| items[it]["id"].as_str().unwrap());

    let text = state(0, &["--drop", first]);
    assert!(text.contains(&u128::MAX.to_string()) && !text.contains('\u{202e}'), "{text}");
    assert!(state(1, &["--drop", first]).contains("has no item"));
    for invalid in [&["--drop", ""][..], &["--drop", ".."], &["--drop", second, "--bare"]] {
        state(2, invalid);
    }
    service.expect(1, &["state", "shop/a ", "--drop", second]);

    assert!(state(0, &["--drop", message]).contains("marked as cancelled"));
    service.expect(0, &["resume", "shop/b"]);
    wait_for("the refund", || (state(0, &["--bare"]) == "0\n").then_some(()));
    assert_eq!(service.expect(0, &["state", "shop/b", "--bare"]), "0\n");

    service.expect(0, &["pause", "shop/a", "--wait", "20s"]);
    assert!(state(0, &["--drop", second]).contains("--choose current"));
    assert!(state(0, &["--items"]).contains("no pending items"));
}

#[test]
fn parked_message_is_listed_with_its_error_and_can_be_retried() {
    let service = Service::start(member("parked", "a").kind(Shop::kind()));
    let [a, b] = ["a", "b"].map(|it| Shop::named(&service.member, it).unwrap());
    let state = |code, args: &[&str]| service.expect(code, &[&["state", "shop/a"], args].concat());
    service.runtime.block_on(a.charge().into_future()).unwrap();
    wait_for("the parked message", || state(0, &["--items"]).contains("overdrawn").then_some(()));
    let items: Value = state(0, &["--items", "--json"]).parse().unwrap();
    let parked = items[0]["id"].as_str().unwrap();

    service.runtime.block_on(b.add(7).into_future()).unwrap();
    assert!(state(0, &["--retry", parked]).contains("pending again"));
    assert!(state(1, &["--retry", parked]).contains("has no item"));

    wait_for("the delivery", || state(0, &["--items"]).contains("no pending items").then_some(()));
    assert_eq!(service.expect(0, &["state", "shop/b", "--bare"]), "2\n");
}
