//! Decides whether the restore of a whole snapshot repairs a loss of data, or combines two instants (R51).

use std::collections::{BTreeMap, BTreeSet};

use pogo_core::{
    entity_format::without_start_markers,
    id::Kind,
    membership::Guarantee,
    node::features::snapshot::{Stored, is_runnable, state_json},
};

use super::{
    SnapshotError, batches,
    file::IndexedChild,
    restore::RestoreReport,
    row_targets::{RowTargets, kind_of},
    source::Source,
    target::Target,
};
use crate::{
    handle::{
        access::{Access, AccessError},
        rows::checkpoint::workload_of,
    },
    host::Workload,
    operations::{
        loss::{Consequence, LossRecord, change_loss_record, loss_record},
        rows::census::read_census,
    },
};

/// The unsharded entities of the cluster, compared with those of the snapshot.
#[derive(Default)]
struct Comparison {
    /// The kinds of the entities whose checkpoint is missing or older.
    lost: BTreeSet<Kind>,
    /// Whether an entity keeps a state that the snapshot does not have.
    has_others: bool,
}

/// Returns whether an entity has been deleted, or will soon delete itself. The status then shows none of its forks.
fn is_vacant(stored: &Stored) -> bool {
    let checkpoint = stored.state.as_ref().and_then(state_json);
    !stored.spec.as_ref().is_some_and(is_runnable)
        || checkpoint.is_none_or(|checkpoint| workload_of(&checkpoint) == Workload::Cleanup)
}

impl Target {
    /// Records what the restore will make of a loss. This precedes its first write, because restored entities soon change.
    pub(super) async fn begin_repair(
        &self,
        rows: &RowTargets,
        children: &[IndexedChild],
        source: &Source,
        is_continued: bool,
    ) -> Result<(), SnapshotError> {
        let member = &self.member;
        // Without a store, members cannot tell a lost checkpoint from one that a partition delays.
        if self.capabilities.claims == Guarantee::None {
            return Ok(());
        }

        let record = loss_record(member).await?;
        if is_continued && (record.kinds.is_empty() || record.is_restore_exact.is_some()) {
            return Ok(());
        }

        // A file without any of the lost kinds may have been saved after the loss.
        let repairs_rows = rows.homes.keys().any(|kind| record.kinds.contains_key(kind));
        let Comparison { lost, has_others } = self.compare(children, source).await?;
        if !repairs_rows && lost.is_empty() {
            return Ok(());
        }

        let is_exact = !has_others && !has_sharded_entities(member).await?;
        let mixed: BTreeMap<_, _> =
            lost.into_iter().filter(|_| !is_exact).map(|kind| (kind, Consequence::Mixed)).collect();

        let begin = |record: &mut LossRecord| {
            record.kinds.extend(mixed.clone());
            record.is_restore_exact = repairs_rows.then_some(is_exact);
        };
        change_loss_record(member, begin).await?;
        Ok(())
    }

    async fn compare(
        &self,
        children: &[IndexedChild],
        source: &Source,
    ) -> Result<Comparison, SnapshotError> {
        let entities: Vec<_> = children.iter().filter(|child| child.entity.is_some()).collect();
        let saved: BTreeSet<_> = entities.iter().map(|child| child.stateless.id.clone()).collect();

        let (known, has_others) = self
            .member
            .read(move |node| {
                let ids = node.recorded_children().into_iter();
                let (known, others): (BTreeMap<_, _>, BTreeMap<_, _>) =
                    ids.partition(|(id, _)| saved.contains(id));
                (known, others.iter().any(|(id, has_state)| *has_state && node.is_entity(id)))
            })
            .await?;
        let mut comparison = Comparison { has_others, ..Comparison::default() };

        let shared = entities.into_iter().filter(|child| known.contains_key(&child.stateless.id));
        let shared: Vec<_> = shared.cloned().collect();
        let now = self.member.clock().now().wall;

        for batch in batches(&shared, |child| super::assumed_bytes(child.has_state)) {
            let ids: Vec<_> = batch.iter().map(|child| child.stateless.id.clone()).collect();
            let stored = self.get_children(&ids).await?;

            for (saved, stored) in source.children(batch.to_vec()).await?.iter().zip(stored) {
                let plan = saved.plan(&stored, false, false, now);
                if plan.state.is_none() {
                    let current = stored.state.as_ref().and_then(state_json);
                    comparison.has_others |=
                        current.as_ref().map(without_start_markers) != saved.saved_state();
                } else if plan.fork.is_none() && stored.spec.as_ref().is_some_and(is_runnable) {
                    comparison.lost.extend(saved.entity().map(|entity| entity.kind));
                }
            }
        }
        Ok(comparison)
    }
}

async fn has_sharded_entities(member: &Access) -> Result<bool, AccessError> {
    if member.stored_homes().await?.is_empty() {
        return Ok(false);
    }
    Ok(member.retrying(|| read_census(member)).await?.iter().any(|census| census.rows > 0))
}

/// Returns the kinds of the saved entities that a restore has left out, and of which the status shows no fork.
///
/// A client can create a row just before its kind is closed. It can also create a child that stores nothing and deletes
/// itself, which looks like a deletion after the save. A cluster that has not lost its data has many real deletions.
pub(super) async fn incomplete_kinds(
    member: &Access,
    rows: &RowTargets,
    children: &[IndexedChild],
    report: &RestoreReport,
    is_continued: bool,
) -> Result<BTreeSet<Kind>, AccessError> {
    let homes = report.recreated.iter().filter_map(|id| rows.homes.get(kind_of(id)));
    let mut kinds: BTreeSet<_> = homes.map(|home| home.kind.clone()).collect();

    let has_lost_data = is_continued || report.restored > report.unchanged;
    if !has_lost_data {
        return Ok(kinds);
    }

    let is_skipped = |child: &&IndexedChild| {
        child.has_state && report.skipped.binary_search(&child.stateless.id).is_ok()
    };
    let skipped: Vec<_> = children.iter().filter(is_skipped).collect();

    for batch in batches(&skipped, |child| super::assumed_bytes(child.has_state)) {
        let ids: Vec<_> = batch.iter().map(|child| child.stateless.id.clone()).collect();
        let stored = member.retrying(|| member.get_children(&ids)).await?;

        let vacant = batch.iter().zip(stored).filter(|(_, stored)| is_vacant(stored));
        kinds.extend(vacant.filter_map(|(child, _)| Some(child.entity.as_ref()?.kind.clone())));
    }
    Ok(kinds)
}

/// Lets the kinds open, unless data was lost again during the restore. Only an exact restore also ends the report.
pub(super) async fn finish_repair(
    member: &Access,
    incomplete: &BTreeSet<Kind>,
) -> Result<(), AccessError> {
    let finish = |record: &mut LossRecord| {
        match record.is_restore_exact.take() {
            Some(true) => record.clear(),
            Some(false) => {
                record.kinds.values_mut().for_each(|kind| *kind = Consequence::Mixed);
            }
            None => {}
        }

        for kind in incomplete {
            record.kinds.entry(kind.clone()).or_insert(Consequence::Incomplete);
        }
    };
    change_loss_record(member, finish).await.map(drop)
}
