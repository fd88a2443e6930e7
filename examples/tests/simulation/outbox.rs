//! Transfers through the outbox neither create nor lose money.

use std::{
    future::pending,
    time::{Duration, SystemTime},
};

use pogo::{
    ChildKinds,
    entity::{Context, Delivery, EffectId, Entity},
};
use pogo_sim::kit::{Entities, FaultTest, SimCluster};
use pogo_test_support::by_tier;
use serde::{Deserialize, Serialize};
use tokio::time::timeout;

use crate::{
    account::{Account, audit},
    run_seeds,
    wallet::Wallet,
};

const DAY: Duration = Duration::from_hours(24);

fn transfers(seed: u64) -> FaultTest {
    let transfers = Entities::writing(|it, n| it.write(Account::transfer, 1 + n * 3));
    FaultTest::new(seed, || ChildKinds::default().kind(Account::kind(())))
        .clients(transfers.with(|it| it.children = 10))
        .invariant("constant total", |states| {
            audit(&states.of::<Account>()?.into_values().collect::<Vec<_>>())
        })
}

#[test]
fn messages_keep_the_total_despite_outages_and_wrong_clocks() {
    let reports = run_seeds(by_tier(8, 1_000), |seed| {
        Ok(transfers(seed).outage(DAY).clock_error(DAY / 24).run()?)
    });
    assert!(reports.iter().any(|it| it.has_checked_invariants));
}

/// An account whose result handlers fail for the first 10 s, so that their results are parked.
#[derive(Debug, Default, Serialize, Deserialize)]
struct Hesitant {
    balance: i64,
    /// The messages and effects whose results it has not handled.
    open: i64,
}

#[pogo::entity(kind = "hesitant")]
impl Hesitant {
    const EFFECT_CONCURRENCY: usize = 8;

    fn pay(&mut self, cents: u32, cx: &mut Context<Self>) {
        let now = cx.now();
        self.balance -= i64::from(cents);
        self.open += 2;
        cx.send(Self::shop(cx).credit(cents)).then(Self::settle, (cents, now));
        cx.effect(Self::mail, ()).then(Self::close, now);
    }

    fn credit(&mut self, cents: u32) -> Result<(), ()> {
        self.balance += i64::from(cents);
        if cents.is_multiple_of(3) { Err(()) } else { Ok(()) }
    }

    /// Takes virtual time, so that faults can interrupt it.
    #[expect(clippy::unwrap_used, reason = "the future never completes")]
    async fn mail((): &(), (): (), _: EffectId) -> Result<(), !> {
        timeout(Duration::from_millis(300), pending::<()>()).await.unwrap_err();
        Ok(())
    }

    fn settle(
        &mut self,
        (cents, sent): (u32, SystemTime),
        result: Delivery<(), ()>,
        cx: &mut Context<Self>,
    ) {
        self.balance += if result.is_err() { cents.into() } else { 0 };
        self.close(sent, (), cx);
    }

    fn close(&mut self, sent: SystemTime, (): (), cx: &mut Context<Self>) {
        self.open -= 1;
        if cx.now().duration_since(sent).is_ok_and(|it| it < Duration::from_secs(10)) {
            // An invalid message fails the handler without the output of a panic.
            cx.send(Self::shop(cx).credit(1).key("invalid"));
        }
    }
}

impl Hesitant {
    #[expect(clippy::unwrap_used, reason = "the name is valid")]
    fn shop(cx: &Context<Self>) -> HesitantRef {
        Self::named(cx.supervisor(), "shop").unwrap()
    }
}

#[test]
fn parked_results_keep_the_total_and_take_effect_once() {
    let reports = run_seeds(by_tier(8, 1_000), |seed| {
        let payments = Entities::writing(|it, n| HesitantRef::from(it).pay(n).into());
        let test = FaultTest::new(seed, || ChildKinds::default().kind(Hesitant::kind()));
        let test = test.clients(payments).invariant("constant total", |states| {
            let all = states.of::<Hesitant>()?;
            let total: i64 = all.values().map(|it| it.balance).sum();
            let is_exact = total == 0 && all.values().all(|it| it.open == 0);
            if is_exact { Ok(()) } else { Err(format!("{all:?}")) }
        });
        Ok(test.run()?)
    });
    assert!(reports.iter().any(|it| it.has_checked_invariants));
}

#[test]
fn backup_at_a_random_moment_keeps_the_total() {
    let reports = run_seeds(by_tier(8, 2_000), |seed| Ok(transfers(seed).backup().run()?));
    assert!(reports.iter().any(|it| it.has_checked_backup));
}

/// With these seeds, money moves while the store is read. Few others have a transfer at that moment.
#[test]
fn backup_during_transfers_is_from_one_instant() {
    for seed in [31, 41, 55] {
        assert!(transfers(seed).backup().run().unwrap().has_checked_backup, "seed {seed}");
    }
}

#[test]
fn wallet_gets_a_refund_if_its_transfer_is_refused() {
    let mut cluster = SimCluster::new(3, 0, || ChildKinds::default().kind(Wallet::kind())).unwrap();
    let member = cluster.supervisor("m0").unwrap();
    let wallets = ["ada", "bob"].map(|it| Wallet::named(&member, it).unwrap());
    let [ada, _] = wallets.clone();
    let transfers = async move {
        ada.deposit(2_000_000).await.unwrap();
        for cents in [600_000, 500_000] {
            ada.transfer("bob", cents).await.unwrap();
        }
    };
    cluster.block_on(transfers).unwrap();
    cluster.run_for(Duration::from_secs(5)).unwrap();
    let balances = wallets.map(|it| cluster.block_on(it.balance()).unwrap());
    assert_eq!(balances, [Ok(1_400_000), Ok(600_000)]);
}
