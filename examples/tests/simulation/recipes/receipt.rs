//! An order is paid once, and its receipt is sent with one id.

use std::sync::{Arc, Mutex};

use pogo::{
    ChildKinds,
    entity::{Context, EffectId},
};
use serde::{Deserialize, Serialize};

use super::{check, driver::driven, outside};

#[derive(Default, Serialize, Deserialize)]
struct Order {
    is_paid: bool,
}

#[derive(Debug, Serialize, Deserialize)]
struct AlreadyPaid;

struct Mailer {
    from: &'static str,
}

#[pogo::entity(kind = "order", shared = Mailer)] // all orders on a member share one mailer
impl Order {
    fn is_paid(&self) -> bool {
        self.is_paid
    }

    fn pay(&mut self, address: String, cx: &mut Context<Self>) -> Result<(), AlreadyPaid> {
        if self.is_paid {
            return Err(AlreadyPaid);
        }
        self.is_paid = true;
        cx.effect(Self::send_receipt, address); // runs once this change is stored, and is retried until it succeeds
        Ok(())
    }

    async fn send_receipt(mailer: &Mailer, to: String, id: EffectId) -> std::io::Result<()> {
        println!("receipt {id} from {} to {to}", mailer.from);
        Ok(())
    }
}

#[test]
fn each_paid_order_has_one_payment_and_one_receipt() {
    check(|seed| {
        let accepted = Arc::<Mutex<Vec<String>>>::default();
        let shared = Arc::clone(&accepted);
        let kinds = || ChildKinds::default().kind(Order::kind(Mailer { from: "shop" }));
        let test = driven(seed, kinds, move |member, step| {
            let accepted = Arc::clone(&shared);
            let name = (step / 2).to_string();
            async move {
                if Order::named(&member, &name).unwrap().pay(name.clone()).await.is_ok() {
                    accepted.lock().unwrap().push(name);
                }
            }
        })?;
        Ok(test.invariant("receipts", move |states| {
            let mut paid = states.of::<Order>()?;
            outside::has_one_request_for_each(paid.keys().cloned(), 1)?;
            let accepted = accepted.lock().unwrap();
            match accepted.iter().find(|name| !paid.remove(*name).is_some_and(|it| it.is_paid())) {
                Some(name) => Err(format!("the payment of {name} was lost or accepted twice")),
                None => Ok(()),
            }
        }))
    });
}
