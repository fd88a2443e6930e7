//! The `payer` kind, with which the `sharded` benchmark simulates the outage of a provider.

#![expect(clippy::unused_async, reason = "every handler is async")]

use pogo::entity::{Context, EffectId, Entity, Handlers, Reply};
use serde::{Deserialize, Serialize};

/// A sharded account.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct Payer {
    cents: i64,
}

impl Payer {
    pub(crate) async fn add(&mut self, cents: i64, _: &mut Context<Self>) -> Reply<()> {
        self.cents += cents;
        Ok(())
    }

    pub(crate) async fn balance(&self, (): (), _: &Context<Self>) -> Reply<i64> {
        Ok(self.cents)
    }

    /// Sends a cent to the payer with this name.
    pub(crate) async fn transfer(
        &mut self,
        to: String,
        cx: &mut Context<Self>,
    ) -> Reply<(), String> {
        let receiver = Self::named(cx.supervisor(), to).map_err(|error| error.to_string())?;
        self.cents -= 1;
        cx.send(receiver.write(Self::add, 1));
        Ok(())
    }

    /// Starts an effect that never succeeds.
    pub(crate) async fn pay(&mut self, (): (), cx: &mut Context<Self>) -> Reply<()> {
        cx.effect(charge, ());
        Ok(())
    }
}

async fn charge((): &(), (): (), _: EffectId) -> Result<(), &'static str> {
    Err("the provider is down")
}

impl Entity for Payer {
    const KIND: &'static str = "payer";
    const SHARDED: bool = true;
    type Shared = ();

    fn handlers(on: Handlers<Self>) -> Handlers<Self> {
        on.write("add", Self::add)
            .read("balance", Self::balance)
            .write("transfer", Self::transfer)
            .write("pay", Self::pay)
            .effect("charge", charge)
    }
}
