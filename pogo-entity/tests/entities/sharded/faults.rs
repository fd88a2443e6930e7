//! Transfers within and between both homes, under random faults. On gossip, both kinds run as children.

use std::convert::identity;

use pogo_entity::{Context, Delivery, Entity, Handlers, Reply};
use pogo_runtime::{ChildKinds, Exit, internal::sharding::duplicate_shards};
use pogo_sim::kit::{Entities, FaultTest, States};
use pogo_test_support::{by_tier, seeds};
use serde::{Deserialize, Serialize};

use super::Settings;
use crate::fixture::SECOND;

#[derive(Default, Serialize, Deserialize)]
struct Wallet<const SHARDED: bool> {
    balance: i64,
    /// The money that the alarm will send on.
    held: i64,
    payments: Vec<u32>,
}

#[expect(clippy::unused_async, reason = "every handler is async")]
impl<const SHARDED: bool> Wallet<SHARDED> {
    fn transfer<const TO_ROW: bool>(&mut self, name: &str, cents: i64, cx: &mut Context<Self>) {
        let receiver = Wallet::<TO_ROW>::named(cx.supervisor(), name).unwrap();
        self.balance -= cents;
        cx.send(receiver.write(Wallet::credit, cents)).then(Self::settle, cents);
    }

    async fn pay(&mut self, number: u32, cx: &mut Context<Self>) -> Reply<()> {
        self.payments.push(number);
        let cents = i64::from(number) + 1;
        match number % 4 {
            0 => self.transfer::<true>("b", cents, cx),
            1 => self.transfer::<false>("a", cents, cx),
            _ => self.transfer::<true>("escrow", cents, cx),
        }
        self.transfer::<true>(&format!("escrow-{number}"), cents, cx);
        Ok(())
    }

    /// An escrow rejects some credits by chance, so two runs can disagree.
    async fn credit(&mut self, cents: i64, cx: &mut Context<Self>) -> Reply<(), ()> {
        if !cx.name().starts_with("escrow") {
            self.balance += cents;
            return Ok(());
        }

        self.held += cents;
        cx.set_alarm(SECOND);
        let millis = cx.now().duration_since(std::time::UNIX_EPOCH).unwrap().subsec_millis();
        if millis.is_multiple_of(3) { Err(()) } else { Ok(()) }
    }

    async fn settle(
        &mut self,
        (cents, result): (i64, Delivery<(), ()>),
        cx: &mut Context<Self>,
    ) -> Reply<()> {
        if result.is_err() {
            self.balance += cents;
        }
        if self.balance == 0 && self.held == 0 && self.payments.is_empty() {
            cx.delete();
        }
        Ok(())
    }

    async fn payments(&self, (): (), _: &Context<Self>) -> Reply<Vec<u32>> {
        Ok(self.payments.clone())
    }

    fn clients() -> Entities<Self> {
        Entities::new(|it, number| it.write(Self::pay, number), |it: Self| it.payments)
            .reading(|it| it.read(Self::payments, ()), identity)
            .with(|it| {
                it.children = if SHARDED { 3 } else { 1 };
                it.max_writes = 16;
            })
    }

    fn total(states: &States) -> Result<i64, String> {
        Ok(states.of::<Self>()?.values().map(|it| it.balance).sum())
    }
}

impl<const SHARDED: bool> Entity for Wallet<SHARDED> {
    const KIND: &str = if SHARDED { "row" } else { "child" };
    const SHARDED: bool = SHARDED;
    const REPEATABLE: bool = true;
    type Shared = ();

    fn handlers(on: Handlers<Self>) -> Handlers<Self> {
        on.write("pay", Self::pay)
            .write("credit", Self::credit)
            .write("settle", Self::settle)
            .read("payments", Self::payments)
    }

    async fn alarm(&mut self, cx: &mut Context<Self>) -> Exit {
        let cents = std::mem::take(&mut self.held);
        self.balance += cents;
        self.transfer::<true>("shop", cents, cx);
        Ok(())
    }
}

/// Held money does not count, so a lost alarm changes the total too.
fn total_is_zero(states: &States) -> Result<(), String> {
    match Wallet::<true>::total(states)? + Wallet::<false>::total(states)? {
        0 => Ok(()),
        total => Err(format!("the total is {total}")),
    }
}

fn check(settings: Settings) {
    check_seeds(settings, seeds(by_tier(4, 1_000)));
}

fn check_seeds(settings: Settings, seeds: impl IntoIterator<Item = u64>) {
    let kinds = move || {
        let rows = ChildKinds::default().kind(Wallet::<true>::kind(()))?;
        rows.kind(Wallet::<false>::kind(())).map(settings)
    };

    let mut failures = Vec::new();
    for seed in seeds {
        let test = FaultTest::new(seed, kinds)
            .clients(Wallet::<true>::clients())
            .clients(Wallet::<false>::clients())
            .cancel_messages()
            .invariant("constant total", total_is_zero);
        match test.run() {
            Ok(report) => println!("seed {seed}: {report:?}"),
            Err(error) => failures.push(format!("seed {seed}: {error}")),
        }
    }
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

#[test]
fn total_is_constant() {
    check(identity);
}

#[test]
fn total_is_constant_with_duplicate_shards() {
    check(duplicate_shards);
}

#[test]
fn total_is_constant_with_few_running_entities() {
    check(|it| it.max_running_entities(4));
}

/// In the first seed, store faults interrupt four trials of one row. In the second, a fault interrupts a resume.
#[test]
fn no_row_stays_quarantined_or_paused_after_the_faults() {
    check_seeds(|it| it.max_running_entities(4), [45_000_023, 52_000_292]);
}
