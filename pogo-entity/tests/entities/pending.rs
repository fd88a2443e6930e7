//! An operator lists pending items, and drops or cancels them.

use std::sync::atomic::Ordering::Relaxed;

use pogo_core::node::Status;
use pogo_entity::{
    Cause, DeliveryError,
    pending::{self, Dropped, Item, ItemError, ItemKind},
};
use pogo_sim::plan::{BackendKind, Op, StoreOp};
use serde_json::{Value, json};

use crate::{
    bank::{Act, Bank, send},
    fixture::{MINUTE, SECOND},
    homes,
    messages::{attempt, generation},
};

impl Bank {
    fn items(&mut self, name: &str) -> Vec<Item> {
        self.on_child(name, async |it, id| pending::items(&it, &id).await).unwrap()
    }

    fn drop_item(&mut self, name: &str, item: &Item) -> Result<Dropped, ItemError> {
        let item = item.id.clone();
        self.on_child(name, async move |it, id| pending::drop_item(&it, &id, &item).await)
    }

    fn drop_first(&mut self, name: &str) -> Result<Dropped, ItemError> {
        let item = self.items(name).remove(0);
        self.drop_item(name, &item)
    }

    fn attempts(&self) -> usize {
        self.provider.attempts.lock().unwrap().len()
    }
}

fn with_failing_effects(backend: BackendKind, count: usize) -> Bank {
    let mut bank = Bank::over(backend);
    bank.provider.is_down.store(true, Relaxed);
    bank.act("a", Act::All(vec![Act::Charge(SECOND / 10); count])).unwrap();
    bank.run_for(SECOND * 10);
    bank
}

fn slow_deposit() -> Act {
    Act::All(vec![Act::Add(1), Act::Wait(SECOND * 3)])
}

#[test]
fn dropped_effect_is_not_retried_and_has_no_result() {
    let mut bank = with_failing_effects(BackendKind::Store, 1);
    bank.avoid_holder("a");
    assert!(bank.problem("a").contains("the provider is down"));
    let Dropped { item, fork, .. } = bank.drop_first("a").unwrap();
    assert_eq!((item.kind, item.name.as_deref(), fork), (ItemKind::Effect, Some("charge"), None));
    assert_eq!(item.id, bank.provider.attempts.lock().unwrap()[0].to_string());
    let attempts = bank.attempts();
    for _ in 0..20 {
        assert_eq!(bank.results("a"), []);
        bank.run_for(SECOND / 2);
    }
    assert_eq!((bank.attempts(), bank.problem("a")), (attempts, String::new()));
    assert!(matches!(bank.drop_item("a", &item), Err(ItemError::NoItem { .. })));
    assert!(matches!(bank.drop_item("absent", &item), Err(ItemError::NotFound { .. })));
}

#[test]
fn deleted_entity_ends_once_its_last_item_is_dropped() {
    let mut bank = with_failing_effects(BackendKind::Store, 1);
    bank.act("a", Act::Delete).unwrap();
    bank.drop_first("a").unwrap();
    assert_eq!(bank.stored("a")["outbox"], Value::Null);
    bank.run_for(MINUTE * 3);
    assert!(bank.lookup("a").is_none());
}

#[test]
fn dropping_a_hung_effect_lets_a_move_continue_and_disturbs_no_other_effect() {
    let mut bank = Bank::new();
    bank.act("a", Act::All(vec![Act::Charge(MINUTE * 60), Act::Charge(SECOND * 4)])).unwrap();
    bank.run_for(SECOND / 2);
    let holder = bank.avoid_holder("a");
    bank.sim.drain(&holder, MINUTE).unwrap();
    bank.run_for(SECOND);
    bank.drop_first("a").unwrap();
    bank.run_for(SECOND * 10);
    assert_eq!((bank.results("a").len(), bank.attempts()), (1, 2));
    assert_ne!(bank.avoid_holder("a"), holder);
}

#[test]
fn effect_that_finishes_during_its_drop_is_either_dropped_or_handled() {
    let mut bank = Bank::new();
    let mut handled = 0;
    for step in 0..40 {
        bank.act("a", Act::Charge(SECOND / 10)).unwrap();
        let item = bank.items("a").remove(0);
        bank.run_for(SECOND * (60 + step) / 1_000);
        handled += usize::from(bank.drop_item("a", &item).is_err());
        bank.run_for(SECOND / 5);
    }
    assert!((1..40).contains(&handled), "{handled}");
    assert_eq!((bank.results("a").len(), bank.attempts()), (handled, 40));
    assert_eq!(bank.lookup("a").unwrap().restarts, 0);
}

#[test]
fn effect_continues_if_the_store_refuses_its_drop() {
    let mut bank = Bank::new();
    bank.act("a", Act::Charge(SECOND * 4)).unwrap();
    bank.run_for(SECOND / 2);
    let holder = bank.avoid_holder("a");
    let denied = |is_denied| Op::Store(StoreOp::Denied(holder.parse().unwrap(), is_denied));
    bank.sim.happen(denied(true)).unwrap();
    assert!(matches!(bank.drop_first("a"), Err(ItemError::Refused { .. })));
    bank.sim.happen(denied(false)).unwrap();
    bank.run_for(SECOND * 10);
    assert_eq!((bank.results("a").len(), bank.attempts()), (1, 1));
}

