//! An account that pays others through its outbox. The fault tests with real processes use it too.

use std::collections::BTreeMap;

use pogo::entity::{Context, Delivery, Entity, Handlers, Reply};
use serde::{Deserialize, Serialize};

pub(crate) const NAMES: [&str; 10] = ["a", "b", "c", "d", "e", "f", "g", "h", "i", "j"];

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct Account {
    balance: i64,
    pub(crate) transfers: usize,
    pub(crate) results: usize,
    pub(crate) refunds: usize,
    /// The number of each sender's latest transfer to this account.
    latest: BTreeMap<String, usize>,
    out_of_order: usize,
}

#[derive(Debug, Serialize, Deserialize)]
struct Unlucky;

#[expect(clippy::unused_async, reason = "every handler is async")]
impl Account {
    /// Pays `cents` to the account that is that many places further in [`NAMES`].
    pub(crate) async fn transfer(
        &mut self,
        cents: u32,
        cx: &mut Context<Self>,
    ) -> Reply<(), String> {
        let to = NAMES.iter().cycle().skip_while(|it| **it != cx.name()).nth(cents as usize);
        let to =
            Self::named(cx.supervisor(), to.ok_or("no accounts")?).map_err(|it| it.to_string())?;
        self.balance -= i64::from(cents);
        self.transfers += 1;
        let credit = to.write(Self::credit, (cx.name().to_owned(), self.transfers, cents));
        cx.send(credit).then(Self::settle, cents);
        Ok(())
    }

    async fn credit(
        &mut self,
        (from, number, cents): (String, usize, u32),
        _: &mut Context<Self>,
    ) -> Reply<(), Unlucky> {
        self.balance += i64::from(cents);
        self.out_of_order += usize::from(self.latest.insert(from, number) >= Some(number));
        if cents.is_multiple_of(7) { Err(Unlucky) } else { Ok(()) }
    }

    async fn settle(
        &mut self,
        (cents, result): (u32, Delivery<(), Unlucky>),
        _: &mut Context<Self>,
    ) -> Reply<()> {
        self.results += 1;
        if result.is_err() {
            self.balance += i64::from(cents);
            self.refunds += 1;
        }
        Ok(())
    }

    pub(crate) async fn get(&self, (): (), _: &Context<Self>) -> Reply<Self, String> {
        Ok(self.clone())
    }
}

impl Entity for Account {
    const KIND: &str = "account";
    // Some tests use a cluster in which it can fork.
    const CONSISTENCY: pogo::entity::Consistency = pogo::entity::Consistency::Deployment;
    const REPEATABLE: bool = true;
    type Shared = ();

    fn handlers(on: Handlers<Self>) -> Handlers<Self> {
        on.write("transfer", Self::transfer)
            .write("credit", Self::credit)
            .write("settle", Self::settle)
            .read("get", Self::get)
    }
}

/// Checks all accounts once their outboxes are empty.
pub(crate) fn audit(accounts: &[Account]) -> Result<(), String> {
    let total: i64 = accounts.iter().map(|it| it.balance).sum();
    let is_exact = |it: &Account| it.results == it.transfers && it.out_of_order == 0;
    if total == 0 && accounts.iter().all(is_exact) {
        Ok(())
    } else {
        Err(format!("the total is {total}: {accounts:?}"))
    }
}
