//! Runs a test in both homes: with its entities as children, and as rows.

use std::cell::Cell;

use pogo_core::{
    id::{ChildId, IdError},
    node::{ChildInfo, Status},
};
use pogo_runtime::{
    ChildKinds, Supervisor,
    internal::{self, sharding},
};
use pogo_sim::{kit::SimCluster, plan::BackendKind};

use crate::fixture::SECOND;

thread_local! {
    static IN_ROWS: Cell<bool> = const { Cell::new(false) };
}

/// Repeats these tests in a module `in_rows`, with all kinds sharded.
macro_rules! also_in_rows {
    ($($test:ident),* $(,)?) => {
        mod in_rows {$(
            #[test]
            fn $test() {
                crate::homes::with_rows(super::$test);
            }
        )*}
    };
}
pub(crate) use also_in_rows;

/// Shards all kinds of the clusters that `test` starts.
pub(crate) fn with_rows<T>(test: impl FnOnce() -> T) -> T {
    IN_ROWS.set(true);
    let result = test();
    IN_ROWS.set(false);
    result
}

/// Starts a cluster in the home of the current test.
pub(crate) fn cluster(
    backend: BackendKind,
    members: usize,
    kinds: impl Fn() -> Result<ChildKinds, IdError> + 'static,
) -> SimCluster {
    if !IN_ROWS.get() {
        return SimCluster::over(backend, members, 1, kinds).unwrap();
    }

    let sharded = move || kinds().map(sharding::shard_all);
    let mut sim = SimCluster::over(backend, members, 1, sharded).unwrap();
    sim.run_for(SECOND * 2).unwrap();
    sim.settle().unwrap();

    let known = sharding::sharded_kinds(&sim.supervisor("m0").unwrap());
    assert_eq!(known.is_empty(), backend == BackendKind::Gossip);
    sim
}

/// Waits until the run of an edited row has been aborted. Until then, the outcome of a repeated write can be unknown.
pub(crate) fn await_edit(sim: &mut SimCluster) {
    if IN_ROWS.get() {
        sim.run_for(SECOND * 3 / 2).unwrap();
    }
}

/// Returns the members that have a run of the entity.
pub(crate) fn runners(sim: &SimCluster, id: &ChildId) -> Vec<String> {
    let members = sim.members().into_iter().map(|it| it.to_string());
    members.filter(|it| sharding::is_running(&sim.supervisor(it).unwrap(), id)).collect()
}

/// Looks an entity up. A row that is idle or running gets its status from the members, and the health of its shard.
pub(crate) fn lookup(
    sim: &mut SimCluster,
    member: Supervisor<()>,
    id: &ChildId,
) -> Option<ChildInfo> {
    let placed = sharding::placed_child(&member, id);
    let is_idle = runners(sim, id).is_empty();
    let id = id.clone();

    let lookup = async move {
        let child = if placed == id {
            internal::lookup_child(&member, &id).await.unwrap()
        } else {
            member.lookup(&id).await.unwrap()
        };
        let is_stopped =
            |it: &ChildInfo| matches!(it.status, Status::Paused | Status::Quarantined { .. });
        if placed == id || child.as_ref().is_some_and(is_stopped) {
            return child;
        }

        let mut shard = internal::lookup_child(&member, &placed).await.unwrap()?;
        let prefix = format!("{id:?}: ");
        shard.unhealthy = shard.unhealthy.map(|it| it.trim_start_matches(&prefix).to_owned());
        if shard.unhealthy.is_none() {
            internal::stored_state(&member, &id).await.unwrap()?;
        }
        shard.status = if is_idle { Status::Idle } else { Status::Running };
        shard.id = id;
        Some(shard)
    };
    sim.block_on(lookup).unwrap()
}