#[test]
fn paused_entity_loses_the_effect_without_running() {
    for backend in [BackendKind::Store, BackendKind::Gossip] {
        let mut bank = with_failing_effects(backend, 3);
        bank.act("a", Act::Add(7)).unwrap();
        bank.pause("a");
        let attempts = bank.attempts();
        for _ in 0..2 {
            assert!(bank.drop_first("a").unwrap().fork.is_some());
        }
        assert_eq!(bank.lookup("a").unwrap().status, Status::Paused);
        bank.provider.is_down.store(false, Relaxed);
        bank.resume("a");
        bank.run_for(SECOND * 5);
        assert_eq!((bank.attempts(), bank.balance("a")), (attempts + 1, 7));
    }
}

#[test]
fn dropped_parked_result_is_returned_and_never_handled() {
    let mut bank = Bank::new();
    bank.provider.breaks_result_handlers.store(true, Relaxed);
    bank.act("a", send("b", Act::Add(5))).unwrap();
    bank.run_for(SECOND * 2);
    let item = bank.drop_first("a").unwrap().item;
    assert_eq!((item.kind, item.value.get()), (ItemKind::ParkedResult, r#"{"Ok":"5"}"#));
    bank.provider.breaks_result_handlers.store(false, Relaxed);
    bank.run_for(MINUTE);
    assert_eq!((bank.results("a"), bank.balance("b")), (vec![], 5));
}

#[test]
fn cancellation_waits_for_a_paused_receiver_and_spares_the_other_messages() {
    for restarts in [false, true] {
        let mut bank = Bank::new();
        bank.pause("b");
        bank.act("a", Act::All([1, 2, 4].map(|it| send("b", Act::Add(it))).into())).unwrap();
        // The next attempt then waits for seconds, with a copy of the messages.
        bank.run_for(SECOND * 15);
        let second = bank.items("a").remove(1);
        for was_cancelled in [false, true] {
            assert_eq!(bank.drop_item("a", &second).unwrap().item.is_cancelled, was_cancelled);
        }
        if restarts {
            bank.restart_all_after(MINUTE);
            bank.run_for(MINUTE);
        }
        assert_eq!(bank.results("a"), []);
        bank.resume("b");
        bank.run_for(SECOND * 15);
        let results = bank.results("a");
        assert!(matches!(
            results[..],
            [Ok(_), Err(DeliveryError::Failed { cause: Cause::Cancelled, .. }), Ok(_)]
        ));
        assert_eq!((bank.balance("b"), bank.items("b").len()), (5, 0));
    }
}

#[test]
fn message_that_is_cancelled_too_late_gets_its_true_result() {
    let mut bank = Bank::new();
    bank.act("a", send("b", slow_deposit())).unwrap();
    bank.run_for(SECOND);
    bank.drop_first("a").unwrap();
    bank.run_for(SECOND * 10);
    assert_eq!((bank.results("a"), bank.balance("b")), (vec![Ok("1".to_owned())], 1));
}

#[test]
fn unconfirmed_results_are_dropped_only_once_their_sender_is_gone() {
    let mut bank = Bank::new();
    bank.act("a", send("b", slow_deposit())).unwrap();
    bank.run_for(SECOND);
    bank.pause("a");
    assert!(bank.drop_first("a").unwrap_err().to_string().contains("resume it"));
    bank.run_for(MINUTE);
    let error = bank.drop_first("b").unwrap_err().to_string();
    assert!(error.contains(r#""purse/a" still exists"#), "{error}");
    assert_eq!(bank.lookup("b").unwrap().status, Status::Idle);

    bank.on_child("a", async |it, id| it.terminate_child(&id).await).unwrap();
    bank.run_for(SECOND);
    let item = bank.drop_first("b").unwrap().item;
    assert_eq!((item.kind, item.value.get()), (ItemKind::UnconfirmedResults, r#"[{"Ok":"1"}]"#));
    assert_eq!((bank.items("b").len(), bank.balance("b")), (0, 1));
}

#[test]
fn dropped_row_makes_room_and_its_delayed_attempt_is_refused() {
    let mut bank = Bank::new();
    bank.act("b", Act::Add(0)).unwrap();
    let learned = generation(&mut bank);
    for channel in 0..7 {
        attempt(&mut bank, channel, 0, &learned, &[Act::Print(10_000)]);
    }
    bank.act("a", send("b", Act::Print(10_000))).unwrap();
    bank.run_for(SECOND * 2);
    assert_eq!(bank.results("a"), []);
    assert_eq!(bank.drop_first("b").unwrap().item.sender, None);
    assert_eq!(attempt(&mut bank, 0, 0, &learned, &[Act::Print(10_000)])["results"], json!([]));
    bank.run_for(SECOND * 10);
    assert_eq!(bank.results("a").len(), 1);
}

homes::also_in_rows!(
    dropped_effect_is_not_retried_and_has_no_result,
    deleted_entity_ends_once_its_last_item_is_dropped,
    dropping_a_hung_effect_lets_a_move_continue_and_disturbs_no_other_effect,
    effect_that_finishes_during_its_drop_is_either_dropped_or_handled,
    effect_continues_if_the_store_refuses_its_drop,
    paused_entity_loses_the_effect_without_running,
    dropped_parked_result_is_returned_and_never_handled,
    cancellation_waits_for_a_paused_receiver_and_spares_the_other_messages,
    unconfirmed_results_are_dropped_only_once_their_sender_is_gone,
    message_that_is_cancelled_too_late_gets_its_true_result,
    dropped_row_makes_room_and_its_delayed_attempt_is_refused,
);
