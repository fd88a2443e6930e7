//! Messages that fail, and have no result handler.

use std::sync::atomic::Ordering::Relaxed;

use pogo_entity::pending::{self, Item, ItemError, ItemKind};

use crate::{
    bank::{Act, Bank, notify},
    fixture::{MINUTE, SECOND},
    homes,
};

fn items(bank: &mut Bank) -> Vec<Item> {
    bank.on_child("a", async |it, id| pending::items(&it, &id).await).unwrap()
}

fn retry(bank: &mut Bank, item: &Item) -> Result<Item, ItemError> {
    let item = item.id.clone();
    bank.on_child("a", async move |it, id| pending::retry_item(&it, &id, &item).await)
}

#[test]
fn message_keeps_its_place_while_its_receiver_fails_for_minutes() {
    let mut bank = Bank::new();
    bank.provider.is_down.store(true, Relaxed);
    let fragile = Act::All(vec![Act::NeedProvider, Act::Add(30)]);
    bank.act("a", Act::All(vec![notify("b", fragile), notify("b", Act::Add(-30))])).unwrap();

    bank.run_for(MINUTE * 10);
    assert!(bank.problem("a").contains("its outbox waits"));
    assert_eq!(
        retry_first(&mut bank).map_err(|it| it.to_string().contains("only a parked")),
        Err(true)
    );

    bank.provider.is_down.store(false, Relaxed);
    bank.run_for(MINUTE);
    assert_eq!((bank.balance("b"), items(&mut bank).len()), (0, 0));
}

fn retry_first(bank: &mut Bank) -> Result<(), ItemError> {
    let first = items(bank).remove(0);
    retry(bank, &first).map(drop)
}

#[test]
fn message_that_always_fails_is_parked_after_about_an_hour() {
    let mut bank = Bank::new();
    bank.act("a", Act::All(vec![notify("b", Act::SendRead), notify("b", Act::Add(1))])).unwrap();
    bank.run_for(MINUTE * 50);
    assert_eq!(bank.get("b"), None);

    bank.run_for(MINUTE * 20);
    assert_eq!(bank.balance("b"), 1);
    assert_eq!(
        items(&mut bank).iter().map(|it| it.kind).collect::<Vec<_>>(),
        [ItemKind::ParkedMessage]
    );
}

#[test]
fn rejected_message_waits_for_an_operator_and_is_applied_once() {
    let mut bank = Bank::new();
    bank.act("a", Act::All(vec![notify("b", Act::Add(-5)), notify("b", Act::Add(20))])).unwrap();
    bank.run_for(SECOND * 2);
    assert!(bank.problem("a").contains("--retry"));

    bank.restart_all_after(MINUTE);
    bank.run_for(MINUTE * 10);
    let [parked] = &items(&mut bank)[..] else { panic!("one item") };
    assert_eq!((parked.kind, parked.value.get()), (ItemKind::ParkedMessage, r#"{"Add":-5}"#));
    assert_eq!(parked.receiver.as_ref().unwrap().as_str(), "purse/b");
    assert_eq!(parked.error.as_deref(), Some(r#"{"rejected":"overdrawn"}"#));
    assert!(bank.problem("a").contains("--retry"));
    assert_eq!(bank.balance("b"), 20);

    retry(&mut bank, parked).unwrap();
    assert!(matches!(retry(&mut bank, parked), Err(ItemError::NoItem { .. })));
    bank.run_for(MINUTE * 2);
    assert_eq!((bank.balance("b"), bank.problem("a")), (15, String::new()));
    assert!(bank.stored("a")["outbox"].is_null());
}

#[test]
fn parked_message_can_be_dropped() {
    let mut bank = Bank::new();
    bank.act("a", notify("b", Act::Add(-5))).unwrap();
    bank.run_for(SECOND * 2);
    retry_first(&mut bank).unwrap();
    bank.run_for(SECOND * 2);

    let item = items(&mut bank).remove(0).id;
    bank.on_child("a", async move |it, id| pending::drop_item(&it, &id, &item).await).unwrap();
    bank.run_for(MINUTE * 2);
    assert_eq!((items(&mut bank).len(), bank.problem("a")), (0, String::new()));
}

homes::also_in_rows!(
    message_keeps_its_place_while_its_receiver_fails_for_minutes,
    message_that_always_fails_is_parked_after_about_an_hour,
    rejected_message_waits_for_an_operator_and_is_applied_once,
    parked_message_can_be_dropped,
);
