//! Accounts in either home, which pay each other.

use std::time::Duration;

use pogo_core::id::{ChildId, IdError};
use pogo_entity::{Context, Entity, EntityError, Handlers, Reply};
use pogo_runtime::{ChildKinds, Supervisor};
use serde::{Deserialize, Serialize};

use super::case::Homes;
use crate::fixture::SECOND;

pub(super) const ACCOUNTS: usize = 12;
/// Balances and transfers are multiples of this. The deposits of early clients add up to less, so the total can ignore them.
pub(super) const UNIT: i64 = 100;
pub(super) const OPENING: i64 = UNIT << 20;

#[derive(Debug, Default, Serialize, Deserialize)]
struct Account<const IS_SHARDED: bool>(i64);

#[expect(clippy::unused_async, reason = "every handler is async")]
impl<const IS_SHARDED: bool> Account<IS_SHARDED> {
    /// Adds `cents`, and subtracts them from the other account if there is one. Replies with the balance, or rejects an overdraft.
    async fn book(&mut self, (cents, other): Booking, cx: &mut Context<Self>) -> Reply<i64, ()> {
        self.0 += cents;
        if self.0 < 0 {
            return Err(());
        }

        let member = cx.supervisor().clone();
        match other {
            Some(Name { number, is_sharded: true }) => {
                _ = cx
                    .send(Card::named(&member, number).unwrap().write(Card::book, (-cents, None)));
            }
            Some(Name { number, is_sharded: false }) => {
                let wallet = Wallet::named(&member, number).unwrap();
                _ = cx.send(wallet.write(Wallet::book, (-cents, None)));
            }
            None => {}
        }
        Ok(self.0)
    }
}

impl<const IS_SHARDED: bool> Entity for Account<IS_SHARDED> {
    const KIND: &str = if IS_SHARDED { "card" } else { "wallet" };
    const SHARDED: bool = IS_SHARDED;
    const IDLE_TIMEOUT: Duration = Duration::from_secs(5);
    type Shared = ();

    fn handlers(on: Handlers<Self>) -> Handlers<Self> {
        on.write("book", Self::book)
    }
}

type Wallet = Account<false>;
type Card = Account<true>;
type Booking = (i64, Option<Name>);

pub(super) fn kinds(homes: Homes) -> Result<ChildKinds, IdError> {
    let kinds = ChildKinds::default();
    match homes {
        Homes::Children => kinds.kind(Wallet::kind(())),
        Homes::Rows => kinds.kind(Card::kind(())),
        Homes::Both => kinds.kind(Wallet::kind(()))?.kind(Card::kind(())),
    }
}

#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(super) struct Name {
    number: usize,
    is_sharded: bool,
}

impl Name {
    pub(super) fn of(homes: Homes, number: usize) -> Self {
        let is_sharded = homes == Homes::Rows || (homes == Homes::Both && number % 2 == 1);
        Self { number, is_sharded }
    }

    pub(super) fn id(self) -> ChildId {
        let kind = if self.is_sharded { Card::KIND } else { Wallet::KIND };
        format!("{kind}/{}", self.number).parse().unwrap()
    }

    /// Adds `cents` to this account, and subtracts them from `other` with a message. Returns the balance.
    pub(super) async fn book(
        self,
        member: Supervisor<()>,
        cents: i64,
        other: Option<Self>,
    ) -> Result<i64, EntityError<()>> {
        if self.is_sharded {
            let card = Card::named(&member, self.number).unwrap();
            card.write(Card::book, (cents, other)).within(SECOND * 5).await
        } else {
            let wallet = Wallet::named(&member, self.number).unwrap();
            wallet.write(Wallet::book, (cents, other)).within(SECOND * 5).await
        }
    }
}
