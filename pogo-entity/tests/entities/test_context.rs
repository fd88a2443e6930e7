//! Testing methods without a cluster. The examples `wallet` and `webhooks` show the ordinary use.

use std::{
    sync::Arc,
    time::{Duration, UNIX_EPOCH},
};

use pogo_entity::{Cause, Context, Delivery, Entity, testing::TestContext};
use serde::{Deserialize, Serialize};

use crate::{
    bank::{Act, Purse, notify, send},
    fixture::{MINUTE, SECOND},
    pogo,
};

fn context() -> TestContext<Purse> {
    TestContext::new("a", Arc::default()).unwrap()
}

#[tokio::test]
async fn items_are_listed_in_order_and_match_only_their_own_call() {
    let mut cx = context();
    let acts = vec![notify("b", Act::Add(1)), Act::Charge(SECOND)];
    Purse::default().act(Act::All(acts), &mut cx).await.unwrap();
    let [message, effect] = &cx.take_outbox().unwrap()[..] else { panic!("two items") };
    let is_sent = |to, cents| {
        let receiver = Purse::named(cx.supervisor(), to).unwrap();
        message.is_message(receiver.write(Purse::act, Act::Add(cents)))
    };
    assert!(is_sent("b", 1) && !is_sent("b", 2) && !is_sent("c", 1));
    assert_eq!(
        (effect.receiver(), effect.name(), effect.args().ok()),
        (None, "charge", Some(SECOND))
    );
    assert!(cx.take_outbox().unwrap().is_empty());
}

#[tokio::test]
async fn misuse_is_an_error_that_names_its_cause() {
    let mut cx = context();
    let mut purse = Purse::default();
    let acts = vec![notify("b", Act::Add(1)), send("b", Act::Add(1))];
    purse.act(Act::All(acts), &mut cx).await.unwrap();
    let items = cx.take_outbox().unwrap();
    purse.act(Act::SendRead, &mut cx).await.unwrap();
    let result: Delivery<String, String> = Ok("1".to_owned());
    let errors = [
        (cx.take_outbox().err(), "needs a write"),
        (cx.run_alarm(&mut purse).await.err(), "no alarm"),
        (cx.run_effect::<()>(&items[0]).await.err(), "not an effect"),
        (cx.handle_result(&mut purse, &items[0], result.clone()).await.err(), "no result handler"),
        (cx.handle_result(&mut purse, &items[1], 5).await.err(), "invalid arguments"),
        (TestContext::<Purse>::new("", Arc::default()).err(), "empty"),
    ];
    for (error, cause) in errors {
        assert!(error.is_some_and(|it| it.to_string().contains(cause)), "{cause}");
    }
    cx.handle_result(&mut purse, &items[1], result.clone()).await.unwrap();
    assert_eq!(purse.results, [result]);
}

#[tokio::test]
async fn call_of_another_entity_fails_without_a_retry() {
    let other = Purse::named(context().supervisor(), "b").unwrap();
    let error = other.write(Purse::act, Act::Add(1)).await.unwrap_err();
    assert_eq!((error.cause(), error.is_retryable()), (Some(Cause::Unavailable), false));
}

#[tokio::test]
async fn question_mark_converts_every_error_to_anyhow() -> anyhow::Result<()> {
    let mut cx = TestContext::<Purse>::named("a", Arc::default())?;
    let mut purse = Purse::default();
    purse.act(Act::Charge(Duration::ZERO), &mut cx).await.map_err(anyhow::Error::msg)?;

    let charge = cx.take_outbox()?.remove(0);
    assert_eq!(charge.args::<Duration>()?, Duration::ZERO);
    let result: Delivery<String, String> = cx.run_effect(&charge).await?;
    cx.handle_result(&mut purse, &charge, result).await?;
    assert_eq!(purse.results, [Ok("charged".to_owned())]);

    let error = anyhow::Error::from(cx.run_alarm(&mut purse).await.unwrap_err());
    assert_eq!(error.to_string(), "no alarm is set");
    Ok(())
}

#[derive(Default, Serialize, Deserialize)]
struct Session;

#[pogo::entity(kind = "session")]
impl Session {
    fn touch(&mut self, cx: &mut Context<Self>) {
        cx.set_alarm(MINUTE);
    }

    fn alarm(&mut self, cx: &mut Context<Self>) {
        cx.delete();
    }
}

#[test]
fn alarm_runs_at_its_time_without_a_runtime() {
    let mut cx = TestContext::new("a", ()).unwrap();
    cx.set_now(UNIX_EPOCH);
    Session.touch(&mut cx);
    assert_eq!((cx.name(), cx.is_deleted()), ("a", false));
    futures_util::FutureExt::now_or_never(cx.run_alarm(&mut Session)).unwrap().unwrap();
    assert_eq!((cx.now(), cx.alarm_time(), cx.is_deleted()), (UNIX_EPOCH + MINUTE, None, true));
}

#[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
struct Card {
    failures: u32,
    rate: f64,
    #[serde(skip)]
    cache: u32,
}

#[pogo::entity(kind = "card")]
impl Card {
    fn unlock(&mut self, pin: u32, cx: &mut Context<Self>) -> Result<(), ()> {
        self.failures += 1;
        self.cache += 1;
        cx.set_alarm(MINUTE * pin);
        cx.send(Self::named(cx.supervisor(), "log").unwrap().count(pin));
        if pin == 1 { Ok(()) } else { Err(()) }
    }

    /// Succeeds although its inner call fails, so a member stores the changes of both.
    async fn unlock_both(&mut self, (first, second): (u32, u32), cx: &mut Context<Self>) -> u32 {
        std::future::ready(()).await;
        _ = self.unlock(first, cx);
        _ = self.unlock(second, cx);
        self.cache
    }

    fn count(&mut self, pin: u32) -> Result<(), u32> {
        self.failures += 1;
        Err(pin)
    }

    fn divide(&mut self, _: &Context<Self>) {
        self.rate /= 0.0;
    }

    fn close(&mut self, cx: &mut Context<Self>) {
        cx.delete();
    }

    fn alarm(&mut self) -> pogo_runtime::Exit {
        self.failures = 0;
        Err("not now".into())
    }
}

#[tokio::test]
async fn failed_write_leaves_no_trace() {
    let mut card = Card::default();
    let mut cx = TestContext::named("a", ()).unwrap();
    card.unlock(1, &mut cx).unwrap();

    card.unlock(2, &mut cx).unwrap_err();
    assert_eq!(cx.write(&mut card, async |card, _| card.count(3)).await, Err(3));
    cx.run_alarm(&mut card).await.unwrap_err();

    assert_eq!(card, Card { failures: 1, ..Card::default() });
    assert_eq!((cx.alarm_time(), cx.take_outbox().unwrap().len()), (Some(cx.now()), 1));
}

#[tokio::test]
async fn only_the_outermost_call_is_a_turn() {
    let mut card = Card::default();
    let mut cx = TestContext::named("a", ()).unwrap();
    assert_eq!(card.unlock_both((1, 2), &mut cx).await, 2);
    assert_eq!(card, Card { failures: 2, ..Card::default() });

    card.close(&mut cx);
    card.unlock(1, &mut cx).unwrap();
    assert_eq!((card.failures, cx.is_deleted()), (1, false));
}

#[test]
#[should_panic(expected = "a member would refuse this write")]
fn state_that_json_would_change_fails_the_test() {
    Card::default().divide(&TestContext::named("a", ()).unwrap());
}
