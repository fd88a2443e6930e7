//! Reads a snapshot from the backend.

use pogo_core::{
    id::ChildId,
    membership::{Guarantee, TokenEpoch, rows::FailoverVerdict},
    node::features::snapshot::{
        ClusterSnapshot, Coverage, Origin, SavedChild, cordon_key, epoch_key, state_json,
    },
};

use super::{SnapshotError, batches, dump::Dump, marker::read_marker};
use crate::{
    handle::{
        access::{Access, AccessError, unavailable},
        supervisor::Supervisor,
    },
    operations::{
        loss::{failover_verdict, record_loss},
        rows::states::row_checkpoint,
    },
};

const DURING_RESTORE: &str =
    "a restore has not finished, or the store has lost data; see `pogo status`";

/// # Save a snapshot
impl<B> Supervisor<B> {
    /// Copies this scope's specs, child state, alarms, marks of stopped and finished children, sets, cordons, sharded
    /// entities and fencing epoch. Any backend can [restore](Self::restore_snapshot) the result.
    ///
    /// Children keep running. The snapshot is *exact*: it has all records as of one instant, so a restore neither loses nor
    /// repeats a message between entities. If the backend cannot provide that, the children are read one after another, and
    /// [`why_inexact`](ClusterSnapshot::why_inexact) returns the reason. It also does if entities can fork, or if a restore is
    /// [unfinished](Self::unfinished_restore), or after a [loss of data](Self::data_losses). The restore of such a snapshot needs
    /// [`allow_inexact`](crate::RestoreOptions::allow_inexact).
    ///
    /// To include the state that children hand over when they stop, shut down all other members
    /// first and call this on a member with [weight](crate::Builder::weight) 0.
    ///
    /// The result holds all states in memory. For a large cluster, use [`stream_snapshot`](Self::stream_snapshot).
    ///
    /// # Errors
    /// Returns [`SnapshotError`] if the supervisor has stopped, or if a read keeps failing for 30 s.
    ///
    /// # Cancel safety
    /// This method is cancel safe.
    pub async fn save_snapshot(&self) -> Result<ClusterSnapshot, SnapshotError> {
        let member = &self.access();
        let mut snapshot = new_outline(member).await?;

        let why_inexact = match Dump::read(member, &mut snapshot, false).await? {
            Ok(mut dump) => {
                while let Some(batch) = dump.next_batch().await? {
                    snapshot.children.extend(batch);
                }
                while let Some(chunk) = dump.next_chunk().await? {
                    snapshot.rows.push(chunk);
                }
                dump.obstacle
            }
            Err(reason) => {
                add_each_child(member, &mut snapshot, &reason).await?;
                Some(reason)
            }
        };

        add_alarms(member, &mut snapshot).await?;
        snapshot.epoch = read_epoch(member).await?;
        set_origin(member, &mut snapshot, why_inexact);
        Ok(snapshot)
    }
}

async fn add_each_child(
    member: &Access,
    snapshot: &mut ClusterSnapshot,
    why_inexact: &str,
) -> Result<(), SnapshotError> {
    let listed = list_children(member, snapshot, why_inexact).await?;
    for batch in batches(&listed, |(_, has_state)| super::assumed_bytes(*has_state)) {
        let ids: Vec<_> = batch.iter().map(|(id, _)| id.clone()).collect();
        let stored = member.retrying(|| member.get_children(&ids)).await?;

        let children = ids.into_iter().zip(stored);
        snapshot.children.extend(children.filter_map(|(id, records)| SavedChild::new(id, records)));
    }
    Ok(())
}

pub(super) fn set_origin(
    member: &Access,
    snapshot: &mut ClusterSnapshot,
    why_inexact: Option<String>,
) {
    let why_inexact = why_partial(snapshot).map(str::to_owned).or(why_inexact);
    let scope = member.scope().map(|scope| scope.as_str().to_owned());
    snapshot.origin = Some(Origin { scope, why_inexact });
}

/// Returns why the snapshot may lack children. This reason takes precedence over any other.
pub(super) fn why_partial(snapshot: &ClusterSnapshot) -> Option<&'static str> {
    (snapshot.coverage == Coverage::DuringRestore).then_some(DURING_RESTORE)
}

