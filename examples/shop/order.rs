//! An order, which takes one payment, and expires if it stays unpaid.

use std::time::Duration;

use pogo::entity::{Context, EffectContext};
use serde::{Deserialize, Serialize};
use sqlx::{PgPool, query};

const DAY: Duration = Duration::from_hours(24);

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
enum Stage {
    #[default]
    Open,
    Paying,
    Paid,
}

#[derive(Clone, Default, Serialize, Deserialize)]
pub(crate) struct Order {
    cents: i64,
    stage: Stage,
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub(crate) enum Refusal {
    NotOpen,
    Empty,
}

#[pogo::entity(kind = "order", shared = PgPool)]
impl Order {
    pub(crate) fn show(&self) -> Self {
        self.clone()
    }

    pub(crate) fn add(&mut self, cents: u32, cx: &mut Context<Self>) -> Result<i64, Refusal> {
        if self.stage != Stage::Open {
            return Err(Refusal::NotOpen);
        }
        self.cents += i64::from(cents);
        cx.set_alarm(DAY);
        Ok(self.cents)
    }

    pub(crate) fn pay(&mut self, cx: &mut Context<Self>) -> Result<(), Refusal> {
        if self.stage != Stage::Open {
            return Err(Refusal::NotOpen);
        }
        if self.cents == 0 {
            return Err(Refusal::Empty);
        }
        self.stage = Stage::Paying;
        cx.cancel_alarm();
        cx.effect(Self::charge, self.cents).then(Self::charged, ());
        Ok(())
    }

    /// Stands for a payment provider. Returns whether it has accepted the card.
    async fn charge(_pool: &PgPool, cents: i64, cx: EffectContext) -> std::io::Result<bool> {
        // A restored order can be paid again under a new key, so the provider also gets its name.
        let order = cx.entity_name();
        tracing::info!("charging {cents} cents for {order} with the idempotency key {}", cx.id());
        Ok(true)
    }

    fn charged(&mut self, is_accepted: bool, cx: &mut Context<Self>) {
        if is_accepted {
            self.stage = Stage::Paid;
            cx.effect(Self::record_sale, self.cents);
        } else {
            self.stage = Stage::Open;
            cx.set_alarm(DAY);
        }
    }

    async fn record_sale(pool: &PgPool, cents: i64, cx: EffectContext) -> sqlx::Result<()> {
        let insert = query("INSERT INTO sales VALUES ($1, $2) ON CONFLICT DO NOTHING");
        insert.bind(cx.entity_name()).bind(cents).execute(pool).await?;
        Ok(())
    }

    fn alarm(&mut self, cx: &mut Context<Self>) {
        cx.delete();
    }
}

#[cfg(test)]
mod tests {
    use pogo::{Exit, entity::testing::TestContext};

    use super::*;

    #[tokio::test]
    async fn order_expires_after_a_declined_payment() -> Exit {
        let pool = PgPool::connect_lazy("postgres://localhost/unused")?; // never connects
        let mut cx = TestContext::named("17", pool)?;
        let mut order = Order::default();

        assert_eq!(order.add(250, &mut cx), Ok(250));
        assert_eq!(order.pay(&mut cx), Ok(()));
        assert_eq!(order.pay(&mut cx), Err(Refusal::NotOpen));

        let charge = cx.take_outbox()?.pop().ok_or("no effect")?;
        assert_eq!(charge.args::<i64>()?, 250);
        cx.handle_result(&mut order, &charge, false).await?;
        assert_eq!(order.stage, Stage::Open);

        cx.run_alarm(&mut order).await?;
        assert!(cx.is_deleted());
        Ok(())
    }
}
