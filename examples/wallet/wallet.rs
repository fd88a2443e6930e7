//! A wallet that pays 0.1 % interest a day, and transfers money to other wallets.

use std::time::Duration;

use pogo::{
    Exit,
    entity::{Context, Delivery, Entity, Handlers, Reply},
};
use serde::{Deserialize, Serialize};

const DAY: Duration = Duration::from_secs(24 * 60 * 60);
/// A wallet refuses a transfer that would take it above this balance.
const LIMIT: u64 = 1_000_000;

#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Wallet(u64);

#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Refusal {
    Overdrawn,
    AboveLimit,
    InvalidName,
}

#[expect(clippy::unused_async, reason = "every handler is async")]
impl Wallet {
    pub(crate) async fn deposit(&mut self, cents: u32, cx: &mut Context<Self>) -> Reply<u64> {
        if cx.alarm_time().is_none() {
            cx.set_alarm(DAY);
        }
        self.0 += u64::from(cents);
        Ok(self.0)
    }

    pub(crate) async fn withdraw(&mut self, n: u32, _: &mut Context<Self>) -> Reply<(), Refusal> {
        self.0 = self.0.checked_sub(n.into()).ok_or(Refusal::Overdrawn)?;
        Ok(())
    }

    /// Stores the withdrawal together with a message, which Pogo then delivers exactly once.
    pub(crate) async fn transfer(
        &mut self,
        (to, cents): (String, u32),
        cx: &mut Context<Self>,
    ) -> Reply<(), Refusal> {
        let receiver = Self::named(cx.supervisor(), to).or(Err(Refusal::InvalidName))?;
        self.withdraw(cents, cx).await?;
        cx.send(receiver.write(Self::receive, cents)).then(Self::refund_if_failed, cents);
        Ok(())
    }

    async fn receive(&mut self, cents: u32, cx: &mut Context<Self>) -> Reply<(), Refusal> {
        let Ok(balance) = self.deposit(cents, cx).await;
        // An error discards the deposit.
        if balance > LIMIT { Err(Refusal::AboveLimit) } else { Ok(()) }
    }

    async fn refund_if_failed(
        &mut self,
        (cents, result): (u32, Delivery<(), Refusal>),
        _: &mut Context<Self>,
    ) -> Reply<()> {
        if result.is_err() {
            self.0 += u64::from(cents);
        }
        Ok(())
    }

    pub(crate) async fn balance(&self, (): (), _: &Context<Self>) -> Reply<u64> {
        Ok(self.0)
    }
}

impl Entity for Wallet {
    const KIND: &str = "wallet";
    const REPEATABLE: bool = true;
    type Shared = ();

    fn handlers(on: Handlers<Self>) -> Handlers<Self> {
        on.write("deposit", Self::deposit)
            .write("withdraw", Self::withdraw)
            .write("transfer", Self::transfer)
            .write("receive", Self::receive)
            .write("refund_if_failed", Self::refund_if_failed)
            .read("balance", Self::balance)
    }

    async fn alarm(&mut self, cx: &mut Context<Self>) -> Exit {
        self.0 += self.0 / 1000;
        cx.set_alarm(DAY);
        Ok(())
    }
}
