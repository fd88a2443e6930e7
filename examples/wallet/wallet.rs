//! A wallet that pays 0.1 % interest a day.

use std::time::Duration;

use pogo::{
    Exit,
    entity::{Context, Entity, Handlers, Reply},
};
use serde::{Deserialize, Serialize};

const DAY: Duration = Duration::from_secs(24 * 60 * 60);

#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Wallet(u64);

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Overdrawn;

#[expect(clippy::unused_async, reason = "every handler is async")]
impl Wallet {
    pub(crate) async fn deposit(&mut self, cents: u32, cx: &mut Context<Self>) -> Reply<u64> {
        if cx.alarm_time().is_none() {
            cx.set_alarm(DAY);
        }
        self.0 += u64::from(cents);
        Ok(self.0)
    }

    pub(crate) async fn withdraw(&mut self, n: u32, _: &mut Context<Self>) -> Reply<(), Overdrawn> {
        self.0 = self.0.checked_sub(n.into()).ok_or(Overdrawn)?;
        Ok(())
    }

    pub(crate) async fn balance(&self, (): (), _: &Context<Self>) -> Reply<u64> {
        Ok(self.0)
    }
}

impl Entity for Wallet {
    const KIND: &str = "wallet";
    type Shared = ();

    fn handlers(on: Handlers<Self>) -> Handlers<Self> {
        on.write("deposit", Self::deposit)
            .write("withdraw", Self::withdraw)
            .read("balance", Self::balance)
    }

    async fn alarm(&mut self, cx: &mut Context<Self>) -> Exit {
        self.0 += self.0 / 1000;
        cx.set_alarm(DAY);
        Ok(())
    }
}
