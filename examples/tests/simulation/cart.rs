//! The example of `docs/library/testing.md`.

use pogo_sim::kit::{Entities, FaultTest};

#[derive(Default, serde::Serialize, serde::Deserialize)]
struct Cart(Vec<u32>);

#[pogo::entity(kind = "cart")]
impl Cart {
    fn add(&mut self, item: u32) {
        self.0.push(item);
    }
}

#[test]
fn cart_keeps_its_items() {
    for seed in 0..20 {
        let carts = Entities::new(|it, n| CartRef::from(it).add(n).into(), |cart: Cart| cart.0);
        let kinds = || pogo::ChildKinds::default().kind(Cart::kind());
        FaultTest::new(seed, kinds).clients(carts).run().unwrap();
    }
}
