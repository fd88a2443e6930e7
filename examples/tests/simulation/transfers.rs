//! Shows that an invariant across entities finds transfers that create money.

use std::{collections::VecDeque, time::Duration};

use pogo::{
    ChildKinds, Exit,
    entity::{Context, Entity, Handlers, Reply},
};
use pogo_sim::kit::{Entities, FaultTest, States};
use pogo_test_support::by_tier;
use serde::{Deserialize, Serialize};

use crate::first_failure;

const DAY: Duration = Duration::from_hours(24);

/// How the receiver recognizes a repeated transfer.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Deduplication {
    /// Not at all, because each attempt has a new key.
    None,
    /// By an idempotency key that all attempts share. It expires.
    Key,
    /// By a list in its state.
    State,
}

/// An account that pays the account `shop` from its alarm handler.
#[derive(Default, Serialize, Deserialize)]
struct Account {
    balance: i64,
    pending: VecDeque<u32>,
    received: Vec<String>,
}

#[expect(clippy::unused_async, reason = "every handler is async")]
impl Account {
    async fn pay(&mut self, number: u32, cx: &mut Context<Self>) -> Reply<()> {
        self.balance -= 1;
        self.pending.push_back(number);
        cx.set_alarm(Duration::ZERO);
        Ok(())
    }

    async fn receive(&mut self, id: String, cx: &mut Context<Self>) -> Reply<()> {
        if *cx.shared() != Deduplication::State || !self.received.contains(&id) {
            self.balance += 1;
            self.received.push(id);
        }
        Ok(())
    }
}

impl Entity for Account {
    const KIND: &str = "account";
    // Some tests use a cluster in which it can fork.
    const CONSISTENCY: pogo::entity::Consistency = pogo::entity::Consistency::Deployment;
    type Shared = Deduplication;

    fn handlers(on: Handlers<Self>) -> Handlers<Self> {
        on.write("pay", Self::pay).write("receive", Self::receive)
    }

    async fn alarm(&mut self, cx: &mut Context<Self>) -> Exit {
        let shop = Self::named(cx.supervisor(), "shop")?;
        while let Some(number) = self.pending.pop_front() {
            let id = format!("{}-{number}", cx.name());
            let is_shared = *cx.shared() == Deduplication::Key;
            let key = if is_shared { id.clone() } else { format!("{id}-{:?}", cx.now()) };
            shop.write(Self::receive, id).key(key).await?;
        }
        // A fault in this time repeats the transfers.
        tokio::time::sleep(Duration::from_millis(500)).await;
        Ok(())
    }
}

fn total_is_zero(states: &States) -> Result<(), String> {
    match states.of::<Account>()?.values().map(|it| it.balance).sum::<i64>() {
        0 => Ok(()),
        total => Err(format!("the total is {total}")),
    }
}

fn transfers(seed: u64, deduplication: Deduplication) -> FaultTest {
    FaultTest::new(seed, move || ChildKinds::default().kind(Account::kind(deduplication)))
        .clients(Entities::writing(|it, n| it.write(Account::pay, n)).with(|it| it.children = 4))
        .invariant("constant total", total_is_zero)
}

#[test]
fn transfer_with_a_new_key_for_each_attempt_creates_money() {
    let error = first_failure(|seed| transfers(seed, Deduplication::None));
    assert!(error.contains("constant total: the total is"), "{error}");
    assert!(!error.contains("the total is -"), "{error}");
}

#[test]
fn transfer_with_a_key_changes_the_total_after_an_outage_of_a_day() {
    let error = first_failure(|seed| {
        transfers(seed, Deduplication::Key).run().expect("keys outlast short faults");
        transfers(seed, Deduplication::Key).outage(DAY)
    });
    assert!(error.contains("constant total: the total is"), "{error}");
}

#[test]
fn deduplicated_transfer_keeps_the_total_despite_outages_and_wrong_clocks() {
    let reports = crate::run_seeds(by_tier(8, 500), |seed| {
        Ok(transfers(seed, Deduplication::State).outage(DAY).clock_error(DAY / 24).run()?)
    });
    assert!(reports.iter().any(|it| it.has_checked_invariants));
}

/// No client calls the shop, so the test's operator must find it by itself.
#[test]
fn entity_that_a_handler_created_continues_after_a_data_loss() {
    // With the second seed, the shop reports its loss only after the operator's first look.
    for seed in [1_965_791_280_009, 1_883_325_860_004] {
        let test = transfers(seed, Deduplication::State).outage(DAY).clock_error(DAY / 24);
        assert!(test.run().unwrap().has_lost_data);
    }
}
