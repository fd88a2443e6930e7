//! A transfer that crashes the receiver's members is refunded, and changes no total.

use std::{cell::Cell, rc::Rc};

use pogo::{
    ChildKinds,
    entity::{Cause, Context, Delivery, DeliveryError},
};
use pogo_sim::kit::{Entities, FaultTest, crash_member};
use pogo_test_support::by_tier;
use serde::{Deserialize, Serialize};

use crate::run_seeds;

#[derive(Debug, Default, Serialize, Deserialize)]
struct Payer {
    balance: i64,
    /// The transfers whose results it has not handled.
    open: i64,
    has_seen_crash: bool,
}

/// Whether one of the transfers to `b` is fatal.
struct Setup {
    has_fatal_transfer: bool,
}

#[pogo::entity(kind = "payer", shared = Setup)]
impl Payer {
    fn pay(&mut self, cents: u32, cx: &mut Context<Self>) {
        let name = if cx.name() == "a" { "b" } else { "a" };
        let other = Self::named(cx.supervisor(), name).expect("a valid name");
        self.balance -= i64::from(cents);
        self.open += 1;
        cx.send(other.credit(cents)).then(Self::settle, cents);
    }

    async fn credit(&mut self, cents: u32, cx: &mut Context<Self>) {
        self.balance += i64::from(cents);
        if cx.shared().has_fatal_transfer && cx.name() == "b" && cents == 3 {
            crash_member(cx.supervisor()).await;
        }
    }

    #[expect(clippy::needless_pass_by_value, reason = "a result handler owns its result")]
    fn settle(&mut self, cents: u32, result: Delivery<()>) {
        self.open -= 1;
        self.balance += if result.is_err() { cents.into() } else { 0 };
        self.has_seen_crash |=
            matches!(result, Err(DeliveryError::Failed { cause: Cause::Crashed, .. }));
    }
}

/// The plans add fatal inputs for other entities, and repeated stalls.
#[test]
fn fatal_inputs_and_stalls_keep_the_total() {
    let has_refund = Rc::new(Cell::new(false));
    let reports = run_seeds(by_tier(20, 2_000), |seed| {
        let payments = Entities::writing(|it, n| PayerRef::from(it).pay(n + 1).into());
        let has_refund = Rc::clone(&has_refund);
        let setup = move || Setup { has_fatal_transfer: seed % 3 == 0 };
        let test = FaultTest::new(seed, move || ChildKinds::default().kind(Payer::kind(setup())))
            .clients(payments.with(|it| it.max_writes = 12))
            .invariant("constant total", move |states| {
                let all = states.of::<Payer>()?;
                has_refund.set(has_refund.get() || all.values().any(|it| it.has_seen_crash));
                let total: i64 = all.values().map(|it| it.balance).sum();
                let is_exact = total == 0 && all.values().all(|it| it.open == 0);
                if is_exact { Ok(()) } else { Err(format!("{all:?}")) }
            });
        Ok(test.run()?)
    });
    assert!(reports.iter().any(|it| it.has_checked_invariants && it.crashed_by_input == 2));
    assert!(has_refund.get());
}
