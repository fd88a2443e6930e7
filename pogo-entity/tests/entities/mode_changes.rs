//! A release changes the mode of existing entities (R39).

use std::{
    num::NonZeroU32,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};

use pogo_core::{
    runtime::{ChildKinds, ModeChange},
    spec::{ChildSpec, Exclusivity},
};
use pogo_entity::{Context, Entity, Handlers, Reply};
use pogo_sim::{kit::SimCluster, plan::BackendKind};
use serde::{Deserialize, Serialize};

use crate::fixture::{MINUTE, SECOND};

const QUORUM: Exclusivity = Exclusivity::Quorum { size: NonZeroU32::new(2).unwrap() };

#[derive(Default, Serialize, Deserialize)]
struct Cell<const HAS_QUORUM: bool>;

impl<const HAS_QUORUM: bool> Cell<HAS_QUORUM> {
    #[expect(clippy::unused_async, reason = "every handler is async")]
    async fn set(&mut self, (): (), _: &mut Context<Self>) -> Reply<()> {
        Ok(())
    }
}

impl<const HAS_QUORUM: bool> Entity for Cell<HAS_QUORUM> {
    const KIND: &str = "cell";
    type Shared = ();

    fn handlers(on: Handlers<Self>) -> Handlers<Self> {
        on.write("set", Self::set)
    }

    fn configure(spec: ChildSpec) -> ChildSpec {
        spec.exclusivity(if HAS_QUORUM { QUORUM } else { Exclusivity::Available })
    }
}

fn changes(sim: &mut SimCluster) -> Vec<ModeChange> {
    let member = sim.supervisor("m0").unwrap();
    sim.block_on(async move { member.mode_changes().await }).unwrap().unwrap()
}

#[test]
fn change_begins_as_soon_as_the_rolling_update_has_ended() {
    let is_updated = Arc::new(AtomicBool::new(false));
    let release = Arc::clone(&is_updated);
    let kinds = move || {
        if release.load(Ordering::Relaxed) {
            ChildKinds::default().kind(Cell::<true>::kind(()))
        } else {
            ChildKinds::default().kind(Cell::<false>::kind(()))
        }
    };
    let mut sim = SimCluster::over(BackendKind::Gossip, 3, 1, kinds).unwrap();
    for name in 0..12 {
        let cell = Cell::<false>::named(&sim.supervisor("m0").unwrap(), name).unwrap();
        sim.block_on(async move { cell.write(Cell::set, ()).await }).unwrap().unwrap();
    }

    is_updated.store(true, Ordering::Relaxed);
    for member in ["m0", "m1", "m2"] {
        sim.run_for(SECOND * 3).unwrap();
        sim.drain(member, MINUTE).unwrap();
        sim.run_for(SECOND * 3).unwrap();
        sim.boot(member).unwrap();
    }
    assert_eq!(changes(&mut sim)[0].remaining, 12);
    let deadline = sim.now() + MINUTE;
    while changes(&mut sim).iter().any(|it| it.waits_for.is_some()) && sim.now() < deadline {
        sim.run_for(SECOND / 100).unwrap();
    }
    sim.run_for(SECOND / 2).unwrap();
    assert_eq!(changes(&mut sim), []);
}
