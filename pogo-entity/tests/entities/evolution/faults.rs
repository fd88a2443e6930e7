//! Transfers without a result handler, while the members run two releases and the receiver fails for minutes.

use std::{cell::Cell, time::SystemTime};

use pogo_entity::Context;
use pogo_runtime::{ChildKinds, internal::sharding::shard_all};
use pogo_sim::kit::{Entities, FaultTest, States};
use pogo_test_support::{by_tier, seeds};
use serde::{Deserialize, Serialize};

use crate::{fixture::MINUTE, pogo};

/// Declares a release that books each amount in its last field.
macro_rules! release {
    ($module:ident, $field:ident $(, $earlier:ident)?) => {
        mod $module {
            use super::*;

            #[derive(Debug, Default, Serialize, Deserialize)]
            #[serde(default)]
            pub(super) struct Wallet {
                $(pub(super) $earlier: i64,)?
                pub(super) $field: i64,
            }

            #[pogo::entity(kind = "wallet")]
            impl Wallet {
                pub(super) fn pay(&mut self, cents: u32, cx: &mut Context<Self>) {
                    self.$field -= i64::from(cents);
                    let shop = Self::named(cx.supervisor(), "shop").unwrap();
                    cx.send(shop.credit(cents, cx.now() + MINUTE * 2));
                }

                fn credit(&mut self, cents: u32, repaired_at: SystemTime, cx: &mut Context<Self>) {
                    self.$field += i64::from(cents);
                    if cx.now() < repaired_at {
                        // An invalid message fails the handler without the output of a panic.
                        let shop = Self::named(cx.supervisor(), "shop").unwrap();
                        cx.send(shop.pay(1).key("invalid"));
                    }
                }
            }
        }
    };
}

release!(older, cents);
release!(newer, points, cents);

fn total_is_zero(states: &States) -> Result<(), String> {
    let wallets = states.of::<newer::Wallet>()?;
    let total: i64 = wallets.values().map(|it| it.cents + it.points).sum();
    if total == 0 { Ok(()) } else { Err(format!("the total is {total}: {wallets:?}")) }
}

fn check(settings: fn(ChildKinds) -> ChildKinds) {
    let mut has_checked = false;

    for seed in seeds(by_tier(6, 500)) {
        let is_newer = Cell::new(false);
        let kinds = move || {
            let kinds = ChildKinds::default();
            is_newer.set(!is_newer.get());
            let kinds = if is_newer.get() {
                kinds.kind(newer::Wallet::kind())
            } else {
                kinds.kind(older::Wallet::kind())
            };
            kinds.map(settings)
        };

        let payments = Entities::writing(|it, n| older::WalletRef::from(it).pay(n + 1).into());
        let test = FaultTest::new(seed, kinds).clients(payments);
        let report = test.invariant("constant total", total_is_zero).run();
        has_checked |=
            report.unwrap_or_else(|it| panic!("seed {seed}: {it}")).has_checked_invariants;
    }
    assert!(has_checked);
}

#[test]
fn total_stays_exact_without_an_operator() {
    check(std::convert::identity);
}

#[test]
fn total_of_rows_stays_exact_without_an_operator() {
    check(shard_all);
}
