//! A release that cannot decode the rows stops its rollout.

use std::{cell::Cell, rc::Rc};

use pogo_runtime::{ChildKinds, internal};
use pogo_sim::{kit::SimCluster, plan::BackendKind};
use serde::{Deserialize, Serialize};

use super::operations::counts;
use crate::{
    fixture::{MINUTE, SECOND},
    homes, pogo,
};

const CARTS: usize = 100;
/// Part of a state. Listings need no permission to read states, so they must not show it.
const SECRET: &str = "card-4111";

#[derive(Default, Serialize, Deserialize)]
struct Cart {
    items: u32,
}

#[pogo::entity(kind = "cart", sharded)]
impl Cart {
    fn add(&mut self) -> u32 {
        self.items += 1;
        self.items
    }
}

/// A release that has changed the type of a field.
#[derive(Default, Serialize, Deserialize)]
struct NewCart {
    items: String,
}

#[pogo::entity(kind = "cart", sharded)]
impl NewCart {
    fn add(&mut self) -> u32 {
        self.items.push_str(SECRET);
        0
    }
}

/// Returns a cluster with idle carts, and the switch that gives the next processes the new release.
fn cluster(is_new: bool) -> (SimCluster, Rc<Cell<bool>>) {
    let is_new = Rc::new(Cell::new(is_new));
    let release = Rc::clone(&is_new);
    let kinds = move || {
        let kinds = ChildKinds::default();
        if release.get() { kinds.kind(NewCart::kind()) } else { kinds.kind(Cart::kind()) }
    };
    let mut sim = homes::with_rows(|| homes::cluster(BackendKind::Store, 3, kinds));

    for name in 0..CARTS {
        add(&mut sim, name).unwrap();
    }
    sim.run_for(MINUTE * 3).unwrap();
    (sim, is_new)
}

fn add(sim: &mut SimCluster, name: usize) -> Result<u32, String> {
    let cart = Cart::named(&sim.supervisor("m0").unwrap(), name).unwrap();
    sim.block_on(cart.add()).unwrap().map_err(|it| it.to_string())
}

/// Restarts the member `m2`, and returns the problems that then halt the rollout.
fn upgrade(sim: &mut SimCluster) -> Vec<String> {
    sim.drain("m2", SECOND * 10).unwrap();
    sim.run_for(SECOND * 15).unwrap();
    sim.boot("m2").unwrap();
    sim.run_for(MINUTE).unwrap();

    let member = sim.supervisor("m2").unwrap();
    let problems = sim
        .block_on(async move { internal::inspect(&member, |node| node.rollout_problems()).await });
    let problems = problems.unwrap().unwrap().into_iter();
    problems.filter(|it| it.halts).map(|it| format!("{it:?}")).collect()
}

#[test]
fn release_that_cannot_decode_the_rows_gets_no_shard() {
    let (mut sim, is_new) = cluster(false);
    is_new.set(true);

    let problems = upgrade(&mut sim);
    assert!(problems.iter().any(|it| it.contains("cannot decode the state of")), "{problems:?}");
    assert!((0..CARTS).all(|name| add(&mut sim, name) == Ok(2)));
    assert_eq!(counts(&mut sim).failing, 0);
}

#[test]
fn rows_that_no_release_can_decode_halt_no_rollout_and_are_counted() {
    let (mut sim, is_new) = cluster(true);
    is_new.set(false);
    for member in ["m0", "m1", "m2"] {
        sim.crash(member).unwrap();
    }
    sim.run_for(MINUTE).unwrap();
    for member in ["m0", "m1", "m2"] {
        sim.boot(member).unwrap();
    }
    sim.run_for(MINUTE * 3).unwrap();

    assert!(add(&mut sim, 0).is_err());
    assert!(counts(&mut sim).failing > 0);

    let member = sim.supervisor("m0").unwrap();
    let id = "cart/0".parse().unwrap();
    let row = sim.block_on(async move { member.lookup(&id).await });
    let listed = format!("{:?}", row.unwrap().unwrap());
    assert!(listed.contains("expected u32") && !listed.contains(SECRET), "{listed}");

    assert_eq!(upgrade(&mut sim), [""; 0]);
}
