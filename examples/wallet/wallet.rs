//! A wallet that pays 0.1 % interest a day, and transfers money to other wallets.

use std::time::Duration;

use pogo::entity::{Context, Delivery};
use serde::{Deserialize, Serialize};

const DAY: Duration = Duration::from_hours(24);
/// A wallet refuses a transfer that would take it above this balance.
const LIMIT: u64 = 1_000_000;

#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Wallet(u64);

#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub(crate) enum Refusal {
    Overdrawn,
    AboveLimit,
    InvalidName,
}

#[pogo::entity(kind = "wallet")]
impl Wallet {
    pub(crate) fn balance(&self) -> u64 {
        self.0
    }

    pub(crate) fn deposit(&mut self, cents: u32, cx: &mut Context<Self>) -> u64 {
        if cx.alarm_time().is_none() {
            cx.set_alarm(DAY);
        }
        self.0 += u64::from(cents);
        self.0
    }

    pub(crate) fn withdraw(&mut self, cents: u32) -> Result<(), Refusal> {
        self.0 = self.0.checked_sub(cents.into()).ok_or(Refusal::Overdrawn)?;
        Ok(())
    }

    /// Stores the withdrawal together with a message, which Pogo then delivers exactly once.
    pub(crate) fn transfer(
        &mut self,
        to: &str,
        cents: u32,
        cx: &mut Context<Self>,
    ) -> Result<(), Refusal> {
        let receiver = Self::named(cx.supervisor(), to).or(Err(Refusal::InvalidName))?;
        self.withdraw(cents)?;
        cx.send(receiver.receive(cents)).then(Self::refund_if_failed, cents);
        Ok(())
    }

    fn receive(&mut self, cents: u32, cx: &mut Context<Self>) -> Result<(), Refusal> {
        // An error discards the deposit.
        if self.deposit(cents, cx) > LIMIT { Err(Refusal::AboveLimit) } else { Ok(()) }
    }

    fn refund_if_failed(&mut self, cents: u32, result: Delivery<(), Refusal>) {
        if result.is_err() {
            self.0 += u64::from(cents);
        }
    }

    fn alarm(&mut self, cx: &mut Context<Self>) {
        self.add_interest();
        cx.set_alarm(DAY);
    }
}

impl Wallet {
    fn add_interest(&mut self) {
        self.0 += self.0 / 1000;
    }
}

#[cfg(test)]
mod tests {
    use pogo::entity::{DeliveryError, testing::TestContext};

    use super::*;

    #[tokio::test]
    async fn transfer_is_sent_and_refunded_only_if_it_fails() {
        let refusal = Err(DeliveryError::Rejected(Refusal::AboveLimit));
        for (result, balance) in [(Ok(()), 70), (refusal, 100)] {
            let mut ada = Wallet(100);
            let mut cx = TestContext::new("ada", ()).unwrap();
            assert_eq!(ada.transfer("bob", 101, &mut cx), Err(Refusal::Overdrawn));
            assert_eq!(ada.transfer("bob", 30, &mut cx), Ok(()));

            let bob = Wallet::named(cx.supervisor(), "bob").unwrap();
            let [message] = &cx.take_outbox().unwrap()[..] else { panic!("expected one item") };
            assert!(message.is_message(bob.receive(30)));
            cx.handle_result(&mut ada, message, result).await.unwrap();
            assert_eq!(ada.balance(), balance);
        }
    }

    #[tokio::test]
    async fn interest_is_paid_daily() {
        let mut ada = Wallet::default();
        let mut cx = TestContext::new("ada", ()).unwrap();
        let opened = cx.now();
        ada.deposit(3_000, &mut cx);
        cx.run_alarm(&mut ada).await.unwrap();
        assert_eq!((ada.balance(), cx.alarm_time()), (3_003, Some(opened + DAY * 2)));
    }
}