/// Returns a snapshot that has only the alarms and the number of running children.
#[expect(
    clippy::redundant_closure_for_method_calls,
    reason = "a path is not generic over the lifetime"
)]
pub(super) async fn new_outline(member: &Access) -> Result<ClusterSnapshot, SnapshotError> {
    member.retrying(|| member.check_synced()).await?;
    member.retrying(|| record_loss(member)).await?;
    let is_rolled_back = member.read(|node| node.has_rolled_back_entity()).await?
        || member.retrying(|| failover_verdict(member)).await? != FailoverVerdict::Safe;

    Ok(ClusterSnapshot {
        epoch: None,
        running: member.read(|node| node.count_held()).await?,
        cordons: Vec::new(),
        children: Vec::new(),
        sets: Vec::new(),
        alarms: member.read(|node| node.alarm_records()).await?,
        origin: None,
        coverage: if is_rolled_back { Coverage::DuringRestore } else { Coverage::Whole },
        forked: member.read(|node| node.forked_children().len()).await?,
        homes: Vec::new(),
        rows: Vec::new(),
    })
}

/// Begins a save that is not exact. Adds the sets and cordons to `outline`, and returns the sorted ids of the children. The
/// flag is `true` if the child has stored state.
pub(super) async fn list_children(
    member: &Access,
    outline: &mut ClusterSnapshot,
    why_inexact: &str,
) -> Result<Vec<(ChildId, bool)>, SnapshotError> {
    member.retrying(|| member.check_synced()).await?;
    let before = read_marker(member).await?;
    let (sets, mut listed, names) = member
        .read(|node| (node.set_records(), node.recorded_children(), node.cordoned_names()))
        .await?;
    listed.sort_unstable();

    // Rows have no inexact save. This check follows the listing, because the first row can appear meanwhile.
    if !member.stored_homes().await?.is_empty() {
        let reason = format!("a save with sharded entities must be exact, but {why_inexact}");
        return Err(unavailable(&reason).into());
    }

    let after = read_marker(member).await?;
    if after != before || after.is_some_and(|marker| marker.value.is_some()) {
        outline.coverage = Coverage::DuringRestore;
    }

    let keys: Vec<_> = names.iter().map(cordon_key).collect();
    let records = if keys.is_empty() {
        Vec::new()
    } else {
        member.retrying(|| member.get_records(keys.clone())).await?
    };
    outline.cordons =
        names.into_iter().zip(records).filter_map(|(name, record)| Some((name, record?))).collect();
    outline.sets = sets;
    Ok(listed)
}

/// Adds the current alarms. A save does this before and after it reads the states, so that no saved state lacks the
/// alarm that belongs to it.
#[expect(
    clippy::redundant_closure_for_method_calls,
    reason = "a path is not generic over the lifetime"
)]
pub(super) async fn add_alarms(
    member: &Access,
    snapshot: &mut ClusterSnapshot,
) -> Result<(), SnapshotError> {
    snapshot.alarms.extend(member.read(|node| node.alarm_records()).await?);
    Ok(())
}

pub(super) async fn read_epoch(member: &Access) -> Result<Option<TokenEpoch>, AccessError> {
    if member.retrying(|| member.check_synced()).await?.claims != Guarantee::None {
        return member.retrying(|| member.token_epoch(0)).await;
    }

    let carried = member.retrying(|| member.get_records(vec![epoch_key()])).await?.pop().flatten();
    Ok(carried.map(|record| TokenEpoch { number: record.stamp.version.hlc, counter: None }))
}

/// Reads the JSON of a child's latest checkpoint or handover. The child need not be running.
///
/// # Errors
/// Returns [`SnapshotError`] if the supervisor has stopped or the read fails. It is not retried.
///
/// # Cancel safety
/// This method is cancel safe.
pub async fn stored_state<B>(
    member: &Supervisor<B>,
    id: &ChildId,
) -> Result<Option<bytes::Bytes>, SnapshotError> {
    let member = &member.access();
    if member.homes().shard_of(id).is_some() {
        return Ok(row_checkpoint(member, id).await?);
    }

    let [state_key, _] = SavedChild::keys(id);
    let record = member.get_records(vec![state_key]).await?.pop().flatten();
    Ok(record.as_ref().and_then(state_json))
}

/// Returns the records of one child, so that the simulator can check a restore.
pub fn saved_child<'a>(snapshot: &'a ClusterSnapshot, id: &ChildId) -> Option<&'a SavedChild> {
    snapshot.children.iter().find(|child| child.id == *id)
}
