//! Neither a cancelled transfer nor a restored backup changes the total.

use std::{cell::Cell, future::pending, rc::Rc, time::Duration};

use pogo::{
    ChildKinds,
    entity::{Cause, Context, Delivery, DeliveryError},
};
use pogo_sim::kit::{Entities, FaultTest};
use pogo_test_support::by_tier;
use serde::{Deserialize, Serialize};
use tokio::time::timeout;

use crate::run_seeds;

#[derive(Debug, Default, Serialize, Deserialize)]
struct Trader {
    balance: i64,
    /// The transfers whose results it has not handled.
    open: i64,
    has_cancellation: bool,
}

#[pogo::entity(kind = "trader")]
impl Trader {
    /// Sends two transfers to the other trader, so that one waits while the other is being applied.
    fn pay(&mut self, cents: u32, cx: &mut Context<Self>) {
        let name = if cx.name() == "a" { "b" } else { "a" };
        let other = Self::named(cx.supervisor(), name).expect("a valid name");
        for cents in [cents, cents * 100] {
            self.balance -= i64::from(cents);
            self.open += 1;
            cx.send(other.credit(cents)).then(Self::settle, cents);
        }
    }

    /// Takes virtual time, so that the operator finds pending messages.
    async fn credit(&mut self, cents: u32) {
        timeout(Duration::from_secs(1), pending::<()>()).await.expect_err("it never completes");
        self.balance += i64::from(cents);
    }

    #[expect(clippy::needless_pass_by_value, reason = "a result handler owns its result")]
    fn settle(&mut self, cents: u32, result: Delivery<()>) {
        self.open -= 1;
        self.balance += if result.is_err() { cents.into() } else { 0 };
        self.has_cancellation |=
            matches!(result, Err(DeliveryError::Failed { cause: Cause::Cancelled, .. }));
    }
}

#[test]
fn cancellations_and_a_backup_keep_the_total() {
    let has_refund = Rc::new(Cell::new(false));
    let reports = run_seeds(by_tier(4, 2_000), |seed| {
        let payments = Entities::writing(|it, n| TraderRef::from(it).pay(n + 1).into());
        let has_refund = Rc::clone(&has_refund);
        let test = FaultTest::new(seed, || ChildKinds::default().kind(Trader::kind()))
            .clients(payments.with(|it| it.max_writes = 12))
            .invariant("constant total", move |states| {
                let all = states.of::<Trader>()?;
                has_refund.set(has_refund.get() || all.values().any(|it| it.has_cancellation));
                let total: i64 = all.values().map(|it| it.balance).sum();
                let is_exact = total == 0 && all.values().all(|it| it.open == 0);
                if is_exact { Ok(()) } else { Err(format!("{all:?}")) }
            });
        Ok(test.cancel_messages().backup().run()?)
    });
    assert!(reports.iter().any(|it| it.has_checked_backup && it.cancellations > 0));
    assert!(has_refund.get());
}
