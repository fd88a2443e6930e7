//! A card is charged with one idempotency key, and the order learns the result.

use pogo::{
    ChildKinds,
    entity::{Context, EffectId},
};
use serde::{Deserialize, Serialize};

use super::{check, driver::driven, outside};

struct Provider {
    url: String,
}

#[derive(Default, Serialize, Deserialize)]
enum Order {
    #[default]
    Open,
    Paying,
    Paid,
}

#[pogo::entity(kind = "order", shared = Provider)]
impl Order {
    fn pay(&mut self, cents: u64, cx: &mut Context<Self>) {
        if matches!(self, Self::Open) {
            *self = Self::Paying;
            cx.effect(Self::charge, cents).then(Self::charged, ());
        }
    }

    /// Returns whether the card was accepted.
    async fn charge(provider: &Provider, cents: u64, id: EffectId) -> std::io::Result<bool> {
        println!("POST {}/charges, Idempotency-Key: {id}, amount: {cents}", provider.url);
        Ok(true)
    }

    fn charged(&mut self, is_accepted: bool) {
        *self = if is_accepted { Self::Paid } else { Self::Open };
    }
}

#[test]
fn each_order_is_charged_with_one_key_and_ends_as_paid() {
    check(|seed| {
        let kinds = || ChildKinds::default().kind(Order::kind(Provider { url: "bank".into() }));
        let test = driven(seed, kinds, |member, step| async move {
            // The amount identifies the order. The invariant covers every outcome of the call.
            let cents = u64::from(step / 2);
            let _outcome = Order::named(&member, cents).unwrap().pay(cents).await;
        })?;
        Ok(test.invariant("charges", |states| {
            let orders = states.of::<Order>()?;
            if let Some((name, _)) = orders.iter().find(|(_, it)| !matches!(it, Order::Paid)) {
                return Err(format!("the order {name} is not paid"));
            }
            outside::has_one_request_for_each(orders.into_keys(), 3)
        }))
    });
}
