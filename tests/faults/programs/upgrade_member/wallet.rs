//! A wallet that pays others through its outbox, stored as a child or as a row.

/// Defines the wallet with these options of the entity attribute.
macro_rules! define_wallet {
    ($($options:tt)*) => {
        use std::error::Error;

        use pogo::{
            Supervisor,
            entity::{Context, Delivery},
        };
        use serde::{Deserialize, Serialize};

        use crate::requests::{Outcome, Request};

        #[derive(Default, Serialize, Deserialize)]
        pub(crate) struct Wallet(u64);

        #[pogo::entity($($options)*)]
        impl Wallet {
            fn balance(&self) -> u64 {
                self.0
            }

            fn deposit(&mut self, cents: u64) -> u64 {
                self.0 += cents;
                self.0
            }

            fn transfer(&mut self, to: &str, cents: u64, cx: &mut Context<Self>) -> Result<u64, String> {
                let receiver = Self::named(cx.supervisor(), to).map_err(|error| error.to_string())?;
                self.0 = self.0.checked_sub(cents).ok_or("overdrawn")?;
                cx.send(receiver.deposit(cents)).then(Self::refund_if_failed, cents);
                Ok(self.0)
            }

            fn refund_if_failed(&mut self, cents: u64, result: Delivery<u64>) {
                if result.is_err() {
                    self.0 += cents;
                }
            }
        }

        pub(crate) async fn execute(member: Supervisor, request: Request) -> Outcome {
            call(&member, request).await.map_err(|error| error.to_string())
        }

        async fn call(member: &Supervisor, request: Request) -> Result<u64, Box<dyn Error + Send + Sync>> {
            Ok(match request {
                Request::Balance { wallet } => Wallet::named(member, wallet)?.balance().await?,
                Request::Deposit { wallet, cents, key } => {
                    Wallet::named(member, wallet)?.deposit(cents).key(key).await?
                }
                Request::Transfer { wallet, to, cents, key } => {
                    Wallet::named(member, wallet)?.transfer(&to, cents).key(key).await?
                }
            })
        }
    };
}

pub(crate) mod child {
    define_wallet!(kind = "wallet");
}

pub(crate) mod row {
    define_wallet!(kind = "wallet", sharded);
}
