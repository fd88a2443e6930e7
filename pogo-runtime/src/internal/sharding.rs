//! What `pogo-entity`, `pogo-http` and the simulator need for sharded entities.

#![expect(clippy::disallowed_types, reason = "entities take times from the public API")]

use std::{collections::BTreeMap, time::SystemTime};

use pogo_core::{
    id::{ChildId, Kind, MemberName},
    membership::rows::RowRequest,
    node::{ChildInfo, StartChildError},
    spec::ChildSpec,
};

use crate::{
    child::{context::ChildContext, entity_support::EntitySettings, sharding::check_entity},
    error::Stopped,
    handle::{child_ref::ChildRef, rows::listing::list_rows, supervisor::Supervisor},
    host::{self, HostInput},
    operations::{
        rows::census::{ShardedKind, row_problems},
        shards,
        snapshot::SnapshotError,
    },
    simulation::child_runner::{ChildKinds, ChildRunner},
};
pub use crate::{
    handle::{child_ref::call_receiver, rows::listing::RowListing},
    host::{OutboxRetry, OutboxStatus, Workload},
    operations::rows::census::RowProblems,
};

/// Sets whether the calls of a reference wait for the shards of its kind, instead of creating a child.
pub const fn expecting_shards<C>(mut entity: ChildRef<C>, is_sharded: bool) -> ChildRef<C> {
    entity.is_sharded = is_sharded;
    entity
}

/// Checks the spec of one entity of a sharded kind.
///
/// # Errors
/// Fails if the spec has a setting that its shard would ignore.
pub fn check_spec(settings: EntitySettings, spec: &ChildSpec) -> Result<(), StartChildError> {
    let checked =
        settings.shard_template(&spec.kind).and_then(|template| check_entity(spec, &template));
    checked.map_err(|reason| StartChildError::Args {
        kind: spec.kind.clone(),
        reason: reason.to_owned(),
    })
}

/// Returns whether the entity is a row, and not a child.
pub fn is_hosted<S>(entity: &ChildContext<S>) -> bool {
    host::is_hosted(entity.run())
}

/// Returns the stored alarm of an entity that is starting.
///
/// # Errors
/// Returns [`Stopped`] if the supervisor has stopped.
pub async fn first_alarm<S>(entity: &ChildContext<S>) -> Result<Option<SystemTime>, Stopped> {
    if is_hosted(entity) { Ok(entity.inherited_alarm()) } else { entity.alarm_time().await }
}

/// Describes the entity's further checkpoints to its host, if it has one. Until the first call, they have no workload.
pub fn report_workload<S>(entity: &ChildContext<S>, workload: Workload, outbox: OutboxStatus) {
    entity.notify_host(|id| HostInput::Workload(id, workload, outbox));
}

/// Describes the outbox in the entity's latest checkpoint to its host, if it has one.
pub fn report_outbox<S>(entity: &ChildContext<S>, outbox: OutboxStatus) {
    entity.notify_host(|id| HostInput::Outbox(id, outbox));
}

/// Returns what the previous run has reported about the outbox of an entity that is starting. Call this once, after
/// [`ChildContext::inherited`].
pub fn first_outbox<S>(entity: &ChildContext<S>) -> OutboxStatus {
    entity.take_inherited_outbox()
}

/// Notifies the entity's host, if it has one, that a member has begun or renewed a watch.
pub fn report_watch<S>(entity: &ChildContext<S>) {
    entity.notify_host(HostInput::Watched);
}

/// Returns the child that decides where `id` runs: its shard, or else `id` itself.
pub fn placed_child<B>(member: &Supervisor<B>, id: &ChildId) -> ChildId {
    member.homes().shard_of(id).map_or_else(|| id.clone(), |shard| shard.id.clone())
}

/// Returns whether `member` has a run of the entity.
pub fn is_running<B>(member: &Supervisor<B>, id: &ChildId) -> bool {
    member.inner.router.local_runs.run(id).is_some()
}

/// Returns the kinds that `member` knows to have rows.
pub fn sharded_kinds<B>(member: &Supervisor<B>) -> Vec<Kind> {
    member.homes().sharded_kinds()
}

/// Returns whether `id` belongs to a sharded kind.
pub fn is_row<B>(member: &Supervisor<B>, id: &ChildId) -> bool {
    member.homes().shard_of(id).is_some()
}

/// Returns the last id that the next page has examined, or `None` at the end, and the entities in that page.
///
/// # Errors
/// Fails if the supervisor has stopped, or if the rows cannot be read. That is not retried.
pub async fn list(
    member: &Supervisor<()>,
    listing: RowListing,
) -> Result<(Option<ChildId>, Vec<ChildInfo>), SnapshotError> {
    Ok(list_rows(&member.access(), listing).await?)
}

/// Returns up to `limit` entities of each sort of problem that `counts` shows.
///
/// # Errors
/// As for [`list`].
pub async fn problems(
    member: &Supervisor<()>,
    counts: &ShardedKind,
    limit: u32,
) -> Result<RowProblems, SnapshotError> {
    Ok(row_problems(&member.access(), counts, limit).await?)
}

/// Returns the number of running entities of each sharded kind that `member` runs, and its limit for all of them.
pub fn places(member: &Supervisor<()>) -> (BTreeMap<Kind, u64>, u64) {
    let kinds = &member.inner.kinds;
    let mut counts = BTreeMap::new();

    if member.homes().has_rows() && kinds.sharded().next().is_some() {
        counts = member.inner.router.local_runs.count_hosted();
        for (kind, _) in kinds.sharded() {
            counts.entry(kind.clone()).or_default();
        }
    }
    (counts, kinds.host.max_running as u64)
}

/// Returns whether `member` serves the first shard of `kind`.
pub fn leads(member: &Supervisor<()>, kind: &Kind) -> bool {
    member.homes().leads(kind)
}

/// Purges the tombstones of deleted rows ahead of the store's schedule.
///
/// # Errors
/// Fails if the store has no rows or does not respond.
pub async fn purge_tombstones(member: &Supervisor<()>) -> Result<(), SnapshotError> {
    member.access().ask_rows(RowRequest::Purge).await?;
    Ok(())
}

/// Gives a manually driven member a backend with rows. Call this after `with_supervisor`, with a seed that no other process has.
pub fn use_rows(runner: &mut ChildRunner, member: MemberName, seed: u64) {
    runner.runs.use_rows(member, shards::count_on("memory"), seed);
}

/// Shards the kinds of entities that are registered so far, so that one test can cover both homes.
pub fn shard_all(mut kinds: ChildKinds) -> ChildKinds {
    for kind in kinds.0.entities().keys() {
        kinds.0.add_shards(kind);
    }
    kinds
}

/// Makes a simulated member run every sharded entity that it calls, as if it had a duplicate of each shard.
pub const fn duplicate_shards(mut kinds: ChildKinds) -> ChildKinds {
    kinds.0.host.duplicates_shards = true;
    kinds
}
