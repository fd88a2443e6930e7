//! A release changes the mode of existing entities (R39).

use std::{
    num::NonZeroU32,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};

use pogo_core::spec::{Args, ChildSpec, Exclusivity};
use pogo_entity::{Context, Entity, Handlers, Reply};
use pogo_runtime::{ChildKinds, ModeChange, RestoreOptions};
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

/// A release of the cell that names no mode.
#[derive(Default, Serialize, Deserialize)]
struct PlainCell;

impl PlainCell {
    #[expect(clippy::unused_async, reason = "every handler is async")]
    async fn set(&mut self, (): (), _: &mut Context<Self>) -> Reply<()> {
        Ok(())
    }
}

impl Entity for PlainCell {
    const KIND: &str = "cell";
    type Shared = ();

    fn handlers(on: Handlers<Self>) -> Handlers<Self> {
        on.write("set", Self::set)
    }
}

fn posted_spec() -> ChildSpec {
    ChildSpec::of_kind("cell/a".parse().unwrap(), "cell".parse().unwrap(), Args::new(&()).unwrap())
}

/// Returns a cluster that got the spec while its kind had no mode. Members that boot later name a quorum.
fn cluster_with_posted_spec() -> SimCluster {
    let is_updated = Arc::new(AtomicBool::new(false));
    let release = Arc::clone(&is_updated);
    let kinds = move || {
        let none = ChildKinds::default();
        if release.load(Ordering::Relaxed) {
            none.kind(Cell::<true>::kind(()))
        } else {
            none.kind(PlainCell::kind(()))
        }
    };
    let mut sim = SimCluster::over(BackendKind::Gossip, 3, 1, kinds).unwrap();
    let member = sim.supervisor("m0").unwrap();
    sim.block_on(async move { member.start_child(posted_spec()).await }).unwrap().unwrap();
    let cell = PlainCell::named(&sim.supervisor("m0").unwrap(), "a").unwrap();
    sim.block_on(async move { cell.write(PlainCell::set, ()).await }).unwrap().unwrap();
    assert_eq!(posted_mode(&mut sim), None);

    is_updated.store(true, Ordering::Relaxed);
    sim
}

fn posted_mode(sim: &mut SimCluster) -> Option<Exclusivity> {
    let member = sim.supervisor("m0").unwrap();
    let read = async move { member.spec(&posted_spec().id).await };
    let spec = sim.block_on(read).unwrap().unwrap().unwrap();

    assert_eq!(spec.exclusivity, None, "a list would replace a spec that has changed");
    spec.resolved_exclusivity()
}

#[test]
fn existing_entity_that_no_call_has_created_gets_the_mode_of_its_kind() {
    let mut sim = cluster_with_posted_spec();
    for member in ["m0", "m1", "m2"] {
        sim.drain(member, MINUTE).unwrap();
        sim.run_for(SECOND * 3).unwrap();
        sim.boot(member).unwrap();
        sim.run_for(SECOND * 3).unwrap();
    }

    sim.run_for(SECOND * 10).unwrap();
    assert_eq!(changes(&mut sim), []);
    assert_eq!(posted_mode(&mut sim), Some(QUORUM));
}

#[test]
fn restored_entity_that_no_call_has_created_gets_the_mode_of_its_kind() {
    let mut source = cluster_with_posted_spec();
    let member = source.supervisor("m0").unwrap();
    let snapshot = source.block_on(async move { member.save_snapshot().await }).unwrap().unwrap();

    // Two voters are too few for a later change of the mode.
    let kinds = || ChildKinds::default().kind(Cell::<true>::kind(()));
    let mut sim = SimCluster::over(BackendKind::Gossip, 2, 1, kinds).unwrap();
    let member = sim.supervisor("m0").unwrap();
    let mut options = RestoreOptions::default();
    options.allow_inexact = true;
    let restore = async move { member.restore_snapshot(&snapshot, options, |_| ()).await };
    sim.block_on(restore).unwrap().unwrap();

    assert_eq!(posted_mode(&mut sim), Some(QUORUM));
}
