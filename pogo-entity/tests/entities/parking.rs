//! Results whose handler fails.

use std::sync::atomic::Ordering::Relaxed;

use pogo_entity::{Cause, Context, Delivery};
use pogo_runtime::ChildKinds;
use pogo_sim::plan::BackendKind;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::{
    bank::{Act, Bank, send},
    fixture::{MINUTE, SECOND},
    homes, pogo,
};

fn with_broken_handlers() -> Bank {
    let bank = Bank::new();
    bank.provider.breaks_result_handlers.store(true, Relaxed);
    bank
}

#[test]
fn failing_result_handler_delays_no_message_and_leaves_nothing_in_the_receiver() {
    let mut bank = with_broken_handlers();
    bank.act("a", Act::All(vec![send("b", Act::Add(1)); 100])).unwrap();
    bank.run_for(SECOND * 10);
    assert_eq!((bank.balance("b"), &bank.stored("b")["inbox"]), (100, &Value::Null));
    assert!(bank.problem("a").contains(r#"a parked result: its result handler "record" fails"#));
    bank.restart_all_after(MINUTE);
    bank.provider.breaks_result_handlers.store(false, Relaxed);
    bank.run_for(MINUTE);
    let mut results: Vec<u8> =
        bank.results("a").into_iter().map(|it| it.unwrap().parse().unwrap()).collect();
    results.sort_unstable();
    assert!(results.into_iter().eq(1..=100));
    assert_eq!((bank.balance("b"), bank.problem("a")), (100, String::new()));
}

#[test]
fn failing_result_handler_does_not_repeat_its_effect() {
    let mut bank = with_broken_handlers();
    bank.act("a", Act::Charge(SECOND)).unwrap();
    bank.run_for(MINUTE);
    bank.provider.breaks_result_handlers.store(false, Relaxed);
    bank.run_for(MINUTE);
    assert_eq!(bank.results("a"), [Ok("charged".to_owned())]);
    assert_eq!(bank.provider.attempts.lock().unwrap().len(), 1);
}

#[test]
fn parked_result_is_stored_as_an_effect() {
    let mut bank = with_broken_handlers();
    bank.act("a", send("b", Act::Add(5))).unwrap();
    bank.run_for(SECOND * 2);
    let outbox = bank.stored("a")["outbox"].take();
    let item =
        json!({"name": "act", "args": {"Ok": "5"}, "then": {"name": "record", "context": null}});
    let channel = json!({"id": outbox[0]["channel"]["id"], "settled": 0, "items": [item]});
    assert_eq!(outbox, json!([{"to": {"effect": "(parked result)"}, "channel": channel}]));
}

#[test]
fn parked_results_fill_the_outbox_and_then_hold_up_their_channel() {
    let mut bank = with_broken_handlers();
    let large = send("b", Act::All(vec![Act::Add(1), Act::Print(15_000)]));
    bank.act("a", Act::All(vec![large; 40])).unwrap();
    bank.run_for(SECOND * 10);
    assert!((400_000..460_000).contains(&bank.stored("a").to_string().len()));
    assert!(bank.balance("b") < 40);
    let error = bank.act("a", send("c", Act::Add(1))).unwrap_err();
    assert_eq!(error.cause(), Some(Cause::OutboxFull));
    bank.provider.breaks_result_handlers.store(false, Relaxed);
    bank.run_for(MINUTE);
    assert_eq!((bank.balance("b"), bank.results("a").len()), (40, 40));
}

#[test]
fn new_result_does_not_wait_for_every_parked_one_that_hangs() {
    let mut bank = Bank::new();
    bank.act("a", Act::All(vec![send("b", Act::Print(3)); 10])).unwrap();
    bank.run_for(MINUTE * 30);
    // Each retry occupies the entity for 70 s, so a request needs a long timeout.
    bank.act_within(MINUTE * 2, "a", send("c", Act::Add(1))).unwrap();
    bank.run_for(MINUTE * 3);
    assert_eq!(bank.stored("a")["state"]["results"], json!([{"Ok": "1"}]));
}

/// The release of a receiver that is running.
#[derive(Default, Serialize, Deserialize)]
struct Payee(u64);

#[pogo::entity(kind = "payee")]
impl Payee {
    fn credit(&mut self, cents: u64) {
        self.0 += cents;
    }

    fn balance(&self) -> u64 {
        self.0
    }
}

/// The release that the sender knows.
#[derive(Default, Serialize, Deserialize)]
struct NewPayee(u64);

#[pogo::entity(kind = "payee")]
impl NewPayee {
    fn credit(&mut self, cents: u64) -> u64 {
        self.0 += cents;
        self.0
    }
}

/// Counts the runs of its result handler.
#[derive(Default, Serialize, Deserialize)]
struct Payer(u64);

#[pogo::entity(kind = "payer")]
impl Payer {
    fn pay(&mut self, cx: &mut Context<Self>) {
        let payee = NewPayee::named(cx.supervisor(), "b").unwrap();
        cx.send(payee.credit(1)).then(Self::settle, ());
    }

    fn settle(&mut self, _result: Delivery<u64>) {
        self.0 += 1;
    }

    fn settled(&self) -> u64 {
        self.0
    }
}

#[test]
fn undecodable_reply_blocks_no_later_message_and_becomes_no_error() {
    let kinds = || ChildKinds::default().kind(Payee::kind())?.kind(Payer::kind());
    let mut sim = homes::cluster(BackendKind::Hub, 2, kinds);
    let member = sim.supervisor("m0").unwrap();
    let sender = Payer::named(&member, "a").unwrap();
    for _ in 0..80 {
        sim.block_on(sender.pay()).unwrap().unwrap();
    }
    sim.run_for(SECOND * 5).unwrap();
    assert_eq!(sim.block_on(Payee::named(&member, "b").unwrap().balance()).unwrap(), Ok(80));
    assert_eq!(sim.block_on(sender.settled()).unwrap(), Ok(0));
}

homes::also_in_rows!(
    failing_result_handler_delays_no_message_and_leaves_nothing_in_the_receiver,
    failing_result_handler_does_not_repeat_its_effect,
    parked_result_is_stored_as_an_effect,
    parked_results_fill_the_outbox_and_then_hold_up_their_channel,
    new_result_does_not_wait_for_every_parked_one_that_hangs,
    undecodable_reply_blocks_no_later_message_and_becomes_no_error,
);
