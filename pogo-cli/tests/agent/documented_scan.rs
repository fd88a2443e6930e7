//! A scan with a prefix, as `docs/library/entities.md` describes it.

use pogo::{entity::Scan, prelude::*};
use serde::{Deserialize, Serialize};

#[derive(Default, Serialize, Deserialize)]
struct Wallet {
    cents: u64,
}

#[pogo::entity(kind = "wallet")]
impl Wallet {
    fn deposit(&mut self, cents: u64) {
        self.cents += cents;
    }
}

#[tokio::test]
async fn example_of_the_manual_adds_up() -> Result<(), Box<dyn std::error::Error>> {
    let member =
        Supervisor::builder("bank").backend("memory://scan").kind(Wallet::kind()).start().await?;
    for (name, cents) in [("eu/ada", 30), ("eu/bob", 12), ("us/cy", 5)] {
        Wallet::named(&member, name)?.deposit(cents).await?;
    }

    let mut wallets = Scan::<Wallet>::with_prefix(&member, "eu/"); // `Scan::new` reads all
    let mut total = 0;
    while let Some(item) = wallets.next().await {
        let (name, wallet) = item?;
        println!("{name} has {} cents", wallet.cents);
        total += wallet.cents;
    }
    assert_eq!(total, 42);
    Ok(())
}
