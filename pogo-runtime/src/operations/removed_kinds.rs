//! Finds and deletes the children of a kind that no live member registers.
//!
//! The deletion is never automatic, because the members of a role may only be scaled to zero.

use std::collections::{BTreeMap, BTreeSet};

use pogo_core::{
    id::{ChildId, Kind},
    node::{ChildInfo, Inspect, Listing},
    shard,
    shell::retire_command,
};

use super::{
    polled_list::poller_name,
    rows::retirement::{RetireError, check_no_senders, check_unused},
    snapshot::SnapshotError,
};
use crate::handle::access::{Access, unavailable};

/// The number of children that are deleted between two checks of the members.
const BATCH: usize = 250;
/// The most kinds that get a notice.
const MAX_NOTICES: usize = 20;

/// Retires a kind that is not sharded, together with the poller of its list.
pub(super) async fn retire_children(
    member: &Access,
    kind: &Kind,
    confirmed: Option<u64>,
    mut progress: impl FnMut(u64),
) -> Result<(), RetireError> {
    member.retrying(|| member.check_synced()).await?;
    let name = kind.clone();
    let ids = member.read(move |node| children_of(node, &name)).await?;
    if ids.is_empty() {
        return Err(RetireError::NotSharded { kind: kind.clone() });
    }

    check_job_unused(member, kind).await?;
    check_no_senders(member, kind, || progress(0)).await?;

    let children = ids.len() as u64;
    if confirmed.is_none_or(|count| count < children) {
        return Err(RetireError::UnconfirmedChildren { kind: kind.clone(), children });
    }

    let mut deleted = 0;
    for batch in ids.chunks(BATCH) {
        if deleted > 0 {
            check_job_unused(member, kind).await?;
        }
        for result in member.handle().terminate_children(batch.to_vec()).await {
            result.map_err(|error| {
                SnapshotError::from(unavailable(&format!("cannot stop a child: {error}")))
            })?;
        }

        deleted += batch.len() as u64;
        progress(deleted);
    }
    Ok(())
}

/// Fails if a member registers the kind, or the poller that would create its children again.
async fn check_job_unused(member: &Access, kind: &Kind) -> Result<(), RetireError> {
    check_unused(member, kind).await?;

    match Kind::new(poller_name(kind.as_str())) {
        Ok(poller) => check_unused(member, &poller).await,
        Err(_too_long) => Ok(()),
    }
}

fn children_of(node: Inspect<'_>, kind: &Kind) -> Vec<ChildId> {
    // Shards are deleted only with the rows of their entities.
    if shard::entity_kind(kind).is_some() {
        return Vec::new();
    }

    let poller = poller_name(kind.as_str());
    let is_of_job = |child: &ChildInfo| child.kind == *kind || child.kind.as_str() == poller;
    node.children(Listing::Global).into_iter().filter(is_of_job).map(|child| child.id).collect()
}

/// Returns a notice for each kind whose children can be retired. It also covers paused and idle children, which are never pending.
pub(crate) fn notices(node: Inspect<'_>) -> Vec<String> {
    if node.capabilities_if_synced().is_none() {
        return Vec::new();
    }

    let kinds = node.members().into_iter().flat_map(|member| member.kinds);
    let registered: BTreeSet<_> = kinds.map(|kind| kind.to_string()).collect();
    let mut counts: BTreeMap<String, u64> = node
        .kind_counts()
        .into_iter()
        .filter(|(kind, _)| shard::entity_kind(kind).is_none())
        .map(|(kind, counts)| (kind.to_string(), counts.by_status.values().sum()))
        .collect();

    // A kind sorts before its poller, so it claims that child first.
    let mut notices = Vec::new();
    while let Some((kind, count)) = counts.pop_first().filter(|_| notices.len() < MAX_NOTICES) {
        let poller = poller_name(&kind);
        if count == 0 || registered.contains(&kind) || registered.contains(&poller) {
            continue;
        }

        let command = retire_command(&kind, Some(count + counts.remove(&poller).unwrap_or(0)));
        notices.push(format!(
            "no live member registers the kind {kind:?}: if it was removed for good, delete its children and their state \
             with `{command}`"
        ));
    }
    notices
}
