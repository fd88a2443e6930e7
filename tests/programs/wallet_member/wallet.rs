//! A wallet that counts its deposits and alarms.

use std::time::Duration;

use pogo::{
    Exit,
    entity::{Context, Entity, Handlers, Reply},
};
use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct Wallet {
    pub(crate) deposits: u64,
    pub(crate) alarms_set: u64,
    pub(crate) alarms_handled: u64,
}

#[expect(clippy::unused_async, reason = "every handler is async")]
impl Wallet {
    pub(crate) async fn deposit(&mut self, (): (), cx: &mut Context<Self>) -> Reply<u64> {
        if cx.alarm_time().is_none() {
            self.alarms_set += 1;
            cx.set_alarm(Duration::from_millis(700));
        }
        self.deposits += 1;
        Ok(self.deposits)
    }

    pub(crate) async fn counts(&self, (): (), _: &Context<Self>) -> Reply<Self> {
        Ok(self.clone())
    }
}

impl Entity for Wallet {
    const KIND: &str = "wallet";
    // The tests on gossip and libp2p have no quorum.
    const CONSISTENCY: pogo::entity::Consistency = pogo::entity::Consistency::Deployment;
    type Shared = ();

    fn handlers(on: Handlers<Self>) -> Handlers<Self> {
        on.write("deposit", Self::deposit).read("counts", Self::counts)
    }

    async fn alarm(&mut self, _: &mut Context<Self>) -> Exit {
        self.alarms_handled += 1;
        Ok(())
    }
}
